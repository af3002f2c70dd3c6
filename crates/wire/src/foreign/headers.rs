//! Infers where headers without a decoder end.
//!
//! The number of headers is known, and those of the lower protocols follow the application's. The
//! search returns the division with the most headers that are recognized by protocol id and class.

use super::{Class, ForeignHeader};
use crate::header::class;
use crate::{DecodeErrorKind, Header, ProtId, Reader};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The maximum length of a header whose end is inferred, in bytes.
const MAX_LEN: usize = 64 * 1024;

/// The maximum number of further unrecognized headers after the first.
const MAX_GUESSES: u8 = 4;

/// How much four bytes resemble the protocol id and magic number of a header.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resemblance {
    /// A class with a decoder, or one of JGroups under the id of its protocol.
    Recognized,
    /// A class of JGroups under another id, which a stack file can assign.
    OtherId,
    /// An unknown class under an id that JGroups does not use.
    Foreign,
    None,
}

/// Classifies the next four bytes of `r`.
pub(super) fn resemblance(r: &Reader) -> Resemblance {
    let Some(&[p0, p1, m0, m1]) = r.unread().first_chunk() else { return Resemblance::None };
    let prot = ProtId(i16::from_be_bytes([p0, p1]));
    let magic = i16::from_be_bytes([m0, m1]);
    if prot.0 <= 0 || magic < class::FD_SOCK {
        return Resemblance::None;
    }
    // The protocols that add a header to the messages of higher layers.
    let owners: &[ProtId] = match magic {
        class::TP => &[ProtId::TP],
        class::NAKACK2 => &[ProtId::NAKACK2],
        class::NAKACK4 => &[ProtId::NAKACK3, ProtId::NAKACK4],
        class::UNICAST3 => &[ProtId::UNICAST3],
        class::UNICAST4 => &[ProtId::UNICAST4],
        class::FRAG => &[ProtId::FRAG2, ProtId::FRAG4],
        class::FRAG3 => &[ProtId::FRAG3],
        class::RSVP => &[ProtId::RSVP],
        class::SEQUENCER => &[ProtId::SEQUENCER],
        class::COMPRESS => &[ProtId::COMPRESS],
        class::CORRELATOR | class::CORRELATOR_EXCLUDING => &[ProtId::REQUEST_CORRELATOR],
        class::FORK => &[ProtId::FORK],
        class::AUTH => &[ProtId::AUTH],
        class::RELAY => &[ProtId::RELAY2, ProtId::RELAY3],
        class::ENCRYPT => &[ProtId::SYM_ENCRYPT, ProtId::ASYM_ENCRYPT, ProtId::ENVELOPE],
        class::CUSTOM | class::INFO | class::PERF => &[],
        _ if prot.name().is_some() => return Resemblance::None,
        _ if r.decoder(&Class::Magic(magic)).is_some() => return Resemblance::Recognized,
        _ if class::ALL.iter().any(|(known, _)| *known == magic) => return Resemblance::None,
        _ => return Resemblance::Foreign,
    };
    match owners.contains(&prot) {
        true => Resemblance::Recognized,
        false if prot.name().is_none() => Resemblance::OtherId,
        false => Resemblance::None,
    }
}

/// Reads `count` headers. Every inferred end is at or before `limit`, and `is_end` accepts the
/// position after the last header. The work is [charged](Reader::charge) to the reader.
pub(super) fn infer(
    count: i16,
    limit: usize,
    is_end: &dyn Fn(&mut Reader) -> bool,
    r: &mut Reader,
) -> Option<Vec<(ProtId, Header)>> {
    let start = r.position();
    let seqno_header = (start..limit.min(start + MAX_LEN)).find(|at| {
        r.seek(*at);
        is_seqno_header(r)
    });
    let mut search =
        Search { limit, seqno_header, is_end, first_unknown: usize::MAX, found: Vec::new() };
    for guesses in 0..=MAX_GUESSES {
        r.seek(start);
        if search.read(count, guesses, r).is_some() {
            search.found.reverse();
            return Some(search.found);
        }
    }
    None
}

