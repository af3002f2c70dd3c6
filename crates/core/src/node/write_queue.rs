//! The unwritten frames of one TCP connection, and the order in which they leave.

use super::TrafficClass;
use crate::types::fair_share::FairShare;
use alloc::collections::VecDeque;
use bytes::{Buf, Bytes};

// The indices of the queues. Those below `URGENT` have equal shares of the connection.
const INTERACTIVE: usize = 0;
const BULK: usize = 1;
const UNICAST: usize = 2;
const ORDERED: usize = 3;
const URGENT: usize = 4;
const LAST: usize = 5;
const QUEUES: usize = 6;

fn queue_of(class: TrafficClass) -> usize {
    match class {
        TrafficClass::Urgent => URGENT,
        TrafficClass::Interactive => INTERACTIVE,
        TrafficClass::Bulk => BULK,
        TrafficClass::Unicast | TrafficClass::OrderedUnicast => UNICAST,
        TrafficClass::Ordered => ORDERED,
        TrafficClass::Last => LAST,
    }
}

/// The queue in which a driver keeps the [writes](super::RawOp::Write) to one connection.
///
/// The driver offers the [chunks](Self::chunks) to the socket, and [removes](Self::advance) what
/// the socket has taken. Until then, a later frame can overtake according to its [`TrafficClass`].
/// A frame that finds the queue empty is never overtaken.
#[derive(Debug, Default)]
pub struct WriteQueue {
    /// The rest of the frame that is being written.
    current: Bytes,
    queues: [VecDeque<Entry>; QUEUES],
    shares: FairShare<URGENT>,
    next_position: u64,
    len: usize,
}

#[derive(Debug)]
struct Entry {
    bytes: Bytes,
    class: TrafficClass,
    /// The position in the order of all pushes.
    position: u64,
}

impl WriteQueue {
    /// Returns the number of unwritten bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether everything has been written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether a frame of this class waits, and can still be overtaken.
    #[must_use]
    pub fn has_waiting(&self, class: TrafficClass) -> bool {
        self.queues[queue_of(class)].iter().any(|entry| entry.class == class)
    }

    /// Adds a frame.
    pub fn push(&mut self, bytes: Bytes, class: TrafficClass) {
        let was_empty = self.is_empty();
        self.len += bytes.len();
        if was_empty {
            self.current = bytes;
            self.shares = FairShare::default();
            self.next_position = 0;
        } else if !bytes.is_empty() {
            let position = self.next_position;
            self.next_position += 1;
            self.queues[queue_of(class)].push_back(Entry { bytes, class, position });
        }
    }

    /// Returns the unwritten bytes, in an order that holds until the next [`push`](Self::push). No
    /// chunk is empty.
    pub fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        let mut shares = self.shares;
        let mut skipped = [0; QUEUES];
        let waiting = core::iter::from_fn(move || {
            if self.len == self.current.len() {
                return None;
            }
            let queue = select(&self.queues, &skipped, &mut shares)?;
            let entry = &self.queues[queue][skipped[queue]];
            skipped[queue] += 1;
            Some(&entry.bytes)
        });
        core::iter::once(&self.current).filter(|rest| !rest.is_empty()).chain(waiting)
    }

    /// Removes the first `count` bytes of the [chunks](Self::chunks).
    ///
    /// # Panics
    ///
    /// Panics if fewer bytes are queued.
    pub fn advance(&mut self, mut count: usize) {
        self.len -= count;
        while count > self.current.len() {
            count -= self.current.len();
            let queue = select(&self.queues, &[0; QUEUES], &mut self.shares);
            let next = queue.and_then(|queue| self.queues[queue].pop_front());
            self.current = next.expect("only queued bytes are written").bytes;
        }
        if count == self.current.len() {
            // An empty slice would keep its buffer allocated.
            self.current = Bytes::new();
        } else {
            self.current.advance(count);
        }
    }

    /// Discards all frames.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Returns the queue whose frame is next, and charges that frame to `shares`. The first `skipped`
