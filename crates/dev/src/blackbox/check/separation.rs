//! Determines for how long a message is guaranteed to be delivered to a member. The guarantee ends
//! when a view separates sender and receiver, or when the sequencer's tail may have been lost.

use super::is_ordered;
use crate::blackbox::history::{History, LoggedCall, LoggedView, MemberLog};
use crate::blackbox::record::{MemberId, Notice, Send, Time, ViewId};

/// Returns whether `view`, installed by `local`, shows that `local` and `other` are or were separated:
/// by an exclusion, a partition or a rejoin.
pub(super) fn separates(view: &LoggedView, local: MemberId, other: MemberId) -> bool {
    !view.view.members.contains(&other)
        || view.view.subgroups.iter().any(|group| group.contains(&local) != group.contains(&other))
        || view.notices.contains(&Notice::Rejoining)
}

/// Returns whether the change from `old` to `new` may lose messages of the sequencer of `old`.
///
/// That is possible if the survivors could not agree on the sequencer's last multicasts.
pub(super) fn loses_sequencer_tail(local: MemberId, old: &LoggedView, new: &LoggedView) -> bool {
    let Some(&sequencer) = old.view.members.first() else { return false };
    separates(new, local, sequencer) && !new.notices.is_empty()
}

/// Returns the time of the first view change after the view `since` for which `ends` returns true:
/// `Time::MAX` if there is none, and 0 if the member never installed `since`.
fn first_view_change(
    member: &MemberLog,
    since: ViewId,
    ends: impl Fn(&LoggedView, &LoggedView) -> bool,
) -> Time {
    let Some(index) = member.view_index(since) else { return 0 };
    let change = member.views[index..].windows(2).find(|pair| ends(&pair[0], &pair[1]));
    change.map(|pair| pair[1].time).or_else(|| member.unread_view_time()).unwrap_or(Time::MAX)
}

/// Returns until when `a` and `b` stayed in a common view, starting from the view `since`.
///
/// Delivery between them is guaranteed only in that period: messages in flight when they are
/// separated may be lost, and a member need not receive multicasts sent before it joined.
pub(super) fn shared_view_until(a: &MemberLog, b: &MemberLog, since: ViewId) -> Time {
    let until = |local: &MemberLog, other: &MemberLog| {
        first_view_change(local, since, |_, new| separates(new, local.id, other.id))
    };
    until(a, b).min(until(b, a))
}

/// Returns the time from which `receiver` is allowed to lack the message, because it was separated
/// from the sender or, for a totally ordered message, the sequencer's tail may have been lost.
pub(super) fn guaranteed_until(
    history: &History,
    (sender, call, send): (&MemberLog, &LoggedCall, &Send),
    receiver: &MemberLog,
) -> Time {
    if !send.is_addressed_to(receiver.id) {
        return 0;
    }
    let together = shared_view_until(sender, receiver, call.view);
    if !is_ordered(history, send) {
        return together;
    }
    let tail_lost = |member: &MemberLog| {
        first_view_change(member, call.view, |old, new| loses_sequencer_tail(member.id, old, new))
    };
    together.min(tail_lost(sender)).min(tail_lost(receiver))
}
