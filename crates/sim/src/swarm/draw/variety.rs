//! Randomizes the flags, payload kinds and sizes of the messages that are already in the schedule
//! of a simulation run, so that the run covers edge cases such as empty and fragmented payloads.

use super::{Action, ScheduleBuilder};
use crate::payload::{Kind, MIN_LEN};
use rgroups_core::wire::Flags;

/// Maximum payload size in bytes. The limit keeps the running time of a seed short.
const LARGEST: u64 = 200_000;
/// Maximum size of an unreliable message, in bytes. Such a message must not be fragmented, so the
/// limit is below every `FRAG2.frag_size` that a run can use.
const LARGEST_UNRELIABLE: usize = 500;

impl ScheduleBuilder {
    /// Sets each flag independently, with a probability that varies by seed.
    pub(super) fn flags(&mut self) {
        let flags = [
            Flags::NO_FC,
            Flags::NO_TOTAL_ORDER,
            Flags::NO_RELIABILITY,
            Flags::RSVP,
            Flags::RSVP_NB,
            Flags::DONT_BUNDLE,
            Flags::NO_RELAY,
            Flags::SKIP_BARRIER,
        ];
        let shares = flags.map(|_| *self.rng.pick(&[0.0, 0.03, 0.1, 0.3]).unwrap_or(&0.0));
        for (_, action) in &mut self.schedule {
            let Action::Send(_, message) = action else { continue };
            for (flag, share) in flags.into_iter().zip(shares) {
                message.flags.set(flag, self.rng.chance(share));
            }
            message.unreliable |=
                message.flags.contains(Flags::NO_RELIABILITY) && message.sync.is_none();
            message.flags -= Flags::NO_RELIABILITY;
            if message.unreliable {
                message.flags -= Flags::RSVP | Flags::RSVP_NB;
                message.size = message.size.min(LARGEST_UNRELIABLE);
            }
        }
    }

    /// Draws payload kinds and edge-case sizes: empty, tiny, around a multiple of `frag_size`, and
    /// many fragments. Returns the largest size in bytes.
    pub(super) fn payloads(&mut self, frag_size: u64) -> usize {
        let mut largest = 0;
        for (_, action) in &mut self.schedule {
            let Action::Send(_, message) = action else { continue };
            let kinds = [Kind::Bytes, Kind::Bytes, Kind::Object, Kind::Composite];
            message.kind = self.rng.pick(&kinds).copied().unwrap_or_default();
            let size = match self.rng.below(100) {
                0..=2 => {
                    message.kind = Kind::Empty;
                    0
                }
                3..=5 => 0,
                6..=9 => self.rng.below(MIN_LEN as u64),
                _ if message.unreliable => continue,
                10..=13 => frag_size * self.rng.between(1, 2) + self.rng.below(3) - 1,
                14 => frag_size * self.rng.between(3, 100),
                _ => continue,
            };
            message.size = size.min(LARGEST) as usize;
            largest = largest.max(message.size);
        }
        largest
    }
}
