//! What the application was given and has not consumed, sender by sender: a synchronous message at
//! the level "delivered" is answered when it and everything before it is consumed, in whatever order
//! the application does that.
//!
//! Messages are counted, not listed. Each synchronous message ends a stretch of its sender's
//! messages; a stretch is over when nothing of it, and of those before it, is unconsumed. What
//! overtakes others (out of band) ends its stretch as well, and what comes later with a lower number
//! is counted there.

use super::coverage::{Coverage, Streams};
use crate::wire::Flags;
use crate::{Consumed, Disposition, Message, Time, Uuid};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

/// A sender, and whether it sent to all or to this member: each has numbers of its own.
pub(super) type Source = (Uuid, bool);

/// Stretches of one source. Beyond it a stretch is not ended, which can only make answers later.
const MOST: usize = 4096;

/// An answer that is owed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owed {
    pub(super) id: i16,
    /// What became of the messages that it covers and no earlier answer did; set when it is due.
    pub(super) disposition: Disposition,
    since: Time,
    /// Its sender was told that the message is here and waits for the application.
    told: bool,
}

/// All sources.
#[derive(Debug, Default)]
pub(super) struct Inboxes {
    of: BTreeMap<Source, VecDeque<Stretch>>,
    last_place: u32,
}

#[derive(Debug)]
struct Stretch {
    /// What receipts name it by.
    place: u32,
    unconsumed: u64,
    /// The worst disposition of its consumed messages.
    disposition: Disposition,
    owed: Vec<Owed>,
    /// Whether the next message may be counted here whatever its number.
    open: bool,
    /// Messages that are counted here if they arrive late. Includes that of earlier stretches.
    coverage: Coverage,
    /// The highest positions of its messages.
    latest: Coverage,
    /// Whether it contains a message that overtook the one that ends it.
    overtaken: bool,
}

impl Stretch {
    /// Whether it ended for a flush, and so owes nothing, and is consumed.
    fn is_over(&self) -> bool {
        !self.open && self.unconsumed == 0 && self.owed.is_empty()
    }
}

/// Removes leading stretches that are over. The next answer reports their failures.
fn remove_finished(stretches: &mut VecDeque<Stretch>) {
    while stretches.len() > 1 && stretches[0].is_over() {
        stretches[1].disposition = stretches[1].disposition.max(stretches[0].disposition);
        stretches.pop_front();
    }
}

impl Inboxes {
    fn open(last_place: &mut u32) -> Stretch {
        *last_place = last_place.checked_add(1).unwrap_or(1);
        Stretch {
            place: *last_place,
            unconsumed: 0,
            disposition: Disposition::Handled,
            owed: Vec::new(),
            open: true,
            coverage: Coverage::default(),
            latest: Coverage::default(),
            overtaken: false,
        }
    }

    /// `messages` go up to the application.
    pub(super) fn enter_all(
        &mut self,
        source: Source,
        messages: &mut [Message],
        streams: &Streams,
    ) {
        let last = &mut self.last_place;
        let stretches = self.of.entry(source).or_insert_with(|| VecDeque::from([Self::open(last)]));
        if let ([only], []) = stretches.as_mut_slices() {
            only.unconsumed += messages.len() as u64;
            messages.iter_mut().for_each(|m| m.receipt.place = only.place);
            // Regular messages of one batch arrive in order.
            let in_order = messages.first().is_some_and(|m| !m.has(Flags::OOB));
            let skipped = if in_order { messages.len() - 1 } else { 0 };
            messages[skipped..].iter().for_each(|m| only.latest.extend(streams.position_of(m)));
            return;
        }
        messages.iter_mut().for_each(|m| Self::enter_one(stretches, m, streams));
    }

    /// As [`Inboxes::enter_all`], of `n` messages. Where they count; `None`: not all in one place, and
    /// nothing was done.
    pub(super) fn enter_run(&mut self, source: Source, n: usize) -> Option<u32> {
        let last = &mut self.last_place;
        let stretches = self.of.entry(source).or_insert_with(|| VecDeque::from([Self::open(last)]));
        match stretches.as_mut_slices() {
            ([only], []) => {
                only.unconsumed += n as u64;
                Some(only.place)
            }
            _ => None,
        }
    }

    /// `m` goes up to the application.
    pub(super) fn enter(&mut self, source: Source, m: &mut Message, streams: &Streams) {
        self.enter_all(source, core::slice::from_mut(m), streams);
    }

    fn enter_one(stretches: &mut VecDeque<Stretch>, m: &mut Message, streams: &Streams) {
        // Coverage only grows, so the search ends at the first stretch that does not include `m`.
        let closed = stretches.iter().rev().skip(1);
        let late_by = closed.take_while(|s| streams.includes(&s.coverage, m)).count();
        let at = stretches.len() - 1 - late_by;
        stretches[at].unconsumed += 1;
        stretches[at].latest.extend(streams.position_of(m));
        m.receipt.place = stretches[at].place;
    }

