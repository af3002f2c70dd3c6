//! The disk of a simulated host.

use rgroups_core::VecMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rgroups_store::SimulatedDisk;

#[derive(Debug, Default)]
pub(super) struct Disk {
    directories: VecMap<PathBuf, SimulatedDisk>,
    faults: Faults,
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    pub(super) is_failing: bool,
    pub(super) ignores_syncs: bool,
    pub(super) is_hanging: bool,
    pub(super) sync_delay: Duration,
}

impl Disk {
    pub(super) fn directory(&mut self, path: &Path) -> SimulatedDisk {
        let directory = self.directories.entry(path.to_owned()).or_default().clone();
        self.configure(|_| {});
        directory
    }

    pub(super) fn configure(&mut self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults);
        for directory in self.directories.values() {
            directory.set_failing(self.faults.is_failing);
            directory.set_ignoring_syncs(self.faults.ignores_syncs);
            directory.set_hanging(self.faults.is_hanging);
            directory.set_sync_delay(self.faults.sync_delay);
        }
    }

    pub(super) fn flip_bit(&self, mut random: impl FnMut() -> u64) {
        let index = random() % self.directories.len().max(1) as u64;
        if let Some(directory) = self.directories.values().nth(index as usize) {
            directory.flip_bit(random());
        }
    }

    pub(super) fn cut_power(&self, mut random: impl FnMut() -> u64) {
        self.directories.values().for_each(|directory| directory.cut_power(random()));
    }
}
