//! A member's *lease*: the time for which it may rely on its locks without hearing from a quorum of
//! voters.
//!
//! The member renews the lease directly with the voters, so that it survives the failure of their
//! leader. The lease counts from the moment at which the member sent a renewal that a quorum then
//! confirmed, and therefore needs only the member's own clock (Gray and Cheriton, 1989).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::{Duration, Time, Uuid};

/// The number of renewals per lease period.
const RENEWALS_PER_LEASE: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Lease {
    pub(super) until: Time,
    /// The length of the lease as last confirmed.
    length: Duration,
    /// When the next renewal is due.
    pub(super) renew_at: Time,
    /// For each voter, the end of the lease that it has confirmed, and its quorum.
    confirmed: BTreeMap<Uuid, (Time, u32)>,
}

impl Lease {
    /// Returns whether a renewal is due, and schedules the next one if so.
    pub(super) fn start_renewal(&mut self, now: Time, configured: Duration) -> bool {
        let is_due = self.renew_at <= now;
        if is_due {
            let length = if self.length.is_zero() { configured } else { self.length };
            self.renew_at = now + (length / RENEWALS_PER_LEASE).max(Duration::from_millis(10));
        }
        is_due
    }

    /// Records a voter's confirmation of the renewal sent at `sent`. Returns whether it extends the
    /// lease.
    pub(super) fn confirm(
        &mut self,
        voter: Uuid,
        sent: Time,
        quorum: u32,
        length: Duration,
    ) -> bool {
        self.length = length;
        self.confirmed.insert(voter, (sent + length, quorum));
        self.confirmed.retain(|_, (until, _)| *until > sent);
        let mut latest: Vec<(Time, u32)> = self.confirmed.values().copied().collect();
        latest.sort_unstable_by(|a, b| b.cmp(a));
        // Voters disagree while the quorum changes, so satisfy the highest among those counted.
        let mut needed = 0;
        let until = (1..).zip(latest).find_map(|(count, (until, quorum))| {
            needed = quorum.max(needed);
            (count >= needed).then_some(until)
        });
        let before = self.until;
        self.until = until.map_or(before, |until| until.max(before));
        self.until > before
    }

    /// Returns whether enough of the lease remains to hand a lock to the application.
    pub(super) fn is_fresh(&self, now: Time) -> bool {
        now + self.length / 2 < self.until
    }
}