    /// Answers `id` when the message that was counted at `place`, and all that `coverage` names, is
    /// consumed.
    pub(super) fn owe(
        &mut self,
        source: Source,
        id: i16,
        place: u32,
        coverage: Coverage,
        now: Time,
    ) {
        let Some(stretches) = self.of.get_mut(&source) else { return };
        let Some(at) = stretches.iter().rposition(|s| s.place == place) else { return };
        let owed = Owed { id, disposition: Disposition::Handled, since: now, told: false };
        stretches[at].owed.push(owed);
        stretches[at].overtaken |= stretches[at].latest.exceeds(&coverage);
        if !coverage.is_empty() {
            stretches.range_mut(at..).for_each(|s| s.coverage.extend(coverage));
        }
        if stretches[at].open {
            Self::close_last(stretches, &mut self.last_place);
        }
    }

    /// Whether the answer to `id` waits for the application.
    pub(super) fn owes(&self, source: Source, id: i16) -> bool {
        self.of.get(&source).into_iter().flatten().flat_map(|s| &s.owed).any(|o| o.id == id)
    }

    fn close_last(stretches: &mut VecDeque<Stretch>, last_place: &mut u32) {
        if stretches.len() < MOST
            && let Some(last) = stretches.back_mut()
        {
            last.open = false;
            let next = Stretch { coverage: last.coverage, ..Self::open(last_place) };
            stretches.push_back(next);
        }
    }

    /// Answers to multicasts that are owed since `until` or longer, and whose senders were not told
    /// so; they count as told now.
    pub(super) fn untold(&mut self, until: Time) -> Vec<(Uuid, i16)> {
        let multicasts = self.of.iter_mut().filter(|((_, multicast), _)| *multicast);
        let owed = multicasts.flat_map(|((of, _), stretches)| {
            stretches.iter_mut().flat_map(|s| &mut s.owed).map(|o| (*of, o))
        });
        let late = owed.filter(|(_, o)| o.since <= until && !o.told);
        late.map(|(of, o)| {
            o.told = true;
            (of, o.id)
        })
        .collect()
    }

    /// Whether the sender of a multicast whose answer is owed does not know that it is here.
    pub(super) fn has_untold(&self) -> bool {
        let multicasts = self.of.iter().filter(|((_, multicast), _)| *multicast);
        multicasts.flat_map(|(_, s)| s).any(|s| s.owed.iter().any(|o| !o.told))
    }

    /// The application consumed something. Whose it was.
    pub(super) fn consumed(&mut self, what: &Consumed) -> Option<Source> {
        let sources = [(what.from, true), (what.from, false)];
        for source in sources {
            let Some(stretches) = self.of.get_mut(&source) else { continue };
            let Some(stretch) = stretches.iter_mut().find(|s| s.place == what.place) else {
                continue;
            };
            stretch.unconsumed = stretch.unconsumed.saturating_sub(u64::from(what.messages));
            stretch.disposition = stretch.disposition.max(what.disposition);
            remove_finished(stretches);
            return Some(source);
        }
        None
    }

    /// Ends the current stretch of every sender with unconsumed multicasts, and returns the place
    /// up to which each has to be consumed.
    pub(super) fn end_multicast_stretches(&mut self) -> Vec<(Source, u32)> {
        let mut places = Vec::new();
        for (source, stretches) in self.of.iter_mut().filter(|((_, multicast), _)| *multicast) {
            let Some(last) = stretches.iter().rfind(|s| s.unconsumed > 0) else { continue };
            places.push((*source, last.place));
            if last.open {
                Self::close_last(stretches, &mut self.last_place);
            }
        }
        places
    }

    /// Whether nothing up to the stretch of this place is unconsumed.
    pub(super) fn is_consumed(&self, source: Source, place: u32) -> bool {
        let Some(stretches) = self.of.get(&source) else { return true };
        let open = stretches.iter().take_while(|s| place.wrapping_sub(s.place) as i32 >= 0);
        open.map(|s| s.unconsumed).sum::<u64>() == 0
    }

    /// Whether all that was given of `source` before its first answer is consumed, so that it is
    /// owed if nothing before it is missing.
    pub(super) fn may_be_due(&self, source: Source) -> bool {
        let first = self.of.get(&source).and_then(VecDeque::front);
        first.is_some_and(|s| s.unconsumed == 0 && !s.owed.is_empty())
    }

