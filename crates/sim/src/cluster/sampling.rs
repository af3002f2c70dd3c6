//! Samples the buffer sizes, credit balances and other gauges of running nodes for the oracles.

use super::{Cluster, SimEvent};
use crate::connections::Incarnation;
use crate::history::EventKind;
use rgroups_core::protocols::state::StateConfig;
use rgroups_core::stack::query::WindowGauge;
use rgroups_core::{Pool, Query, Stack, Trace, Uuid};

impl Cluster {
    pub(super) fn sample_and_reschedule(&mut self) {
        let Some(interval) = self.settings.sampling else { return };
        self.sample();
        let at = self.now + interval;
        self.event_queue.schedule(at, SimEvent::Sample);
    }

    /// Returns the sum of a metric over the layers of a node, or 0 if the node is not running.
    #[must_use]
    pub fn gauge(&self, node: &str, metric: &str) -> u64 {
        self.node(node).map_or(0, |node| gauge(node.stack(), &[metric]))
    }

    /// Records the gauges of every running node.
    pub fn sample(&mut self) {
        for i in 0..self.members.len() {
            let Some(process) = self.members[i].process.as_ref() else { continue };
            let incarnation = process.incarnation;
            let stack = process.node.stack();
            let mut samples = vec![EventKind::Windows(windows(stack))];
            for pool in [Pool::Multicast, Pool::Unicast] {
                if let Some(list) = stack.ask(|reply| Query::Credits(pool, reply)) {
                    samples.push(EventKind::Credits(pool, list));
                }
            }
            samples.push(EventKind::ReassemblyBytes(reassembly_bytes(stack)));
            samples.push(EventKind::UnreadBytes(process.unread_bytes()));
            let chunks = process.unread.iter().filter(|u| u.chunk.is_some());
            let bytes = chunks.map(|u| u.bytes).sum();
            if let Some(c) = self.settings.plan.config::<StateConfig>() {
                samples.push(EventKind::StateUnread { bytes, window: c.window.0 });
            }
            let connections = self.streams.open_at(incarnation);
            samples.push(EventKind::Handles { connections, timer: true });
            for sampled in samples {
                self.record(Some(incarnation), sampled);
            }
        }
    }

    /// Records the gauges that are checked at rest, such as each running node's unresolved sends
    /// and the requested seqnos that it could not find.
    pub fn sample_quiescent(&mut self) {
        for i in 0..self.members.len() {
            let Some(process) = self.members[i].process.as_ref() else { continue };
            let (incarnation, stack) = (process.incarnation, process.node.stack());
            let (tokens, seqnos_not_found) = (stack.tokens_outstanding(), seqnos_not_found(stack));
            let pending =
                gauge(stack, &["view_handler_size", "merge_in_progress", "pending_rsvp_requests"]);
            let addresses = stack.group().addresses.known().map(|(m, _)| m);
            let known = addresses.chain(windows(stack).into_iter().map(|w| w.peer)).collect();
            self.record(Some(incarnation), EventKind::KnownPeers(known));
            self.record(
                Some(incarnation),
                EventKind::ConnectedTo(self.streams.peers_of(incarnation)),
            );
            self.record(Some(incarnation), EventKind::SendsPending(tokens));
            self.record(Some(incarnation), EventKind::SeqnosNotFound(seqnos_not_found));
            self.record(Some(incarnation), EventKind::RequestsPending(pending));
        }
    }

    /// Returns the members that make a purge premature. `incarnation` has just purged the
    /// multicasts of sender `of` up to seqno `upto`. The result lists the members of its view that
    /// have not delivered them all, each with its highest delivered seqno.
    ///
    /// A member whose own view does not contain `incarnation` is skipped, because its windows start
    /// at a different seqno.
    pub(super) fn lagging_members(
        &self,
        incarnation: Incarnation,
        of: Uuid,
        upto: i64,
    ) -> Vec<(Uuid, i64)> {
        let local = self.history.id(incarnation);
        let running = self.members.iter().filter_map(|m| m.process.as_ref());
        let Some(view) = running
            .clone()
            .find(|p| p.incarnation == incarnation)
            .and_then(|p| p.node.stack().group().view.clone())
        else {
            return Vec::new();
        };
        // Trace events are read after the turn, so the current view may have been installed after
        // the purge, in the same turn. A member that this view adds or reunites was not a member at
        // the time of the purge, and therefore does not count as lagging.
        let precedes_view = || {
            !self.history.entries_of(incarnation).any(|(_, f)| {
                matches!(f.event, EventKind::Trace(Trace::ViewReachedLayer { view: id, .. }) if id == view.id)
            })
        };
        let was_member =
            |m: Uuid| self.history.views_of(incarnation).iter().any(|(_, v)| v.contains(m));
        let enters_later =
            |m: Uuid| !(view.from_same_view(local, m) && was_member(m)) && precedes_view();
        let others = running.filter(|p| p.incarnation != incarnation);
        others
            .filter_map(|p| {
                let stack = p.node.stack();
                let peer_view = stack.group().view.as_ref()?;
                let in_same_group = view.contains(stack.local())
                    && peer_view.contains(local)
                    && peer_view.contains(of)
                    && peer_view.id.id <= view.id.id;
                let delivered_seqno = match stack.ask(|reply| Query::DigestOf(of, reply)) {
                    Some(d) => d.get(of)?.delivered,
                    _ => return None,
                };
                (in_same_group && delivered_seqno < upto && !enters_later(stack.local()))
                    .then(|| (stack.local(), delivered_seqno))
            })
            .collect()
    }
}

/// Returns the number of multicast seqnos that were requested for retransmission but not found.
pub(super) fn seqnos_not_found(stack: &Stack) -> u64 {
    gauge(stack, &["not_found"])
}

/// Returns the sum of the named metrics over all layers.
fn gauge(stack: &Stack, names: &[&str]) -> u64 {
    let mut sum = 0;
    stack.inspect(&mut |_, name, value| {
        if names.contains(&name) {
            sum += value;
        }
    });
    sum
}

/// Returns the bytes of partially reassembled messages.
fn reassembly_bytes(stack: &Stack) -> u64 {
    let of = |m: &Uuid| stack.ask(|reply| Query::Reassembling(*m, reply)).unwrap_or_default();
    stack.group().members().iter().map(of).sum()
}

fn windows(stack: &Stack) -> Vec<WindowGauge> {
    let replies = stack.ask_all(|reply| Query::Windows(reply));
    let lists = replies.into_iter();
    lists.flatten().collect()
}
