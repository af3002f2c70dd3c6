//! The encoding of a whole state, for the disk, for other replicas and for backups.
//!
//! It consists of [`MAGIC`] and a sequence of [`Part`]s. Each part has a length and a CRC-32 of four
//! big-endian bytes each, and then its postcard encoding. Both directions are incremental.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{Entries, MissingCounters, State, page};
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
}

/// Yields the chunks of a snapshot's encoding.
#[derive(Debug)]
pub(crate) struct Encoder {
    buffer: BytesMut,
    /// The remaining maps, which are encoded last to first. `None` after the end.
    maps: Option<Vec<(String, Entries)>>,
    /// The last encoded key of the current map.
    after: Option<Bytes>,
    parts: u64,
}

impl Encoder {
    pub(crate) fn new(Snapshot { identity, mut state }: Snapshot) -> Self {
        let maps = Some(std::mem::take(&mut state.maps).into_maps());
        let mut encoder = Self { buffer: MAGIC.into(), maps, after: None, parts: 0 };
        let missing_counters = std::mem::take(&mut state.missing_counters);
        encoder.append(&Part::Head(identity, state));
        if missing_counters != MissingCounters::default() {
            encoder.append(&Part::MissingCounters(missing_counters));
        }
        encoder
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
        while self.buffer.len() < CHUNK_BYTES
            && let Some(maps) = &mut self.maps
        {
            let Some((name, entries)) = maps.last() else {
                self.maps = None;
                self.append(&Part::End(self.parts));
                break;
            };
            let page = page(entries, &Bytes::new(), self.after.as_ref());
            self.after = page.last().map(|(key, _)| key.clone());
            if page.is_empty() {
                maps.pop();
            } else {
                let part = Part::Entries(name.clone(), page);
                self.append(&part);
            }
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
            (Phase::Head, Part::Head(identity, state)) => {
                Some(Phase::Entries(Snapshot { identity, state }))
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
    fn later_format_is_refused() {
        let mut magic = MAGIC.to_vec();
        assert_eq!(Decoder::default().push(&magic), Ok(()));
        *magic.last_mut().unwrap() += 1;
        assert_eq!(Decoder::default().push(&magic), Err(SnapshotError::UnknownFormat));
    }
}
