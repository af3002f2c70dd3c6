//! The cells that are known to fail. Each is a defect, which "Known defects" in
//! docs/reference/guarantees.md describes. A fix removes its entries from both places.

use super::victim::Victim;
use super::{Disturbance, Transport};

type Entry = (Transport, Disturbance, &'static [Victim]);

/// The cells that fail in virtual time. The tests fail if one of them passes.
const IN_VIRTUAL_TIME: &[Entry] = &[];

/// Further cells that fail with real processes, in some runs or in all.
const WITH_PROCESSES: &[Entry] = &[];

/// Returns the victims that fail in virtual time.
pub(super) fn in_virtual_time(transport: Transport, disturbance: Disturbance) -> Vec<Victim> {
    select(IN_VIRTUAL_TIME, transport, disturbance)
}

/// Returns the victims that may fail with real processes.
pub(super) fn with_processes(transport: Transport, disturbance: Disturbance) -> Vec<Victim> {
    let mut victims = in_virtual_time(transport, disturbance);
    victims.extend(select(WITH_PROCESSES, transport, disturbance));
    victims
}

fn select(entries: &[Entry], transport: Transport, disturbance: Disturbance) -> Vec<Victim> {
    let entry = entries.iter().find(|(t, d, _)| *t == transport && *d == disturbance);
    entry.map_or_else(Vec::new, |(_, _, victims)| victims.to_vec())
}
