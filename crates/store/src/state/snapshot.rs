//! The encoding of a whole state, for the disk, for other replicas and for backups.
//!
//! It consists of [`MAGIC`] and a sequence of [`Part`]s. Each part has a length and a CRC-32 of four
//! big-endian bytes each, and then its postcard encoding. Both directions are incremental.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{Counter, Counters, Lineage, Maps, MissingCounters, State, page};
use crate::api::Record;
use crate::message::{Identity, decode, encode};

/// Its last byte is the version of the format.
const MAGIC: &[u8] = b"rgroups store\n\x02";
pub(super) const VERSION: u8 = MAGIC[MAGIC.len() - 1];
/// Version 1 has fewer kinds of parts, and is still read.
const MAGIC_1: &[u8] = b"rgroups store\n\x01";
const HEADER: usize = 8;
/// The maximum size of a chunk, in bytes. It fits a page of 512 KiB in redb.
const CHUNK_BYTES: usize = 500_000;

/// A state, and the store that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) identity: Identity,
    pub(crate) state: State,
}

#[derive(Debug, Serialize, Deserialize)]
enum Part {
    /// Everything that has no part of its own.
    Head(Identity, State),
    Entries(String, Vec<(Bytes, Record)>),
    /// Has the number of earlier parts.
    End(u64),
    /// Follows the head, unless it has the default value.
    MissingCounters(MissingCounters),
    /// Version 1 has the counters in the head.
    Counters(Vec<(String, Counter)>),
    Lineage(Lineage),
}

/// Yields the chunks of a snapshot's encoding.
#[derive(Debug)]
pub(crate) struct Encoder {
    buffer: BytesMut,
    counters: Counters,
    maps: Maps,
    position: Position,
    parts: u64,
}

/// Where the next part begins.
#[derive(Debug)]
enum Position {
    /// At the counter with this name.
    Counters(String),
    /// In the first map from this name on, after this key.
    Entries(String, Option<Bytes>),
    Ended,
}

impl Encoder {
    pub(crate) fn new(Snapshot { identity, mut state }: Snapshot) -> Self {
        let counters = std::mem::take(&mut state.counters);
        let maps = std::mem::take(&mut state.maps);
        let position = Position::Counters(String::new());
        let mut encoder = Self { buffer: MAGIC.into(), counters, maps, position, parts: 0 };
        let lineage = std::mem::take(&mut state.lineage);
        let missing_counters = std::mem::take(&mut state.missing_counters);
        encoder.append(&Part::Head(identity, state));
        if missing_counters != MissingCounters::default() {
            encoder.append(&Part::MissingCounters(missing_counters));
        }
        encoder.append(&Part::Lineage(lineage));
        encoder
    }

    /// Appends a part with the counters from `start` on, if there are any.
    fn append_counters(&mut self, start: String) -> Position {
        let mut next = Position::Entries(String::new(), None);
        let mut counters = Vec::new();
        let mut bytes = 0;
        for (name, counter) in self.counters.range(start..) {
            if bytes >= CHUNK_BYTES {
                next = Position::Counters(name.clone());
                break;
            }
            bytes += name.len() + size_of::<Counter>();
            counters.push((name.clone(), *counter));
        }
        if !counters.is_empty() {
            self.append(&Part::Counters(counters));
        }
        next
    }

    /// Appends a part with the next entries of one map, if it has any, or the end after the last map.
    fn append_entries(&mut self, start: String, after: Option<&Bytes>) -> Position {
        let Some((name, entries)) = self.maps.starting_at(start).next() else {
            self.append(&Part::End(self.parts));
            return Position::Ended;
        };
        let name = name.to_owned();
        let page = page(entries, &Bytes::new(), after);
        let Some((last, _)) = page.last() else {
            // This is the lowest name that follows.
            return Position::Entries(name + "\0", None);
        };
        let next = Position::Entries(name.clone(), Some(last.clone()));
        self.append(&Part::Entries(name, page));
        next
    }

    fn append(&mut self, part: &Part) {
        let bytes = encode(part);
        self.buffer.put_u32(bytes.len() as u32);
        self.buffer.put_u32(crc32fast::hash(&bytes));
        self.buffer.put_slice(&bytes);
        self.parts += 1;
    }
}

impl Iterator for Encoder {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        while self.buffer.len() < CHUNK_BYTES {
            self.position = match std::mem::replace(&mut self.position, Position::Ended) {
                Position::Counters(start) => self.append_counters(start),
                Position::Entries(start, after) => self.append_entries(start, after.as_ref()),
                Position::Ended => break,
            };
        }
        let len = self.buffer.len().min(CHUNK_BYTES);
        (len > 0).then(|| self.buffer.split_to(len).freeze())
    }
}

/// Why bytes are not a snapshot. Offsets count from the start of the encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("it is not a store snapshot of a supported version")]
    UnknownFormat,
    #[error("the part at byte {offset} is damaged")]
    Damaged { offset: usize },
    #[error("other data follows its end at byte {offset}")]
    TrailingData { offset: usize },
    #[error("it is truncated after byte {offset}")]
    Truncated { offset: usize },
}

