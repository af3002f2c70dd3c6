//! The flow control credit that the readers of one route hold.

use super::Source;
use crate::driver::shared::Shared;
use rgroups_core::VecMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};

/// The weight of a route's messages whose credit has not been returned. A message counts once,
/// however many readers it has.
#[derive(Debug, Default)]
pub(crate) struct HeldCredit {
    /// The member to which the credit is returned.
    pub(super) shared: Weak<Shared>,
    /// Has no entry of 0. No other lock is taken while this one is held.
    by_source: Mutex<VecMap<Source, u64>>,
    /// The sum of `by_source`, which is written only under its lock.
    total: AtomicU64,
}

impl HeldCredit {
    pub(super) fn new(shared: Weak<Shared>) -> Self {
        Self { shared, ..Self::default() }
    }

    fn lock(&self) -> MutexGuard<'_, VecMap<Source, u64>> {
        self.by_source.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, source: Source, weight: u64) {
        let mut by_source = self.lock();
        *by_source.entry(source).or_default() += weight;
        self.total.store(self.total() + weight, Relaxed);
    }

    pub(super) fn remove(&self, source: Source, weight: u64) {
        let mut by_source = self.lock();
        subtract(&mut by_source, source, weight);
        self.total.store(self.total() - weight, Relaxed);
    }

    pub(super) fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    pub(crate) fn of(&self, source: Source) -> u64 {
        self.lock().get(&source).copied().unwrap_or(0)
    }

    pub(crate) fn of_multicasts(&self) -> u64 {
        self.lock().iter().filter(|((_, multicast), _)| *multicast).map(|(_, weight)| weight).sum()
    }

    pub(super) fn by_source(&self) -> VecMap<Source, u64> {
        self.lock().clone()
    }
}

/// Subtracts `weight` from the entry of `source`, and removes it at 0.
#[inline]
pub(super) fn subtract(weights: &mut VecMap<Source, u64>, source: Source, weight: u64) {
    let Some(rest) = weights.get_mut(&source) else { return };
    *rest -= weight;
    if *rest == 0 {
        weights.remove(&source);
    }
}
