//! The journal and the database together, under power cuts.

mod flips;

use std::collections::BTreeSet;

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::database::{Database, FILE};
use super::{Meta, SimulatedDisk, Write};
use crate::replica::types::{Entry, LogId, Payload, Vote};

pub(super) fn entry(index: u64, bytes: usize) -> Entry {
    let payload = EntryPayload::Normal(Payload(vec![index as u8; bytes].into()));
    Entry::new(LogId::new(Vote::new(1, 1).leader_id, index), payload)
}

pub(super) fn indices(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.log_id.index).collect()
}

pub(super) fn reset() -> Write {
    Write::Reset(Meta { cluster: "test".into(), id: 1, store: None, has_copy: true })
}

/// Returns a random write, and applies it to the indices of a log.
fn random_write(rng: &mut SmallRng, log: &mut Vec<u64>) -> Write {
    let next = log.last().map_or(1, |last| last + 1);
    match rng.random_range(0..30) {
        0 => {
            log.clear();
            reset()
        }
        1 | 2 => Write::Truncate(log.pop().unwrap_or(next)),
        3 if log.len() > 1 => Write::Purge(entry(log.remove(0), 0).log_id),
        kind => {
            log.push(next);
            let bytes = rng.random_range(0..if kind < 7 { 700_000 } else { 9_000 });
            Write::Append(vec![entry(next, bytes)])
        }
    }
}

#[test]
fn power_cut_leaves_the_log_from_before_or_after_the_last_write() {
    let mut rng = SmallRng::seed_from_u64(1);
    let disk = SimulatedDisk::default();
    let (mut database, _) = disk.open().unwrap();
    database.commit([reset()].iter()).unwrap();
    let mut log = Vec::new();
    let mut torn = 0;
    for round in 0..150 {
        let mut synced = Vec::new();
        for _ in 0..rng.random_range(1..20) {
            disk.complete_syncs();
            synced.clone_from(&log);
            database.commit([random_write(&mut rng, &mut log)].iter()).unwrap();
        }
        disk.cut_power(round);
        let (reopened, stored) = disk.open().unwrap();
        database = reopened;
        if indices(&stored.log) != log {
            assert_eq!(indices(&stored.log), synced, "round {round}");
            log = synced;
            torn += 1;
        }
    }
    assert!((20..130).contains(&torn), "{torn} writes were torn");
}

#[test]
fn file_keeps_its_length_from_one_snapshot_to_the_next() {
    let directory = std::env::temp_dir().join(format!("rgroups-length-{}", std::process::id()));
    let mut rng = SmallRng::seed_from_u64(1);
    let (mut database, _) = Database::open_directory(&directory, 0).unwrap();
    database.commit([reset()].iter()).unwrap();
    let mut lengths = BTreeSet::new();
    let mut last = 0;
    for cycle in 0..40 {
        for _ in 0..6 {
            let entries = (last + 1..=last + 1_000)
                .map(|index| entry(index, rng.random_range(50..150)))
                .collect();
            last += 1_000;
            // The truncation removes nothing, and forces a checkpoint.
            database.commit([Write::Append(entries), Write::Truncate(last + 1)].iter()).unwrap();
            if cycle >= 3 {
                lengths.insert(std::fs::metadata(directory.join(FILE)).unwrap().len());
            }
        }
        let chunk = Write::Chunk(0, vec![0; rng.random_range(10_000..30_000)].into());
        database.commit([chunk, Write::Purge(entry(last - 10, 0).log_id)].iter()).unwrap();
        // redb releases the pages of a commit in the following ones.
        for _ in 0..3 {
            database.commit([Write::Truncate(last + 1)].iter()).unwrap();
        }
    }
    drop(database);
    let (_, stored) = Database::open_directory(&directory, 0).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
    assert_eq!(indices(&stored.log), Vec::from_iter(last - 9..=last));
    assert_eq!(lengths.len(), 1, "{lengths:?}");
}