/// Rebuilds a snapshot from the pieces of its encoding.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    buffer: BytesMut,
    phase: Phase,
    /// The number of parts and bytes that have been decoded.
    parts: u64,
    offset: usize,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Magic,
    Head,
    Entries(Snapshot),
    Ended(Snapshot),
}

impl Decoder {
    /// Adds the next bytes. After an error, the decoder must be dropped.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.buffer.put_slice(bytes);
        if let Phase::Magic = self.phase {
            let len = self.buffer.len().min(MAGIC.len());
            if self.buffer[..len] != MAGIC[..len] && self.buffer[..len] != MAGIC_1[..len] {
                return Err(SnapshotError::UnknownFormat);
            }
            if len < MAGIC.len() {
                return Ok(());
            }
            self.buffer.advance(len);
            self.offset = len;
            self.phase = Phase::Head;
        }
        while let Some(mut header) = self.buffer.get(..HEADER) {
            let (len, checksum) = (header.get_u32() as usize, header.get_u32());
            let Some(bytes) = self.buffer[HEADER..].get(..len) else { break };
            let damaged = SnapshotError::Damaged { offset: self.offset };
            if crc32fast::hash(bytes) != checksum {
                return Err(damaged);
            }
            let part = decode(bytes).ok_or(damaged)?;
            self.phase = self.add(part).ok_or(damaged)?;
            self.buffer.advance(HEADER + len);
            self.offset += HEADER + len;
            self.parts += 1;
        }
        Ok(())
    }

    /// Returns the next phase, or `None` if `part` is out of place.
    fn add(&mut self, part: Part) -> Option<Phase> {
        match (std::mem::take(&mut self.phase), part) {
            (Phase::Head, Part::Head(identity, mut state)) => {
                // Without a lineage, nothing shows that the store may be given up.
                state.lineage.is_written = true;
                Some(Phase::Entries(Snapshot { identity, state }))
            }
            (Phase::Entries(mut snapshot), Part::Counters(counters)) => {
                for (name, counter) in counters {
                    snapshot.state.counters.insert_cow(name, counter);
                }
                Some(Phase::Entries(snapshot))
            }
            (Phase::Entries(mut snapshot), Part::Entries(name, entries)) => {
                for (key, record) in entries {
                    snapshot.state.maps.set(&name, key, Some(record));
                }
                Some(Phase::Entries(snapshot))
            }
            (Phase::Entries(mut snapshot), Part::MissingCounters(missing)) => {
                snapshot.state.missing_counters = missing;
                Some(Phase::Entries(snapshot))
            }
            (Phase::Entries(mut snapshot), Part::Lineage(lineage)) => {
                snapshot.state.lineage = lineage;
                Some(Phase::Entries(snapshot))
            }
            (Phase::Entries(mut snapshot), Part::End(parts)) if parts == self.parts => {
                snapshot.state.reindex();
                Some(Phase::Ended(snapshot))
            }
            _ => None,
        }
    }

    /// Returns the [size](State::bytes) of the state that has been decoded so far.
    pub(crate) fn state_bytes(&self) -> u64 {
        match &self.phase {
            Phase::Magic | Phase::Head => 0,
            Phase::Entries(snapshot) | Phase::Ended(snapshot) => snapshot.state.bytes(),
        }
    }

    pub(crate) fn finish(self) -> Result<Snapshot, SnapshotError> {
        match self.phase {
            Phase::Ended(snapshot) if self.buffer.is_empty() => Ok(snapshot),
            Phase::Ended(_) => Err(SnapshotError::TrailingData { offset: self.offset }),
            _ => Err(SnapshotError::Truncated { offset: self.offset + self.buffer.len() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_and_maps_are_encoded_a_chunk_at_a_time() {
        let mut state = State::default();
        for value in 0..2_000 {
            let name = format!("{value:01000}");
            let record = Record { value: Bytes::new(), version: 1, expiry: None };
            state.maps.set(&name, Bytes::new(), Some(record));
            state.counters.insert_cow(name, Counter { value, is_suspect: false });
        }
        let identity = Identity::new(crate::StoreId { created: 1, nonce: 2 }, &[]);
        let snapshot = Snapshot { identity, state };
        let mut encoder = Encoder::new(snapshot.clone());
        let mut decoder = Decoder::default();
        while let Some(chunk) = encoder.next() {
            assert!(encoder.buffer.len() < 2 * CHUNK_BYTES);
            decoder.push(&chunk).unwrap();
        }
        assert!(decoder.finish() == Ok(snapshot));
    }

    #[test]
    fn later_format_is_refused() {
        let mut magic = MAGIC.to_vec();
        assert_eq!(Decoder::default().push(&magic), Ok(()));
        *magic.last_mut().unwrap() += 1;
        assert_eq!(Decoder::default().push(&magic), Err(SnapshotError::UnknownFormat));
    }
}
