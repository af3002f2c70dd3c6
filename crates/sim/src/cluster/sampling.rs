//! Reading gauges of running nodes, for the oracles.

use super::{Cluster, Happening};
use crate::connections::Incarnation;
use crate::history::EventKind;
use rgroups_core::protocols::state::StateConfig;
use rgroups_core::stack::query::WindowGauge;
use rgroups_core::{Pool, Query, Stack, Trace, Uuid};

impl Cluster {
    pub(super) fn sample_and_plan_next(&mut self) {
        let Some(interval) = self.settings.sampling else { return };
        self.sample();
        let at = self.now + interval;
        self.agenda.plan(at, Happening::Sample);
    }

    /// Notes the gauges of every running node.
    pub fn sample(&mut self) {
        for i in 0..self.members.len() {
            let Some(process) = self.members[i].process.as_ref() else { continue };
            let life = process.life;
            let stack = process.node.stack();
            let mut samples = vec![EventKind::Windows(windows(stack))];
            for pool in [Pool::Multicast, Pool::Unicast] {
                if let Some(list) = stack.ask(|reply| Query::Credits(pool, reply)) {
                    samples.push(EventKind::Credits(pool, list));
                }
            }
            samples.push(EventKind::Assembling(assembling(stack)));
            samples.push(EventKind::Unread(process.unread_bytes()));
            let pieces = process.unread.iter().filter(|u| u.piece.is_some());
            let bytes = pieces.map(|u| u.bytes).sum();
            if let Some(c) = self.settings.plan.config::<StateConfig>() {
                samples.push(EventKind::StateUnread { bytes, window: c.window.0 });
            }
            let connections = self.streams.open_at(life);
            samples.push(EventKind::Handles { connections, timer: true });
            for what in samples {
                self.record(Some(life), what);
            }
        }
    }

    /// Notes what must be nothing at rest: sends of each running node that are unresolved, and
    /// numbers that it was asked for in vain.
    pub fn sample_rest(&mut self) {
        for i in 0..self.members.len() {
            let Some(process) = self.members[i].process.as_ref() else { continue };
            let (life, stack) = (process.life, process.node.stack());
            let (tokens, unserved) = (stack.tokens_outstanding(), unserved(stack));
            let pending =
                gauge(stack, &["view_handler_size", "merge_in_progress", "pending_rsvp_requests"]);
            let addresses = stack.group().addresses.known().map(|(m, _)| m);
            let known = addresses.chain(windows(stack).into_iter().map(|w| w.peer)).collect();
            self.record(Some(life), EventKind::Knows(known));
            self.record(Some(life), EventKind::ConnectedTo(self.streams.peers_of(life)));
            self.record(Some(life), EventKind::TokensOutstanding(tokens));
            self.record(Some(life), EventKind::Unserved(unserved));
            self.record(Some(life), EventKind::RequestsPending(pending));
        }
    }

    /// Members of the view of `life` that have not delivered `of` up to `upto`. Who does not have
    /// `life` in its own view yet, or any more, is not asked: its windows start elsewhere.
    pub(super) fn who_lacks(&self, life: Incarnation, of: Uuid, upto: i64) -> Vec<(Uuid, i64)> {
        let local = self.history.id(life);
        let running = self.members.iter().filter_map(|m| m.process.as_ref());
        let Some(view) = running
            .clone()
            .find(|p| p.life == life)
            .and_then(|p| p.node.stack().group().view.clone())
        else {
            return Vec::new();
        };
        // Traces are read after the turn, so the purge may precede a view of the same turn. Members
        // that this view brings back were not members then.
        let precedes_view = || {
            !self.history.facts_of(life).any(|(_, f)| {
                matches!(f.what, EventKind::Trace(Trace::ViewPassed { view: id, .. }) if id == view.id)
            })
        };
        let returns_later = |m: Uuid| view.reunites(local, m) && precedes_view();
        let others = running.filter(|p| p.life != life);
        others
            .filter_map(|p| {
                let stack = p.node.stack();
                let theirs = stack.group().view.as_ref()?;
                let common = view.contains(stack.local())
                    && theirs.contains(local)
                    && theirs.contains(of)
                    && theirs.id.id <= view.id.id;
                let has = match stack.ask(|reply| Query::DigestOf(of, reply)) {
                    Some(d) => d.get(of)?.delivered,
                    _ => return None,
                };
                (common && has < upto && !returns_later(stack.local()))
                    .then(|| (stack.local(), has))
            })
            .collect()
    }
}

/// How many numbers reliable multicast was asked for and did not have.
pub(super) fn unserved(stack: &Stack) -> u64 {
    gauge(stack, &["not_found"])
}

/// The sum of what all layers report under these names.
fn gauge(stack: &Stack, names: &[&str]) -> u64 {
    let mut sum = 0;
    stack.inspect(&mut |_, name, value| {
        if names.contains(&name) {
            sum += value;
        }
    });
    sum
}

fn assembling(stack: &Stack) -> u64 {
    let of = |m: &Uuid| stack.ask(|reply| Query::Reassembling(*m, reply)).unwrap_or_default();
    stack.group().members().iter().map(of).sum()
}

fn windows(stack: &Stack) -> Vec<WindowGauge> {
    let answers = stack.ask_all(|reply| Query::Windows(reply));
    let lists = answers.into_iter();
    lists.flatten().collect()
}
