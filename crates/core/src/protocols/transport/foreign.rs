//! Packets with [foreign](crate::wire::foreign) classes.

use crate::wire::foreign::{Recovered, SeenHeaders};
use crate::wire::{Address, Frame};
use crate::{AppEvent, Cx, Time};
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// How long truncated packets may keep arriving. Each costs a round of retransmission, so a steady
/// stream of them would hold up the sender.
const TRUNCATION_LIMIT: Duration = Duration::from_secs(3);

/// The pause after which a truncated packet starts a new series.
const TRUNCATION_PAUSE: Duration = Duration::from_secs(2);

/// Decodes such packets, and gives up if that keeps depending on retransmissions.
#[derive(Debug, Default)]
pub(super) struct ForeignPackets {
    seen: SeenHeaders,
    /// The arrival of the first and of the latest packet in the current series of truncated ones.
    truncated: Option<(Time, Time)>,
}

impl ForeignPackets {
    #[inline(never)]
    pub(super) fn decode(
        &mut self,
        packet: Bytes,
        from: Option<SocketAddr>,
        cx: &mut Cx<'_>,
    ) -> Option<Frame> {
        let result = Frame::recover(packet, cx.group().decoders, &mut self.seen);
        let Recovered { frame, truncated_by } = match result {
            Ok(recovered) => recovered,
            Err(unreadable) => {
                let error = cx.report_unreadable(unreadable);
                cx.drop_undecodable(error, from);
                return None;
            }
        };
        if let Some(class) = truncated_by
            && let Some(sender) = frame.messages().last()?.src.as_ref().and_then(Address::uuid)
            && cx.is_member(sender)
        {
            let first = match self.truncated {
                Some((first, latest)) if cx.now < latest + TRUNCATION_PAUSE => first,
                _ => cx.now,
            };
            self.truncated = Some((first, cx.now));
            if cx.now >= first + TRUNCATION_LIMIT {
                cx.notify_app(AppEvent::UnreadableClass { from: sender, class });
            }
        }
        Some(frame)
    }
}