    /// Removes and returns the answers that are due. `is_delivered` says whether all covered
    /// messages have been passed to the application.
    pub(super) fn due(
        &mut self,
        source: Source,
        is_delivered: impl Fn(&Coverage) -> bool,
    ) -> Vec<Owed> {
        let mut due = Vec::new();
        let Some(stretches) = self.of.get_mut(&source) else { return due };
        while let Some(first) = stretches.front_mut() {
            if first.unconsumed > 0 || first.owed.is_empty() || !is_delivered(&first.coverage) {
                break;
            }
            let disposition = core::mem::take(&mut first.disposition);
            due.extend(first.owed.drain(..).map(|owed| Owed { disposition, ..owed }));
            if first.overtaken && disposition == Disposition::Failed {
                // The failure may be that of a message which only the next answer covers.
                first.disposition = disposition;
            }
            remove_finished(stretches);
        }
        // Nothing that an earlier answer covered can still arrive.
        if let ([only], []) = stretches.as_mut_slices()
            && only.owed.is_empty()
        {
            only.coverage = Coverage::default();
        }
        due
    }

    /// Forgets the members for which `stays` is false. Their unconsumed multicasts still count for a
    /// flush, but nothing is owed for them.
    pub(super) fn retain(&mut self, stays: impl Fn(Uuid) -> bool) {
        let last_place = &mut self.last_place;
        self.of.retain(|(m, multicast), stretches| {
            if stays(*m) {
                return true;
            }
            stretches.retain(|s| *multicast && s.unconsumed > 0);
            for s in stretches.iter_mut() {
                s.owed.clear();
                (s.open, s.disposition) = (false, Disposition::Handled);
                (s.coverage, s.latest) = Default::default();
            }
            let unconsumed = !stretches.is_empty();
            // A merge may bring the member back.
            stretches.push_back(Self::open(last_place));
            unconsumed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RsvpTag;
    use crate::wire::header::NakAckHeader;
    use crate::wire::{
        Body, Header, ProtId, {self},
    };

    const ALL: Source = (Uuid::new(1, 1), true);

    fn give(inboxes: &mut Inboxes, number: i64, asks: bool) -> Consumed {
        let header = Header::NakAck(NakAckHeader::Msg(number));
        let m = wire::Message::multicast(Body::Empty).with_header(ProtId::NAKACK2, header);
        let mut m = Message::from(m);
        let streams = Streams::default();
        inboxes.enter(ALL, &mut m, &streams);
        if asks {
            m.receipt.rsvp = Some(RsvpTag { id: number as i16 });
            let coverage = streams.coverage_of(ALL.0, &m);
            inboxes.owe(ALL, number as i16, m.receipt.place, coverage, Time::ZERO);
        }
        Consumed::one(ALL.0, m.receipt)
    }

    fn ids(owed: Vec<Owed>) -> Vec<i16> {
        owed.into_iter().map(|o| o.id).collect()
    }

    #[test]
    fn an_answer_waits_for_what_was_given_before_whatever_is_consumed_first() {
        let mut inboxes = Inboxes::default();
        let (one, two) = (give(&mut inboxes, 1, false), give(&mut inboxes, 2, true));
        let three = give(&mut inboxes, 3, false);
        inboxes.consumed(&two);
        assert!(inboxes.due(ALL, |_| true).is_empty());
        inboxes.consumed(&one);
        assert_eq!(ids(inboxes.due(ALL, |_| true)), [2], "what follows does not matter");
        inboxes.consumed(&three);
        assert!(inboxes.due(ALL, |_| true).is_empty());
    }

    #[test]
    fn what_comes_late_with_a_lower_number_is_waited_for() {
        let mut inboxes = Inboxes::default();
        let eight = give(&mut inboxes, 8, true);
        inboxes.consumed(&eight);
        assert!(inboxes.due(ALL, |_| false).is_empty(), "something before it is missing");
        let (seven, nine) = (give(&mut inboxes, 7, false), give(&mut inboxes, 9, false));
        assert!(inboxes.due(ALL, |_| true).is_empty());
        assert_ne!(seven.place, nine.place);
        inboxes.consumed(&seven);
        assert_eq!(ids(inboxes.due(ALL, |_| true)), [8]);
    }

    #[test]
    fn a_failure_is_remembered_until_the_answer_is_due() {
        let mut inboxes = Inboxes::default();
        let first = give(&mut inboxes, 1, false);
        let mut second = give(&mut inboxes, 2, true);
        second.disposition = Disposition::Failed;
        inboxes.consumed(&second);
        inboxes.consumed(&first);
        let due: Vec<_> =
            inboxes.due(ALL, |_| true).iter().map(|o| (o.id, o.disposition)).collect();
        assert_eq!(due, [(2, Disposition::Failed)]);
    }
}
