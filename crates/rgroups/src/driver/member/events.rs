//! Handles the events and notices of the stack, and passes them on to the application.

use super::{Member, Phase};
use crate::driver::command_queue::Request;
use crate::driver::delivery::Item;
use crate::driver::diagnostics::report;
use crate::driver::diagnostics::reporter::{add_topic_hashes, omit_redundant_history};
use crate::driver::shared::ChannelStatus;
use crate::driver::state::StateResponder;
use crate::log::log;
use crate::types::gap::Gap;
use crate::{Address, ConnectError, Event, Evicted, MemberReport, NotReady, View};
use rgroups_core::node::QueueId;
use rgroups_core::protocols::gms::Departing;
use rgroups_core::protocols::observer::{MAX_REPORT, ReportRequested, SendReport};
use rgroups_core::protocols::routes::{CostlyFanOut, MessagesMissed, RoutesAbandoned};
use rgroups_core::services::rpc::Draining;
use rgroups_core::stack::app::NetworkNotice;
use rgroups_core::wire::route::Route;
use rgroups_core::{AppEvent, Notice, OpId, OpResult, Query, ServiceRequest, Time, Uuid};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Names of former members are evicted once the name cache exceeds the view size by this many
/// entries.
const MAX_FORMER_NAMES: usize = 512;

impl Member {
    #[inline]
    pub(super) fn handle_event(&mut self, now: Time, ev: AppEvent) {
        match ev {
            AppEvent::Deliver(batch) => {
                #[cfg(feature = "testing")]
                self.ledger.record_delivery(&batch);
                self.router.deliver(now, batch, &mut self.stats);
            }
            AppEvent::Resolved { op, result } => self.resolve(now, op, result),
            AppEvent::Notice(notice) => self.handle_notice(now, notice),
            other => self.handle_rare_event(now, other),
        }
    }

    /// Offers a notice to the services, and handles it here if none of them takes it.
    fn handle_notice(&mut self, now: Time, notice: Notice) {
        let services = self.shared.services.all();
        let Some(notice) = services.iter().try_fold(notice, |n, s| s.on_notice(&self.shared, n))
        else {
            return;
        };
        if let Some(departing) = notice.body.get() {
            self.departing(now, departing);
        } else if let Some(Draining { members }) = notice.body.get() {
            self.shared.view.modify(|state| state.draining = members.as_slice().into());
        } else if let Some(MessagesMissed { from, route, is_reunion }) = notice.body.get() {
            let gap = if *is_reunion {
                Gap::Separated
            } else {
                Gap::MemberLost { member: Address(*from) }
            };
            self.report_gap(route.as_ref(), &gap);
        } else if let Some(RoutesAbandoned { from, routes }) = notice.body.get() {
            // A layer may still hold the view, and messages that precede the gap.
            self.abandoned_routes.insert(*from, routes.clone());
        } else if let Some(CostlyFanOut { route, subscribers }) = notice.body.get() {
            log!(warn, self.shared, code = "RG0456";
                "{route} is busy, and is sent to each of its {subscribers} subscribers; as a \
                 broadcast topic, it would need one IP multicast"
            );
        } else if let Some(suspicion) = notice.body.get() {
            self.reporter.record_evidence(now, suspicion);
        } else if let Some(request) = notice.body.get() {
            self.send_report(now, *request);
        } else if let Some(command) = notice.fallback.and_then(|fallback| fallback(&notice.body)) {
            self.shared.commands.push(Request::Command(command));
        }
    }

