//! Finds out whether a subscribe that has returned without a silent publisher has missed any message.
//!
//! Only the publisher knows. It enters the failure in its [ledger](super::ledger), and tells the subscriber,
//! which reports it to the flushes of all members.

use super::Rsvp;
use crate::types::capabilities;
use crate::wire::envelope::AckEntry;
use crate::wire::session::RouteHash;
use crate::{Cx, Time, Uuid, ViewChange};
use alloc::collections::BTreeSet;
use core::time::Duration;

/// How long flushes wait for the publishers' answers. They then assume that messages were missed.
const PATIENCE: Duration = Duration::from_secs(5);

/// The late subscribes of this member that their publishers have not answered.
#[derive(Debug, Default)]
pub(super) struct UncheckedSubscribes {
    entries: BTreeSet<(Uuid, RouteHash)>,
    deadline: Time,
}

impl Rsvp {
    /// Tells `publisher` that this member may lack messages of a topic or a prefix.
    #[cold]
    pub(super) fn report_late_subscribe(
        &mut self,
        publisher: Uuid,
        route: RouteHash,
        is_prefix: bool,
        cx: &mut Cx<'_>,
    ) {
        if capabilities::flushes(publisher) {
            self.unchecked_subscribes.entries.insert((publisher, route));
            self.unchecked_subscribes.deadline = cx.now + PATIENCE;
        } else {
            self.flushes.note_failure(cx.group().members());
        }
        self.report(publisher, AckEntry::LateSubscribe { route, is_prefix }, cx);
    }

    /// Answers the late subscribes among `entries`. All prefixes share one visit of the ledger.
    pub(super) fn check_late_subscribes(
        &mut self,
        subscriber: Uuid,
        entries: &[AckEntry],
        cx: &mut Cx<'_>,
    ) {
        let mut prefixes = BTreeSet::new();
        for entry in entries {
            match *entry {
                AckEntry::LateSubscribe { route, is_prefix: true } => drop(prefixes.insert(route)),
                AckEntry::LateSubscribe { route, is_prefix: false } => {
                    let has_missed = self.ledger.record_late_topic(subscriber, route);
                    self.answer_late_subscribe(subscriber, route, has_missed, cx);
                }
                _ => {}
            }
        }
        if prefixes.is_empty() {
            return;
        }
        let missed = self.ledger.record_late_prefixes(subscriber, &prefixes);
        for prefix in prefixes {
            self.answer_late_subscribe(subscriber, prefix, missed.contains(&prefix), cx);
        }
    }

    fn answer_late_subscribe(&mut self, to: Uuid, route: u64, has_missed: bool, cx: &mut Cx<'_>) {
        self.counters.failures_reported += u64::from(has_missed);
        self.queue_response(to, AckEntry::LateSubscribeChecked { route, has_missed }, cx);
    }

    /// Handles the answer of `publisher`.
    #[cold]
    pub(super) fn end_late_subscribe(
        &mut self,
        publisher: Uuid,
        route: RouteHash,
        has_missed: bool,
        cx: &Cx<'_>,
    ) {
        self.unchecked_subscribes.entries.remove(&(publisher, route));
        if has_missed {
            self.flushes.note_failure(cx.group().members());
        }
    }

    /// Returns whether a flush must wait for an answer. Gives up on those that are overdue.
    pub(super) fn awaits_late_subscribes(&mut self, cx: &Cx<'_>) -> bool {
        if cx.now >= self.unchecked_subscribes.deadline {
            self.give_up_late_subscribes(|_| true, cx);
        }
        !self.unchecked_subscribes.entries.is_empty()
    }

    /// Gives up on the answers of the members that `view` removes or reunites.
    #[cold]
    pub(super) fn review_late_subscribes(&mut self, view: &ViewChange, cx: &Cx<'_>) {
        self.give_up_late_subscribes(|publisher| !view.keeps(publisher), cx);
    }

    fn give_up_late_subscribes(&mut self, is_selected: impl Fn(Uuid) -> bool, cx: &Cx<'_>) {
        let entries = &mut self.unchecked_subscribes.entries;
        let before = entries.len();
        entries.retain(|(publisher, _)| !is_selected(*publisher));
        if entries.len() < before {
            self.flushes.note_failure(cx.group().members());
        }
    }
}
