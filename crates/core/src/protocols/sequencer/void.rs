//! What a sequencer orders while a view waits leaves after that view, in which another member may order.
//!
//! It has been paid for, so it travels, and its receivers return the credit. But it is marked: a member that still
//! has the view before would take it for the order. Its senders forward it to the next sequencer.

use super::delivering::origin;
use crate::wire::header::Sequencer2Header;
use crate::wire::{self, Header, ProtId};
use crate::{Cx, tag};

/// The kind of header, beside those that SEQUENCER2 has.
const VOID: u8 = 4;

/// Marks a multicast that has waited for the installed view, if it is such a one.
pub(crate) fn void_if_relieved(m: &mut wire::Message, cx: &Cx<'_>) {
    let members = cx.group().members();
    // An author that a merge brings back forwards the message again, unless its side has delivered it.
    let reunited =
        |author| cx.group().view.as_ref().is_some_and(|v| v.reunites(cx.local(), author));
    if let Some((author, _)) = origin(cx.local(), m)
        && (members.first() != Some(&cx.local()) || reunited(author))
        && members.iter().all(|m| tag::is_rgroups(*m))
    {
        let header = Sequencer2Header { kind: VOID, seqno: 0, count: 0 };
        m.headers.put(ProtId::SEQUENCER2, Header::Sequencer2(header));
    }
}

pub(super) fn is_void(m: &wire::Message) -> bool {
    matches!(m.headers.get(ProtId::SEQUENCER2), Some(Header::Sequencer2(h)) if h.kind == VOID)
}
