//! The sending half of a member in a multicast round.

use super::load::{HEADER_LEN, Header, Round, Update, write_message};
use super::schedule::Schedule;
use crate::args::TopicKind;
use bytes::{Bytes, BytesMut};
use rgroups::codec::Raw;
use rgroups::topic::Topic;
use rgroups::{Channel, Message};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Size in bytes of the buffers from which payloads are split, to avoid an allocation per message.
const SLAB: usize = 256 * 1024;

/// The handles through which a member multicasts. [`Round::topic`] selects one.
#[derive(Clone)]
pub(super) struct Sender {
    pub(super) ch: Channel,
    pub(super) bytes: Topic<Bytes, Raw>,
    pub(super) updates: Topic<Update>,
}

impl Sender {
    /// Starts to send the messages of a round that begins after `delay`.
    pub(super) fn spawn(&self, round: Round, delay: Duration) -> JoinHandle<Result<(), String>> {
        let sending = self.clone().send_all(Schedule::new(round, delay), round);
        match round.rate {
            None => tokio::spawn(sending),
            // tokio's timers have a resolution of 1 ms, which would dominate the latency. The
            // schedule uses the OS timer instead, and so needs its own thread.
            Some(_) => tokio::task::spawn_blocking(|| Handle::current().block_on(sending)),
        }
    }

    async fn send_all(self, schedule: Schedule, round: Round) -> Result<(), String> {
        let mut slab = BytesMut::new();
        let mut update = Update::default();
        let filler = " ".repeat(round.size - HEADER_LEN);
        for header in schedule {
            let sent = match round.topic {
                None => {
                    let message = split_message(&mut slab, round.size, header);
                    self.ch.send(Message::multicast(message)).await.map_err(|e| e.to_string())
                }
                Some(TopicKind::Bytes) => {
                    let message = split_message(&mut slab, round.size, header);
                    self.bytes.publish(&message).await.map_err(|e| e.to_string())
                }
                Some(TopicKind::Struct) => {
                    update.write(header, &filler);
                    self.updates.publish(&update).await.map_err(|e| e.to_string())
                }
            };
            sent.map_err(|e| format!("cannot send multicast {}: {e}", header.seqno))?;
        }
        Ok(())
    }
}

/// Splits a message of `size` bytes from `slab`, which is replaced when it is used up.
fn split_message(slab: &mut BytesMut, size: usize, header: Header) -> Bytes {
    if slab.len() < size {
        *slab = BytesMut::zeroed(SLAB.max(size));
    }
    let mut message = slab.split_to(size);
    write_message(&mut message, header);
    message.freeze()
}
