//! After a flipped bit, a directory has everything that was written to it, or is refused.

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rgroups_test_support::SeedRange;

use super::{entry, reset};
use crate::StoreId;
use crate::message::{Identity, encode};
use crate::replica::types::{SnapshotMeta, Vote};
use crate::state::{Encoder, Snapshot, State};
use crate::storage::{Database, SimulatedDisk, Stored, Write};

/// An open directory, and the content that it must have.
struct Directory {
    disk: SimulatedDisk,
    database: Database,
    expected: Stored,
}

fn content(stored: &Stored) -> Bytes {
    encode(&(&stored.meta, stored.vote, &stored.log, &stored.snapshot))
}

fn assert_reports_corruption(error: &impl ToString) {
    let message = error.to_string();
    assert!(message.contains("corrupt") && !message.contains("panicked"), "{message}");
}

impl Directory {
    fn new() -> Self {
        let disk = SimulatedDisk::default();
        let (database, expected) = disk.open().unwrap();
        let mut directory = Self { disk, database, expected };
        assert!(directory.write(reset()));
        directory
    }

    /// Returns false if the write has found damage.
    fn write(&mut self, write: Write) -> bool {
        if let Err(error) = self.database.commit([&write].into_iter()) {
            assert_reports_corruption(&error);
            return false;
        }
        self.disk.complete_syncs();
        match write {
            Write::Reset(meta) => self.expected = Stored { meta: Some(meta), ..Stored::default() },
            Write::Vote(vote) => self.expected.vote = Some(vote),
            Write::Append(entries) => self.expected.log.extend(entries),
            Write::Truncate(from) => self.expected.log.truncate(from as usize),
            Write::Snapshot(meta) => self.expected.snapshot = Some((meta, State::default())),
            _ => {}
        }
        true
    }

    fn append(&mut self, bytes: usize) -> bool {
        self.write(Write::Append(vec![entry(self.expected.log.len() as u64, bytes)]))
    }

    fn checkpoint(&mut self) -> bool {
        self.write(Write::Truncate(self.expected.log.len() as u64))
    }

    fn write_randomly(&mut self, rng: &mut SmallRng) -> bool {
        let len = self.expected.log.len() as u64;
        match rng.random_range(0..10) {
            0 | 1 => self.write(Write::Vote(Vote::new(rng.random(), 1))),
            2 => self.write(Write::Truncate(len.saturating_sub(1))),
            3 => self.write(Write::Chunk(0, Bytes::from_static(b"unfinished"))),
            4 => {
                let identity = Identity::new(StoreId { created: 1, nonce: 1 }, &[]);
                let mut chunks = Encoder::new(Snapshot { identity, state: State::default() });
                let last_log_id = Some(entry(len, 0).log_id);
                self.write(Write::Chunk(0, chunks.next().unwrap()))
                    && self
                        .write(Write::Snapshot(SnapshotMeta { last_log_id, ..Default::default() }))
            }
            _ => self.append(rng.random_range(0..6_000)),
        }
    }

    /// Stops, applies `damage`, and checks the content. Returns false if the directory is refused.
    fn restart(mut self, is_clean: bool, damage: impl FnOnce(&SimulatedDisk)) -> bool {
        if is_clean {
            self.write(Write::Close);
            drop(self.database);
            self.disk.complete_syncs();
        }
        self.disk.cut_power(0);
        damage(&self.disk);
        match self.disk.open() {
            Ok((_, stored)) => {
                assert!(content(&stored) == content(&self.expected), "the content has changed");
                true
            }
            Err(error) => {
                assert_reports_corruption(&error);
                assert!(self.disk.open().is_err(), "the second attempt overlooks this: {error}");
                false
            }
        }
    }
}

#[test]
fn random_flip_is_harmless_or_refused() {
    let seeds = SeedRange::from_env(0, 100);
    let count = seeds.total();
    let mut refused = 0;
    for seed in seeds {
        println!("seed {seed}");
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut directory = Directory::new();
        for _ in 0..rng.random_range(0..12) {
            assert!(directory.write_randomly(&mut rng));
        }
        let is_intact = if rng.random_bool(0.5) {
            directory.restart(rng.random(), |disk| disk.flip_bit(seed))
        } else {
            directory.disk.flip_bit(seed);
            for _ in 0..rng.random_range(0..4) {
                assert!(directory.write_randomly(&mut rng), "the cache holds every page");
            }
            directory.restart(rng.random(), |_| {})
        };
        refused += u64::from(!is_intact);
    }
    println!("{refused} of {count} directories were refused");
    assert!((count / 10..=count * 9 / 10).contains(&refused));
}

/// The header selects the current commit, and partly has no checksum. 5,120 seeds cover all of it.
#[test]
fn flip_in_the_header_is_harmless_or_refused() {
    const HEADER_BYTES: u64 = 320;
    const FLAGS_OFFSET: u64 = 9;
    for seed in SeedRange::from_env(0, 48).take(16 * HEADER_BYTES as usize) {
        println!("seed {seed}");
        let offset = (FLAGS_OFFSET + seed / 16) % HEADER_BYTES;
        let mut directory = Directory::new();
        assert!(directory.append(100) && directory.append(100));
        assert!(directory.write(Write::Truncate(1)));
        directory.restart(seed % 16 < 8, |disk| {
            disk.flip_database_bits(seed as u8 % 8, |_| vec![offset as usize]);
        });
    }
}

#[test]
fn page_that_is_damaged_while_open_gets_no_new_checksum() {
    let mut directory = Directory::new();
    assert!(directory.append(0) && directory.append(300) && directory.checkpoint());
    directory.disk.flip_database_bits(4, |content| {
        vec![content.windows(300).position(|bytes| bytes == [1; 300]).unwrap() + 100]
    });
    // These chunks push the page out of the cache.
    for index in 0..100 {
        assert!(directory.write(Write::Chunk(index, vec![7; 250_000].into())));
    }
    assert!(directory.append(10));
    assert!(!directory.checkpoint(), "the damaged page was copied");
    assert!(!directory.restart(false, |_| {}));
}

#[test]
fn damaged_last_commit_is_not_taken_for_a_torn_one() {
    let mut directory = Directory::new();
    // The second entry does not fit the journal.
    assert!(directory.append(600_000) && directory.append(600_000));
    let find = |content: &[u8]| vec![content.chunks(64).position(|c| c == [1; 64]).unwrap() * 64];
    assert!(!directory.restart(false, |disk| disk.flip_database_bits(0, find)));
}
