//! Disks that hang, fill up or alter data.

use super::Run;
use crate::simulated::{has_voters, ms};
use std::time::Duration;
use tokio::time::sleep;

impl Run {
    /// Makes the disk of `victim`, and sometimes all disks, hang until the next [`Run::heal`].
    pub(super) fn hang_disks(&self, victim: usize) {
        for index in self.mark_faulty_disks(victim) {
            self.hosts[index].hang_syncs(true);
        }
    }

    /// Like [`Run::hang_disks`], but writes fail.
    pub(super) fn fill_disks(&self, victim: usize) {
        for index in self.mark_faulty_disks(victim) {
            self.hosts[index].set_disk_full(true);
        }
    }

    fn mark_faulty_disks(&self, victim: usize) -> Vec<usize> {
        let affects_all = self.app.below(4) == 0;
        let hosts = if affects_all { self.wanted.iter().copied().collect() } else { vec![victim] };
        for index in &hosts {
            self.app.shared().disk_faulty_until.insert(*index, Duration::MAX);
        }
        hosts
    }

    pub(super) fn repair_disks(&self) {
        let now = self.app.net.elapsed();
        for (index, until) in &mut self.app.shared().disk_faulty_until {
            self.hosts[*index].hang_syncs(false);
            self.hosts[*index].set_disk_full(false);
            *until = now.min(*until);
        }
    }

    /// Flips a bit on the disk of `victim`, after another host has missed some writes. If the victim
    /// lost those writes silently, the two could form a majority without them.
    ///
    /// A run damages only one disk, and only with three voters, so the damage stays in a minority.
    pub(super) async fn flip_bit(&mut self, victim: usize) {
        let Some(channel) = self.settle(victim).await else { return };
        if !has_voters(&channel, 3) {
            return;
        }
        let others: Vec<usize> = self.wanted.iter().copied().filter(|i| *i != victim).collect();
        let outdated = others[self.app.below(others.len() as u64) as usize];
        self.cut_power(outdated);
        self.app.operate(&channel, 1, true).await;

        self.app.shared().damaged = Some(victim);
        self.app.shared().history.count("flipped bit");
        let is_running = self.app.below(2) == 0;
        if is_running {
            self.hosts[victim].flip_disk_bit();
            sleep(ms(self.app.below(1_000))).await;
        }
        self.wanted.iter().for_each(|index| self.cut_power(*index));
        if !is_running {
            self.hosts[victim].flip_disk_bit();
        }
        self.start(victim);
        self.start(outdated);
        sleep(ms(self.app.below(5_000))).await;
        for index in others.into_iter().filter(|index| *index != outdated) {
            self.start(index);
        }
    }
}