/// frames of each queue count as written.
fn select(
    queues: &[VecDeque<Entry>; QUEUES],
    skipped: &[usize; QUEUES],
    shares: &mut FairShare<URGENT>,
) -> Option<usize> {
    let head = |queue: usize| queues[queue].get(skipped[queue]);
    if head(URGENT).is_some() {
        return Some(URGENT);
    }
    let is_eligible = |entry: &Entry| {
        let awaited = match entry.class {
            TrafficClass::Ordered => head(UNICAST),
            TrafficClass::OrderedUnicast => head(ORDERED),
            _ => None,
        };
        awaited.is_none_or(|other| entry.position < other.position)
    };
    let next = (0..URGENT)
        .filter_map(|queue| Some((queue, head(queue)?)))
        .filter(|(_, entry)| is_eligible(entry))
        .min_by_key(|(queue, entry)| (shares.start(*queue), entry.position));
    let Some((queue, entry)) = next else {
        return head(LAST).is_some().then_some(LAST);
    };
    shares.charge(queue, entry.bytes.len());
    Some(queue)
}

#[cfg(test)]
mod tests {
    use super::TrafficClass::*;
    use super::*;
    use crate::Rng;
    use alloc::string::String;
    use alloc::vec::Vec;

    fn queue(frames: &[(&'static str, TrafficClass)]) -> WriteQueue {
        let mut queue = WriteQueue::default();
        for (text, class) in frames {
            queue.push(Bytes::from(*text), *class);
        }
        queue
    }

    fn text(queue: &WriteQueue) -> String {
        queue.chunks().flatten().map(|byte| char::from(*byte)).collect()
    }

    #[test]
    fn urgent_frame_waits_only_for_the_frame_that_has_begun() {
        for (written, expected) in [(0, "aa!bbcc"), (2, "!bbcc"), (3, "b!cc")] {
            let mut queue = queue(&[("aa", Ordered), ("bb", Ordered), ("cc", Ordered)]);
            queue.advance(written);
            queue.push("!".into(), Urgent);
            assert_eq!(text(&queue), expected);
        }
    }

    #[test]
    fn busy_classes_get_equal_bytes() {
        let frames = [&[("-", Urgent)][..], &[("mmm", Ordered); 3], &[("b", Bulk); 9]];
        assert_eq!(text(&queue(&frames.concat())), "-mmmbbbmmmbbbmmmbbb");
    }

    #[test]
    fn idle_class_goes_next_but_has_saved_nothing() {
        let mut queue = queue(&[("b", Bulk); 13]);
        queue.advance(10);
        for _ in 0..3 {
            queue.push("i".into(), Interactive);
        }
        assert_eq!(text(&queue), "ibibib");
    }

    #[test]
    fn unicasts_overtake_multicasts_up_to_an_ordered_one() {
        let unicasts = [("1", Unicast), ("2", OrderedUnicast), ("3", Unicast)];
        assert_eq!(text(&queue(&[&[("m", Ordered); 5][..], &unicasts].concat())), "mm1mmm23");
    }

    #[test]
    fn ordered_frame_follows_earlier_unicasts() {
        let frames = [&[("u", Unicast); 4][..], &[("m", Ordered)]];
        assert_eq!(text(&queue(&frames.concat())), "uuuum");
    }

    #[test]
    fn close_follows_every_class() {
        let frames = [&[("b", Bulk); 4][..], &[(".", Last)]];
        assert_eq!(text(&queue(&frames.concat())), "bbbb.");
    }

    #[test]
    fn advance_removes_exactly_the_offered_bytes() {
        let classes = [Urgent, Interactive, Bulk, Unicast, Ordered, OrderedUnicast];
        let mut rng = Rng::new(1);
        let mut queue = WriteQueue::default();
        for number in 0..2_000 {
            let frame: Vec<u8> = alloc::vec![(number % 128) as u8; rng.between(0, 9) as usize];
            queue.push(frame.into(), classes[rng.between(0, 5) as usize]);
            let offered = text(&queue);
            assert_eq!(offered.len(), queue.len());
            let count = queue.len().min(rng.between(0, 9) as usize);
            queue.advance(count);
            assert_eq!(text(&queue), offered[count..]);
        }
    }
}
