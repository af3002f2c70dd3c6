//! Checks of the layers' internal state, which the simulator runs between turns.
//!
//! The driver runs them only after `TestNet::enable_checks`. See `docs/internals/testing.md`.

use super::Stack;
use super::timers::Timers;
use crate::{Group, TimerKey, Uuid, View};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

/// Whether the stack records which layers it calls, so that only those are checked. Production
/// builds omit that work.
const TRACKS_CALLS: bool = cfg!(any(debug_assertions, feature = "mutants"));

/// The layers that may have changed since the last check, as a bit for each index modulo 64.
#[derive(Debug, Default)]
pub(crate) struct CalledLayers(u64);

impl CalledLayers {
    #[inline(always)]
    pub(super) fn insert(&mut self, layer: usize) {
        if TRACKS_CALLS {
            self.0 |= 1 << (layer % 64);
        }
    }

    fn contains(&self, layer: usize) -> bool {
        !TRACKS_CALLS || self.0 & (1 << (layer % 64)) != 0
    }
}

/// Selects the conditions that [`Stack::check_invariants`] checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those that hold after every turn.
    Turn,
    /// Also those that hold *at rest*: when all members share one view, and no fault, operation
    /// or application message has occurred for at least a minute, and for long enough that STABLE has
    /// finished. That takes up to four times its `desired_avg_gossip`, or 200 s with the presets.
    AtRest,
}

/// A condition that a layer's state violates.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{layer}: {description}")]
pub struct BrokenInvariant {
    /// The name of the layer.
    pub layer: &'static str,
    /// A description of the violation.
    pub description: String,
}

/// Collects the violations that [`Protocol::check_invariants`](crate::Protocol::check_invariants)
/// finds. In each method, `name` identifies the checked state in the report.
#[derive(Debug)]
pub struct Checker<'a> {
    group: &'a Group,
    timers: &'a Timers,
    scope: Scope,
    layer: usize,
    layer_name: &'static str,
    broken: &'a mut Vec<BrokenInvariant>,
}

impl<'a> Checker<'a> {
    /// Returns the group state.
    #[must_use]
    pub fn group(&self) -> &'a Group {
        self.group
    }

    /// Returns whether the group is [at rest](Scope::AtRest).
    #[must_use]
    #[inline]
    pub fn is_at_rest(&self) -> bool {
        self.scope == Scope::AtRest
    }

    /// Requires a condition, which `expected` states.
    #[inline]
    pub fn require(&mut self, holds: bool, expected: &str) {
        if !holds {
            self.report(format_args!("expected that {expected}"));
        }
    }

    /// Requires that the layer's timer `key` is armed if work is pending.
    #[inline]
    pub fn timer(&mut self, is_pending: bool, key: TimerKey, name: &str) {
        if is_pending && self.timers.armed(self.layer, key).is_none() {
            self.report(format_args!("no timer is armed for {name}"));
        }
    }

    /// Requires that a running total equals the recomputed one.
    #[inline]
    pub fn total<T: PartialEq + fmt::Display>(&mut self, recorded: T, actual: T, name: &str) {
        if recorded != actual {
            self.report(format_args!("{name}: recorded {recorded}, but counted {actual}"));
        }
    }

    /// Requires that the layer's copy of the view is the installed view, if there is one.
    pub fn view(&mut self, copy: Option<&View>) {
        if let Some(installed) = &self.group.view {
            let is_current = copy.is_some_and(|copy| copy.id == installed.id);
            self.require(is_current, "the layer has the installed view");
        }
    }

    /// Requires that all `peers` are members of the installed view, if there is one.
    pub fn only_members<'p>(&mut self, peers: impl IntoIterator<Item = &'p Uuid>, name: &str) {
        let Some(view) = &self.group.view else { return };
        if !peers.into_iter().all(|peer| view.contains(*peer)) {
            self.report(format_args!("{name} include a non-member"));
        }
    }

    /// Requires that a collection with `len` entries is empty.
    pub fn empty(&mut self, len: usize, name: &str) {
        if len > 0 {
            self.report(format_args!("{name}: expected none, but found {len}"));
        }
    }

    #[cold]
    fn report(&mut self, description: fmt::Arguments<'_>) {
        let description = description.to_string();
        self.broken.push(BrokenInvariant { layer: self.layer_name, description });
    }
}

impl Stack {
    /// Returns the invariants that the layers violate. Call it between turns.
    ///
    /// With [`Scope::Turn`], layers that were not called since the last check may be skipped. A
    /// stack that is not started has no invariants.
    pub fn check_invariants(&mut self, scope: Scope) -> Vec<BrokenInvariant> {
        let called = core::mem::take(&mut self.inner.called);
        let mut broken = Vec::new();
        if !self.started {
            return broken;
        }
        for (index, layer) in self.layers.iter().enumerate() {
            if scope == Scope::AtRest || called.contains(index) {
                layer.check_invariants(&mut Checker {
                    group: &self.inner.group,
                    timers: &self.inner.timers,
                    scope,
                    layer: index,
                    layer_name: self.info[index].name,
                    broken: &mut broken,
                });
            }
        }
        broken
    }
}
