//! The unwritten frames of one TCP connection, and the order in which they leave.

use super::TrafficClass;
use crate::types::fair_share::FairShare;
use crate::wire::Encode;
use crate::wire::tcp::SliceHeader;
use alloc::collections::VecDeque;
use bytes::{Buf, Bytes, BytesMut};

// The indices of the queues. Those below `URGENT` have equal shares of the connection, and are the
// lanes of their slices.
const INTERACTIVE: usize = 0;
const BULK: usize = 1;
const UNICAST: usize = 2;
const ORDERED: usize = 3;
const URGENT: usize = 4;
const LAST: usize = 5;
const QUEUES: usize = 6;

/// The size of a frame's length prefix and of a slice's header, in bytes.
const PREFIX: usize = 4;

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
/// A frame that finds the queue empty is not overtaken, unless the driver [slices](Self::slice_next) it.
#[derive(Debug, Default)]
pub struct WriteQueue {
    /// The rest of the frame that is being written.
    current: Bytes,
    /// The class of `current`, if it has found the queue empty and none of it is written.
    untouched: Option<TrafficClass>,
    queues: [VecDeque<Entry>; QUEUES],
    shares: FairShare<URGENT>,
    next_position: u64,
    len: usize,
    /// The bytes that slicing has added, and [`WriteQueue::advance`] has not deducted yet.
    overhead: usize,
}

#[derive(Debug)]
struct Entry {
    bytes: Bytes,
    class: TrafficClass,
    /// The position in the order of all pushes.
    position: u64,
    is_slice: bool,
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
            self.untouched = (!bytes.is_empty()).then_some(class);
            self.current = bytes;
            self.shares = FairShare::default();
            self.next_position = 1;
        } else if !bytes.is_empty() {
            let position = self.next_position;
            self.next_position += 1;
            let entry = Entry { bytes, class, position, is_slice: false };
            self.queues[queue_of(class)].push_back(entry);
        }
    }

    /// Returns whether the first [chunk](Self::chunks) is an urgent frame, or the rest of a frame
    /// that has begun. Holding it back would then delay urgent frames.
    #[must_use]
    pub fn is_next_urgent(&self) -> bool {
        let has_begun = !self.current.is_empty() && self.untouched.is_none();
        has_begun || self.untouched == Some(TrafficClass::Urgent) || !self.queues[URGENT].is_empty()
    }

    /// Cuts the next frame into [slices](SliceHeader) of `size` bytes, which other classes can
    /// overtake. Does nothing if it is not larger, is urgent, or has begun.
    ///
    /// The connection's peer must [read slices](super::RawOp::Write::may_slice).
    pub fn slice_next(&mut self, size: core::num::NonZeroU16) {
        if let Some(class) = self.untouched.take() {
            let bytes = core::mem::take(&mut self.current);
            let entry = Entry { bytes, class, position: 0, is_slice: false };
            self.queues[queue_of(class)].push_front(entry);
        }
        let size = usize::from(size.get());
        let mut shares = self.shares;
        let Some(lane) = select(&self.queues, &[0; QUEUES], &mut shares) else { return };
        if lane >= URGENT || !self.current.is_empty() {
            return;
        }
        let queue = &mut self.queues[lane];
        if queue[0].is_slice || queue[0].bytes.len() <= PREFIX + size {
            return;
        }
        let Some(frame) = queue.pop_front() else { return };
        let parts = frame.bytes[PREFIX..].chunks(size);
        let count = parts.len();
        let overhead = (count - 1) * PREFIX;
        let mut buffer = BytesMut::with_capacity(frame.bytes.len() + overhead);
        for (index, part) in parts.enumerate().rev() {
            let is_last = index == count - 1;
            SliceHeader { lane: lane as u8, is_last, length: part.len() as u16 }
                .encode(&mut buffer);
            buffer.extend_from_slice(part);
            queue.push_front(Entry { bytes: buffer.split().freeze(), is_slice: true, ..frame });
        }
        self.len += overhead;
        self.overhead += overhead;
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

    /// Removes the first `count` bytes of the [chunks](Self::chunks). Returns the number to report
    /// as [written](super::RawEvent::Written), which excludes the headers of slices.
    ///
    /// # Panics
    ///
    /// Panics if fewer bytes are queued.
    pub fn advance(&mut self, mut count: usize) -> usize {
        if count == 0 {
            return 0;
        }
        let overhead = self.overhead.min(count);
        let written = count - overhead;
        self.overhead -= overhead;
        self.len -= count;
        self.untouched = None;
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
        written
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
    use crate::wire::tcp::{StreamDecoder, StreamItem};
    use alloc::string::String;
    use alloc::vec::Vec;
    use core::num::NonZeroU16;

    const SLICE: NonZeroU16 = NonZeroU16::new(2).unwrap();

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
    fn urgent_frame_waits_only_for_the_slice_that_has_begun() {
        let mut queue = queue(&[("\0\0\0\x05abcde", Ordered)]);
        queue.slice_next(SLICE);
        assert!(!queue.is_next_urgent());
        queue.advance(1);
        queue.push("!".into(), Urgent);
        assert_eq!(text(&queue), "\0\0\x02ab!\u{83}\0\0\x02cd\u{83}\x01\0\x01e");
    }

    #[test]
    fn sliced_frames_arrive_whole_and_in_the_order_of_their_classes() {
        let classes = [Urgent, Interactive, Bulk, Unicast, Ordered, OrderedUnicast];
        let mut rng = Rng::new(1);
        let mut queue = WriteQueue::default();
        let mut decoder = StreamDecoder::connector(100);
        let mut missing: Vec<(Vec<u8>, TrafficClass)> = Vec::new();
        let mut unreported = 0;
        for number in 0..10_000u16 {
            if number < 5_000 && rng.between(0, 1) == 0 {
                let content = number.to_be_bytes().repeat(rng.between(1, 5) as usize);
                let class = classes[rng.between(0, 5) as usize];
                queue.push([&[0, 0, 0, content.len() as u8], &content[..]].concat().into(), class);
                unreported += PREFIX + content.len();
                missing.push((content, class));
            }
            if rng.between(0, 1) == 0 {
                queue.slice_next(SLICE);
            }
            let count = queue.len().min(rng.between(0, 14) as usize);
            decoder.push(queue.chunks().flatten().copied().take(count).collect());
            unreported -= queue.advance(count);
            while let Some(StreamItem::Frame(frame)) = decoder.next_item().unwrap() {
                let index = missing.iter().position(|(content, _)| *content == frame).unwrap();
                let (_, class) = missing.remove(index);
                for (_, overtaken) in &missing[..index] {
                    assert_ne!(queue_of(class), queue_of(*overtaken));
                    assert_ne!((class, queue_of(*overtaken)), (Ordered, UNICAST));
                    assert_ne!((class, *overtaken), (OrderedUnicast, Ordered));
                }
            }
        }
        assert_eq!((missing.len(), unreported), (0, 0));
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
