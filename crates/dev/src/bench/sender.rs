//! The sending half of a member in a multicast round.

use super::load::{HEADER_LEN, Header, Round, Update, write_message};
use super::schedule::Schedule;
use bytes::{Bytes, BytesMut};
use rgroups::topic::Topic;
use rgroups::{Channel, Message};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Size in bytes of the buffers from which payloads are split, to avoid an allocation per message.
const SLAB: usize = 256 * 1024;

/// The API through which a member multicasts.
#[derive(Clone)]
pub(super) enum Sender {
    /// Bytes, with `Channel::send`.
    Channel(Channel),
    /// Typed messages, with `Topic::publish`.
    Topic(Topic<Update>),
}

impl Sender {
    /// Starts to send the messages of a round that begins after `delay`.
    pub(super) fn spawn(&self, round: Round, delay: Duration) -> JoinHandle<Result<(), String>> {
        let sending = self.clone().send_all(Schedule::new(round, delay), round.size);
        match round.rate {
            None => tokio::spawn(sending),
            // tokio's timers have a resolution of 1 ms, which would dominate the latency. The
            // schedule uses the OS timer instead, and so needs its own thread.
            Some(_) => tokio::task::spawn_blocking(|| Handle::current().block_on(sending)),
        }
    }

    async fn send_all(self, schedule: Schedule, size: usize) -> Result<(), String> {
        let mut slab = BytesMut::new();
        for header in schedule {
            let message = split_message(&mut slab, size, header);
            let sent = match &self {
                Sender::Channel(ch) => {
                    ch.send(Message::multicast(message)).await.map_err(|e| e.to_string())
                }
                Sender::Topic(topic) => {
                    let update = Update { header, body: message.slice(HEADER_LEN..) };
                    topic.publish(&update).await.map_err(|e| e.to_string())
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
