//! Lets messages of GMS overtake the application's queued data.

use crate::types::capabilities::is_rgroups;
use crate::wire::{Address, Flags};
use crate::{Cx, Message, Query};

/// Sends a reliable unicast, and an urgent, unreliable copy if data may be queued before it.
///
/// On a slow link, that data can take longer than any timeout of GMS. The receiver must tolerate the
/// duplicate, so JGroups members get no copy.
pub(super) fn send_with_urgent_copy(message: Message, cx: &mut Cx<'_>) {
    if let Some(to) = message.dest.as_ref().and_then(Address::uuid)
        && is_rgroups(to)
        && is_rgroups(cx.local())
        && (cx.has_connections() || cx.ask_below(|reply| Query::QueuedFor(to, reply)) > Some(0))
    {
        cx.send_urgent(message.wire.clone().with_flags(Flags::NO_RELIABILITY));
    }
    cx.send_down(message);
}