    #[cold]
    fn handle_rare_event(&mut self, now: Time, ev: AppEvent) {
        if let AppEvent::View(_) | AppEvent::Rejoining { .. } = ev {
            self.shared.services.all().iter().for_each(|s| s.on_membership(&self.shared, &ev));
        }
        if let AppEvent::MissingFromState { .. } | AppEvent::Dropped { .. } = ev {
            self.shared.services.all().iter().for_each(|s| s.on_loss(&self.shared, &ev));
        }
        match ev {
            AppEvent::View(v) => self.install(now, &v),
            AppEvent::Deliver(_) | AppEvent::Resolved { .. } | AppEvent::Notice(_) => {
                self.handle_event(now, ev)
            }
            AppEvent::ConnectFailed { reason, stack_mismatch } => {
                if let Some(join) = self.join.take() {
                    let reason = if stack_mismatch {
                        reason.to_string()
                    } else {
                        report::with_rejections(&reason, &self.node)
                    };
                    let error =
                        ConnectError::join_failed(&self.shared.cluster, &reason, stack_mismatch);
                    let _ = join.send(Err(error));
                }
                self.flush_and_end(now, ChannelStatus::Unconfirmed);
            }
            AppEvent::Founded { how } => {
                report::founded(&self.shared, &self.node, self.net.bound().transport, &how);
            }
            AppEvent::Disconnected { confirmed } => {
                let how =
                    if confirmed { ChannelStatus::Confirmed } else { ChannelStatus::Unconfirmed };
                self.flush_and_end(now, how);
            }
            AppEvent::Undelivered { by } => report::undelivered(&self.shared, &by),
            AppEvent::MayHaveNoRsvp { member } => {
                report::may_have_no_rsvp(&self.shared, Address(member));
            }
            AppEvent::Blocked { op, by, since } => {
                let route = op.and_then(|op| self.pending.get(op)?.waiter.direct_route.clone());
                self.blocked(now, by, route.as_ref(), since);
            }
            AppEvent::Dropped { from, route } => {
                self.report_gap(route.as_ref(), &Gap::Dropped { from: Address(from) });
                if route.is_none() {
                    self.router.events.push(Item::Overflow { from, count: 1 });
                }
            }
            AppEvent::Rejoining { reason } => {
                self.reporter.is_rejoining = true;
                self.shared.routes.report_gap(&Gap::Separated);
                log!(warn, self.shared; "excluded from the group, rejoining: {reason}");
                self.stay_out_if_stuck(now);
                self.emit(Event::Rejoining { reason: reason.to_string() });
            }
            AppEvent::FlushIncomplete { of } => {
                let of: Vec<Address> = of.into_iter().map(Address).collect();
                report::flush_incomplete(&self.shared, &of);
                self.report_lost(&of);
                self.emit(Event::FlushIncomplete { of });
            }
            AppEvent::NotSynchronous { view } => {
                report::not_synchronous(&self.shared, view);
                // Ordered messages can be lost in such a view change.
                if self.node.stack().ask(|reply| Query::Sequencer(reply)).is_some() {
                    self.shared.routes.report_gap(&Gap::Separated);
                }
                self.emit(Event::NotSynchronous { view: crate::ViewId::from_core(view) });
            }
            AppEvent::MissingFromState { from, count } => {
                self.emit(Event::MessagesDropped { from: Address(from), count });
            }
            AppEvent::NotUniform => self.emit(Event::NotUniform),
            AppEvent::Suspected(s) => {
                report::suspected(&self.shared, &s);
                self.reporter.suspected(now, &s);
                let (member, by) = (Address(s.member), Address(s.by));
                if rgroups_core::types::capabilities::is_visible_to(s.member, self.shared.local.0) {
                    self.emit(Event::Suspected { member, by, reason: s.why.to_string() });
                }
            }
            AppEvent::UnreadableClass { from, class } => {
                self.close_as_evicted(Evicted::unreadable(Address(from), class));
            }
            AppEvent::Network(notice) => {
                if matches!(notice, NetworkNotice::Returning { .. }) {
                    self.reporter.returning_since = Some(now);
                }
                report::network(&self.shared, notice);
            }
            AppEvent::UnstableEvicted { of } => report::unstable_evicted(&self.shared, Address(of)),
            AppEvent::StateRequested { request, by } => {
                let responder = StateResponder::new(Arc::clone(&self.shared), request, by);
                let services = self.shared.services.all();
                let unclaimed = services.iter().try_fold(responder, |r, s| s.provide_state(r));
                self.router.events.extend(unclaimed.map(|r| Item::Event(Event::StateRequested(r))));
            }
            ev @ (AppEvent::StateBegins { .. }
            | AppEvent::StatePart { .. }
            | AppEvent::StateEnds { .. }
            | AppEvent::StateFetched { .. }
            | AppEvent::StateSent { .. }
            | AppEvent::StateAbandoned { .. }) => {
                let item = self.transfers.handle_event(&self.shared, ev);
                self.router.events.extend(item);
            }
        }
    }

    #[cold]
    pub(super) fn report(&self, now: Time) -> MemberReport {
        let mut report =
            self.reporter.report(&self.node, &self.shared, now, self.transfers.is_fetching());
        if self.has_stuck_reader() {
            report.not_ready.push(NotReady::ReaderStuck);
        }
        if self.address_check.as_ref().is_some_and(|check| check.has_failed()) {
            report.not_ready.push(NotReady::AddressUnusable);
        }
        report
    }

    #[cold]
    fn send_report(&self, now: Time, request: ReportRequested) {
        let mut report = self.report(now);
        omit_redundant_history(&self.node, &self.shared, &mut report);
        add_topic_hashes(&self.shared, &mut report);
        if let Some(report) = report.encode(MAX_REPORT) {
            let command = SendReport { request, report: report.into() }.detached();
            self.shared.commands.push(Request::Command(command));
        }
    }