struct Search<'a> {
    limit: usize,
    is_end: &'a dyn Fn(&mut Reader) -> bool,
    /// The start of the header with the seqno, which no other header may cover. A message that lost it
    /// would be retransmitted for ever.
    seqno_header: Option<usize>,
    /// The start of the first header without a decoder. Later positions are uncertain.
    first_unknown: usize,
    /// The headers of the division that has succeeded, last first.
    found: Vec<(ProtId, Header)>,
}

impl Search<'_> {
    /// Reads `count` headers, of which `guesses` may be unrecognized although they follow an
    /// inferred end.
    fn read(&mut self, count: i16, mut guesses: u8, r: &mut Reader) -> Option<()> {
        let start = r.position();
        if count == 0 {
            let is_end = (self.is_end)(r);
            r.seek(start);
            return is_end.then_some(());
        }
        if start > self.first_unknown {
            match resemblance(r) {
                Resemblance::Recognized => {}
                Resemblance::OtherId | Resemblance::Foreign => guesses = guesses.checked_sub(1)?,
                Resemblance::None => return None,
            }
        }
        let prot = ProtId(r.i16("protocol id").ok()?);
        if prot == ProtId::TP {
            // The payload normally follows, and must not be taken for a header.
            guesses = 0;
        }
        let magic = r.i16("header class").ok()?;
        let body = r.position();
        let decoded = Header::decode(prot, magic, r);
        r.charge(r.position() - start, "header").ok()?;
        let max_end = self.seqno_header.filter(|at| *at > start).unwrap_or(usize::MAX);
        let header = match decoded {
            Ok(_) if r.position() > max_end => return None,
            Ok(header) => {
                self.read(count - 1, guesses, r)?;
                header
            }
            Err(error) if error.kind == DecodeErrorKind::UnknownHeader(magic) => {
                self.first_unknown = self.first_unknown.min(start);
                let ends = body..=max_end.min(self.limit).min(body + MAX_LEN);
                let end = self.find_end(ends, count - 1, guesses, r)?;
                let bytes = bytes::Bytes::copy_from_slice(&r.input()[body..end]);
                Header::Foreign(Box::new(ForeignHeader { magic, bytes, is_inferred: true }))
            }
            Err(_) => return None,
        };
        self.found.push((prot, header));
        Some(())
    }

    /// Returns the first of `ends` at which the `count` remaining headers can be read.
    fn find_end(
        &mut self,
        ends: core::ops::RangeInclusive<usize>,
        count: i16,
        guesses: u8,
        r: &mut Reader,
    ) -> Option<usize> {
        let mut tried_foreign = false;
        for end in ends {
            r.charge(1, "header").ok()?;
            r.seek(end);
            if count > 0 && guesses > 0 && resemblance(r) == Resemblance::Foreign {
                // A foreign header that starts later cannot end anywhere that the first one cannot.
                if tried_foreign {
                    continue;
                }
                tried_foreign = true;
            }
            if self.read(count, guesses, r).is_some() {
                return Some(end);
            }
        }
        None
    }
}

/// Returns whether the header of a reliable protocol is next in `r`, followed by another known one.
fn is_seqno_header(r: &mut Reader) -> bool {
    use class::{NAKACK2, NAKACK4, UNICAST3, UNICAST4};

    if resemblance(r) != Resemblance::Recognized {
        return false;
    }
    let (Ok(prot), Ok(magic)) = (r.i16("protocol id"), r.i16("header class")) else { return false };
    matches!(magic, NAKACK2 | NAKACK4 | UNICAST3 | UNICAST4)
        && Header::decode(ProtId(prot), magic, r).is_ok()
        && resemblance(r) == Resemblance::Recognized
}
