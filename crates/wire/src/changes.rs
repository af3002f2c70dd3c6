//! Delta encoding of one seqno pair per view member.
//!
//! The pairs are encoded relative to a base vector that both sides have, or relative to zero. Each
//! distinct change is written once and then referenced by an id. Ids are local to one list, so
//! decoding a message never requires another message.

use crate::digest::SeqnoPair;
use crate::error::DecodeErrorKind;
use crate::{Decode, Decoded, Encode, Reader, Writer};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Maximum number of members in a list, equal to the maximum size of an encoded view.
const MAX_MEMBERS: u64 = i16::MAX as u64;

/// Change ids: unchanged, a change defined inline, and the first id assigned to a defined change.
const NO_CHANGE: u64 = 0;
const NEW_CHANGE: u64 = 1;
const FIRST_DEFINED_ID: u64 = 2;

/// The seqno pairs of a view's members in view order, encoded relative to a base vector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The number of the base vector, or 0 if there is no base.
    base: u64,
    /// Adjacent runs have different changes, and no run is empty.
    runs: Vec<Run>,
}

/// Consecutive members with the same change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    length: u64,
    change: Option<Change>,
}

/// The difference between a pair and the corresponding pair of the base.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    /// The delivered seqno minus the delivered seqno of the base.
    delivered: u64,
    /// The received seqno minus the delivered seqno.
    undelivered: u64,
}

impl Changes {
    /// Encodes `pairs` in full, without a base vector.
    #[must_use]
    pub fn full(pairs: &[SeqnoPair]) -> Self {
        let change = |pair: &SeqnoPair| {
            (*pair != SeqnoPair::default()).then_some(Change {
                delivered: pair.delivered as u64,
                undelivered: pair.received.wrapping_sub(pair.delivered) as u64,
            })
        };
        Self::of(0, pairs.iter().map(change))
    }

    /// Encodes `pairs` relative to `base`, the vector with the given `number` (starting at 1).
    ///
    /// Returns `None` if `number` is 0, the lengths differ, or a delivered seqno decreased.
    #[must_use]
    pub fn since(number: u64, base: &[SeqnoPair], pairs: &[SeqnoPair]) -> Option<Self> {
        let decreased = |(old, new): (&SeqnoPair, &SeqnoPair)| new.delivered < old.delivered;
        if number == 0 || base.len() != pairs.len() || base.iter().zip(pairs).any(decreased) {
            return None;
        }
        let change = |(old, new): (&SeqnoPair, &SeqnoPair)| {
            (old != new).then_some(Change {
                delivered: new.delivered.wrapping_sub(old.delivered) as u64,
                undelivered: new.received.wrapping_sub(new.delivered) as u64,
            })
        };
        Some(Self::of(number, base.iter().zip(pairs).map(change)))
    }

    fn of(base: u64, changes: impl Iterator<Item = Option<Change>>) -> Self {
        let mut all = Self { base, runs: Vec::new() };
        for change in changes.take(MAX_MEMBERS as usize) {
            all.push(1, change);
        }
        all
    }

    fn push(&mut self, length: u64, change: Option<Change>) {
        match self.runs.last_mut() {
            Some(last) if last.change == change => last.length += length,
            _ => self.runs.push(Run { length, change }),
        }
    }

    /// Returns the number of the base vector, or 0 if there is no base.
    #[must_use]
    pub fn base(&self) -> u64 {
        self.base
    }

    /// Returns the number of members in the view.
    #[must_use]
    pub fn members(&self) -> u64 {
        self.runs.iter().map(|r| r.length).sum()
    }

    /// Returns the number of members whose pair differs from the base.
    #[must_use]
    pub fn changed(&self) -> u64 {
        self.runs.iter().filter(|r| r.change.is_some()).map(|r| r.length).sum()
    }

    /// Reconstructs the pairs for a view with `members` members.
    ///
    /// `base` must be the vector numbered [`base`](Self::base), or `None` if that number is 0.
    /// Returns `None` if the base or a member count does not match, or if a resulting pair is
    /// invalid (a seqno would be negative, or the received seqno would be below the delivered one).
    #[must_use]
    pub fn apply(&self, base: Option<&[SeqnoPair]>, members: usize) -> Option<Vec<SeqnoPair>> {
        let fits = base.is_some() == (self.base != 0)
            && base.is_none_or(|b| b.len() == members)
            && self.members() == members as u64;
        if !fits {
            return None;
        }
        let mut pairs = Vec::with_capacity(members);
        for run in &self.runs {
            for _ in 0..run.length {
                let old = base.map_or_else(SeqnoPair::default, |b| b[pairs.len()]);
                pairs.push(match run.change {
                    None => old,
                    Some(change) => change.from(old)?,
                });
            }
        }
        Some(pairs)
    }
}