    /// Records why a member is about to be removed. If this one is evicted, stops it.
    #[cold]
    fn departing(&mut self, now: Time, departing: &Departing) {
        let (true, Some(reason)) =
            (departing.member == self.shared.local.0, &departing.eviction_reason)
        else {
            return self.reporter.departing(&self.shared, now, departing);
        };
        let by = Address(departing.by);
        self.close_as_evicted(Evicted { by, reason: reason.clone(), unreadable_class: None });
        // There is no leave: to the others this member has crashed, so its locks expire instead of
        // being released.
        if let Phase::Running | Phase::Leaving { .. } = self.phase {
            self.phase = Phase::Leaving { deadline: now };
        }
    }

    /// Tells the application why the channel closes, and closes it.
    #[cold]
    fn close_as_evicted(&mut self, evicted: Evicted) {
        if self.shared.eviction.set(evicted.clone()).is_err() {
            return;
        }
        log!(error, self.shared, code = crate::Diagnose::code(&evicted); "{evicted}");
        self.emit(Event::Evicted(evicted));
        self.shared.commands.close();
    }

    #[cold]
    fn install(&mut self, now: Time, v: &rgroups_core::View) {
        let view = View::from_core(v);
        let is_rejoin = self.reporter.is_rejoining;
        self.review_exclusion(now, v);
        for member in self.reporter.history.lost_in(&view) {
            let gap = Gap::MemberLost { member };
            match self.abandoned_routes.get(&member.0) {
                Some(routes) => self.shared.routes.report_gap_on_listed(routes, &gap),
                None => self.shared.routes.report_gap(&gap),
            }
        }
        self.abandoned_routes.retain(|member, _| v.contains(*member));
        if view.is_merge() {
            self.shared.routes.report_gap(&Gap::Separated);
        }
        self.reporter.install(&self.shared, now, &view);
        self.publish_names();
        self.stats.views += 1;
        self.stats.merges += u64::from(view.is_merge());
        log!(info, self.shared; "view {}", self.shared.describe(&view));
        self.budget.check(&self.shared, &self.node);
        self.shared.commands.install(v);
        self.backpressure.install(now, v);
        self.max.clear();
        self.dirty_queues.push(QueueId::Multicast);
        self.dirty_queues.extend(v.members.iter().map(|member| QueueId::Unicast(*member)));

        let visible = self.shared.view.modify(|w| w.install(&view, self.shared.local, is_rejoin));
        let has_jgroups_member = view.members().iter().any(|member| !member.is_rgroups());
        self.shared.has_jgroups_member.store(has_jgroups_member, Ordering::Relaxed);
        if let Some(view) = visible {
            self.emit(Event::View(view));
        }
    }

    /// Reports a gap to the subscriptions of `route`, or to all.
    fn report_gap(&self, route: Option<&Route>, gap: &Gap) {
        match route {
            Some(route) => self.shared.routes.report_gap_on(route, gap),
            None => self.shared.routes.report_gap(gap),
        }
    }

    fn report_lost(&self, members: &[Address]) {
        for &member in members {
            self.shared.routes.report_gap(&Gap::MemberLost { member });
        }
    }

    pub(super) fn emit(&mut self, event: Event) {
        self.router.events.push(Item::Event(event));
    }

    fn resolve(&mut self, now: Time, op: OpId, result: OpResult) {
        // Nobody awaits a probe.
        if !self.pending.contains(op) {
            return;
        }
        self.backpressure.note_change(now);
        self.stats.msgs_sent += u64::from(matches!(result, OpResult::Sent | OpResult::Synced(_)));
        self.pending.resolve(op, result);
    }

    /// Publishes the members' logical names, which may arrive after the view.
    #[cold]
    pub(super) fn publish_names(&mut self) {
        let group = self.node.stack().group();
        self.names_missing = false;
        let learned: Vec<(Uuid, Arc<str>)> = group
            .members()
            .iter()
            .filter_map(|m| {
                let name = group.addresses.name(*m);
                self.names_missing |= name.is_none();
                Some((*m, name?.clone()))
            })
            .collect();
        self.shared.names.modify(|names| {
            for (m, name) in learned {
                if names.insert(m, name.clone()).as_ref() != Some(&name) {
                    crate::types::names::remember(Address(m), &name);
                }
            }
            if names.len() > group.members().len() + MAX_FORMER_NAMES {
                names.retain(|m, _| group.is_member(*m));
            }
        });
    }
}
