//! Marks as *void* the messages that a sequencer ordered during a view change. The layers below
//! hold such messages until the new view is installed, and that view may have another sequencer.
//!
//! Flow control has already charged these messages, so they are still sent, and their receivers
//! discard them and return the credit. Without the mark, a member that is still in the previous
//! view would deliver them. Their authors forward them to the next sequencer.
//!
//! The mark is an rgroups extension, and is used only if no member of the view runs JGroups.

use super::Sequencer;
use super::delivering::origin;
use super::ordering::view_number;
use crate::types::capabilities;
use crate::wire::header::SequencerKind;
use crate::wire::{Body, Extension, ProtId};
use crate::{Cx, View, wire};

/// Marks a multicast that waited for the installed view as void, if this member ordered it and the
/// view has replaced this member as the sequencer or reunited it with the author.
pub(crate) fn void_if_sequencer_replaced(m: &mut wire::Message, cx: &Cx<'_>) {
    let members = cx.group().members();
    // An author that a merge brings back forwards the message again, unless its partition has
    // delivered it.
    let reunited = |author| {
        cx.group().view.as_ref().is_some_and(|v| v.merges_from_different_views(cx.local(), author))
    };
    // A fragment of a wrapped message does not show its author.
    let is_ordered = m.headers.get(ProtId::SEQUENCER).is_some();
    let author = origin(cx.local(), m).map(|(author, _)| author);
    if is_ordered
        && (members.first() != Some(&cx.local()) || author.is_some_and(reunited))
        && members.iter().all(|m| capabilities::is_rgroups(*m))
    {
        m.headers.put_extension(Extension::Void);
    }
}

/// Marks a reassembled message as void if its `last` fragment is.
pub(crate) fn copy_void_mark(whole: &mut wire::Message, last: &wire::Message) {
    if is_void(last) {
        whole.headers.put_extension(Extension::Void);
    }
}

pub(super) fn is_void(m: &wire::Message) -> bool {
    m.headers.extensions().any(|e| matches!(e, Extension::Void | Extension::EndOfTerm { .. }))
}

/// Multicasts a void message that ends the term of this member, which `view` has replaced as the
/// sequencer. Members that installed `view` before this member's last ordered messages arrived are
/// holding those, because they look like early messages of a later term. The announcement lets them
/// discard those messages.
pub(super) fn announce_end_of_term(view: &View, cx: &mut Cx<'_>) {
    if view.members.iter().all(|m| capabilities::is_rgroups(*m)) {
        cx.send_down(end_of_term(view_number(view)));
    }
}

fn end_of_term(view: i64) -> wire::Message {
    wire::Message::multicast(Body::Empty)
        .into_control()
        .with_header(ProtId::SEQUENCER, Sequencer::header(SequencerKind::Bcast, 0, false))
        .with_extension(Extension::EndOfTerm { view })
}

/// Returns whether `m` announces that its sender's term ended with `installed` or an earlier view.
pub(super) fn ends_term(m: &wire::Message, installed: &View) -> bool {
    let past_views = 1..=view_number(installed);
    m.headers
        .extensions()
        .any(|e| matches!(e, Extension::EndOfTerm { view } if past_views.contains(view)))
}