impl Change {
    fn from(self, old: SeqnoPair) -> Option<SeqnoPair> {
        let delivered = old.delivered.checked_add(i64::try_from(self.delivered).ok()?)?;
        let received = delivered.checked_add(i64::try_from(self.undelivered).ok()?)?;
        Some(SeqnoPair { delivered, received })
    }
}

/// | bytes | field |
/// |-------|-------|
/// | varint | number of the base vector, or 0 for none |
/// | varint | n, the number of members |
/// | runs | repeated until n members are covered |
///
/// A run (consecutive members encoded together) starts with the varint id × 2 + m. If m is 1, a
/// varint with the run length minus 2 follows; otherwise the length is 1.
///
/// - Id 0: the members are unchanged.
/// - Id 1: one new change per member follows. A change is a varint to add to the delivered seqno of
///   the base, then a varint with received minus delivered. New changes are assigned the ids 2, 3,
///   ... in order of appearance.
/// - Ids from 2: every member of the run has the change with that id.
///
/// A varint holds 7 bits per byte, least significant first. The high bit is set if another byte
/// follows.
impl Encode for Changes {
    fn encode(&self, w: &mut impl Writer) {
        varint(w, self.base);
        varint(w, self.members());
        let mut ids: BTreeMap<Change, u64> = BTreeMap::new();
        let mut runs = self.runs.iter().peekable();
        while let Some(run) = runs.next() {
            let id = match &run.change {
                None => Some(NO_CHANGE),
                Some(change) => ids.get(change).copied(),
            };
            match (id, run.change) {
                (Some(id), _) => write_run_header(w, id, run.length),
                (None, None) => {}
                (None, Some(change)) => {
                    let mut fresh = Vec::from([change]);
                    ids.insert(change, FIRST_DEFINED_ID + ids.len() as u64);
                    let mut last = run;
                    // Consecutive new changes share one run header.
                    while last.length == 1
                        && let Some(next) = runs.peek()
                        && let Some(change) = next.change
                        && !ids.contains_key(&change)
                    {
                        last = next;
                        runs.next();
                        ids.insert(change, FIRST_DEFINED_ID + ids.len() as u64);
                        fresh.push(change);
                    }
                    write_run_header(w, NEW_CHANGE, fresh.len() as u64);
                    for change in &fresh {
                        varint(w, change.delivered);
                        varint(w, change.undelivered);
                    }
                    if last.length > 1 {
                        write_run_header(
                            w,
                            FIRST_DEFINED_ID + ids.len() as u64 - 1,
                            last.length - 1,
                        );
                    }
                }
            }
        }
    }
}

fn write_run_header(w: &mut impl Writer, id: u64, length: u64) {
    varint(w, id << 1 | u64::from(length > 1));
    if length > 1 {
        varint(w, length - 2);
    }
}

impl Decode for Changes {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let base = read_varint(r, "base")?;
        let mut left = read_varint(r, "members")?;
        if left > MAX_MEMBERS {
            return Err(r.error("members", DecodeErrorKind::TooLong(left)));
        }
        let mut all = Self { base, runs: Vec::new() };
        let mut known: Vec<Change> = Vec::new();
        while left > 0 {
            let run_header = read_varint(r, "run")?;
            let length = match run_header & 1 {
                0 => 1,
                _ => read_varint(r, "run length")?.saturating_add(2),
            };
            left = left
                .checked_sub(length)
                .ok_or_else(|| r.error("run length", DecodeErrorKind::TooLong(length)))?;
            match run_header >> 1 {
                NO_CHANGE => all.push(length, None),
                NEW_CHANGE => {
                    for _ in 0..length {
                        let delivered = read_varint(r, "delivered")?;
                        let undelivered = read_varint(r, "received")?;
                        known.push(Change { delivered, undelivered });
                        all.push(1, known.last().copied());
                    }
                }
                id => {
                    let at = usize::try_from(id - FIRST_DEFINED_ID).unwrap_or(usize::MAX);
                    let Some(change) = known.get(at) else {
                        return Err(r.error("change id", DecodeErrorKind::BadValue));
                    };
                    all.push(length, Some(*change));
                }
            }
        }
        Ok(all)
    }
}

/// Writes an unsigned LEB128 integer: 7 bits per byte, least significant first, with the high bit
/// set if another byte follows.
pub(crate) fn varint(w: &mut impl Writer, mut v: u64) {
    while v > 0x7f {
        w.u8(v as u8 | 0x80);
        v >>= 7;
    }
    w.u8(v as u8);
}

/// Reads an integer written by [`varint`]. A value wider than 64 bits is an error.
pub(crate) fn read_varint(r: &mut Reader, field: &'static str) -> Decoded<u64> {
    let mut v = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = r.u8(field)?;
        let bits = u64::from(byte & 0x7f);
        if shift == 63 && bits > 1 {
            break;
        }
        v |= bits << shift;
        if byte & 0x80 == 0 {
            return Ok(v);
        }
    }
    Err(r.error(field, DecodeErrorKind::BadValue))
}
