//! Bundles messages into frames, each of which becomes one packet to one destination.
//!
//! Each destination has one open frame, which is closed when the next message would make it exceed
//! `max_size`, or at the end of the turn. There is no timer: an idle member sends each message
//! immediately, and under load, longer turns produce larger frames.

use crate::Priority;
use crate::stack::spare_lists::SpareLists;
use crate::types::message_run::Order;
use crate::wire::{Address, Flags, Payloads, RunStart};
use crate::{Message, MessageRun, Uuid};

use alloc::vec::{IntoIter, Vec};
use bytes::Bytes;
use core::net::SocketAddr;

/// Maximum number of messages per frame, regardless of `max_size`. Well below the decoder's limit.
const MAX_FRAME_MESSAGES: usize = crate::wire::MAX_MESSAGES / 4;

/// The destination of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// All members.
    Group,
    /// A member and its physical address.
    Member(Uuid, SocketAddr),
    /// A physical address without a known member.
    Physical(SocketAddr),
}

/// A frame that is ready to be sent.
#[derive(Debug)]
pub(super) struct ClosedFrame {
    pub(super) target: Target,
    pub(super) dest: Option<Address>,
    pub(super) content: Content,
    /// Encoded length of the frame in the message list format, in bytes.
    pub(super) size: usize,
}

/// The messages of a frame: either individual messages, or a run. A run is stored as the fields
/// that its messages share, plus their payloads.
#[derive(Debug)]
pub(super) enum Content {
    Messages(Vec<Message>),
    Run(RunStart, Payloads),
}

impl Content {
    pub(super) fn len(&self) -> usize {
        match self {
            Content::Messages(messages) => messages.len(),
            Content::Run(_, payloads) => payloads.len(),
        }
    }

    /// Returns the individually stored messages. The slice is empty if the content is a run.
    pub(super) fn individual(&self) -> &[Message] {
        match self {
            Content::Messages(messages) => messages,
            Content::Run(..) => &[],
        }
    }

    /// Returns whether all messages have this priority.
    pub(super) fn only_has(&self, priority: Priority) -> bool {
        match self {
            Content::Messages(messages) => messages.iter().all(|m| m.priority == priority),
            Content::Run(..) => priority == Priority::Data,
        }
    }

    /// Converts the content into individual messages. A run stores its headers only once, so this
    /// builds the headers for each of its messages.
    pub(super) fn messages(self) -> Vec<Message> {
        let (start, payloads) = match self {
            Content::Messages(messages) => return messages,
            Content::Run(start, payloads) => (start, payloads),
        };
        MessageRun::of_packet(&start, payloads).into_batch().take_all()
    }
}

/// The open frames.
#[derive(Debug)]
pub(super) struct Bundler {
    max_size: usize,
    /// In descending order of the targets, so that frames are closed from the end.
    open: Vec<(Target, OpenFrame)>,
}

/// A frame to which messages can still be added.
#[derive(Debug)]
struct OpenFrame {
    dest: Option<Address>,
    content: Content,
    /// Encoded length of the frame in the message list format, in bytes.
    size: usize,
    /// Whether the frame contains a message that has a payload and is not out-of-band (OOB). At the
    /// end of a turn, such frames are sent after the frames that contain only control traffic.
    has_bulk_data: bool,
}

impl Bundler {
    pub(super) fn new(max_size: usize) -> Self {
        Self { max_size, open: Vec::new() }
    }

    pub(super) fn max_size(&self) -> usize {
        self.max_size
    }

    pub(super) fn set_max_size(&mut self, max_size: usize) {
        self.max_size = max_size;
    }

    /// Adds a message to the open frame of `target`. Returns the previous frame if it had to be
    /// closed. A message larger than `max_size` gets its own frame.
    pub(super) fn add(
        &mut self,
        target: Target,
        message: Message,
        src: &Address,
        cluster: &[u8],
        spare: &mut SpareLists,
    ) -> Option<ClosedFrame> {
        let writer = super::frame_writer(message.dest.as_ref(), src, cluster);
        let len = writer.listed_len(&message);
        let has_bulk_data = !message.has(Flags::OOB) && message.length() > 0;
        let index = self.find(target);
        if let Some((_, open)) = index.ok().map(|i| &mut self.open[i])
            && open.size + len <= self.max_size
            && open.content.len() < MAX_FRAME_MESSAGES
        {
            open.size += len;
            open.has_bulk_data |= has_bulk_data;
            open.push(message);
            return None;
        }
        let size = writer.list_start_len() + len;
        let dest = message.dest.clone();
        // The next frame is likely to hold as many messages as the full one.
        let expected = index.map_or(1, |full| self.open[full].1.content.len());
        let mut messages = spare.take(expected);
        messages.push(message);
        let next = OpenFrame { dest, content: Content::Messages(messages), size, has_bulk_data };
        self.replace(index, target, next)
    }

    /// Returns whether `target` has an open frame that is not a run.
    pub(super) fn has_individual_messages(&self, target: Target) -> bool {
        self.find(target).is_ok_and(|i| !self.open[i].1.content.individual().is_empty())
    }

    /// Returns the index of the open frame of `target`, or else the index that it would have.
    fn find(&self, target: Target) -> Result<usize, usize> {
        self.open.binary_search_by(|(open, _)| target.cmp(open))
    }

    /// Opens `next` at `index`, and closes the previous frame of `target`.
    fn replace(
        &mut self,
        index: Result<usize, usize>,
        target: Target,
        next: OpenFrame,
    ) -> Option<ClosedFrame> {
        match index {
            Ok(i) => Some(core::mem::replace(&mut self.open[i].1, next).close(target)),
            Err(i) => {
                self.open.insert(i, (target, next));
                None
            }
        }
    }

    /// Adds the messages of `run` to the frames addressed to `target`, and starts a new frame
    /// wherever [`Bundler::add`] would. Returns the frames that became full and were closed. Each
    /// message of a run of fragments starts a new frame.
    ///
    /// A reliable layer must already have assigned seqnos to the run. Otherwise nothing
    /// is added.
    pub(super) fn add_run(
        &mut self,
        target: Target,
        run: MessageRun,
        cluster: &Bytes,
    ) -> Vec<ClosedFrame> {
        let (Some((prot, first)), src, dest) = (run.numbers, run.src, run.dest) else {
            return Vec::new();
        };
        let wrapped = run.order == Order::Wrapped;
        let fragment = run.fragment;
        let start =
            RunStart { src, cluster: cluster.clone(), prot, first, wrapped, dest, fragment };
        let (mut closed, mut index) = (Vec::new(), self.find(target));
        let open_frame = |start: RunStart, payloads, len| OpenFrame {
            dest: dest.map(|dest| dest.member.into()),
            size: start.list_start_len() + len,
            content: Content::Run(start, payloads),
            has_bulk_data: true,
        };
        if let (Err(_), [payload]) = (index, &run.payloads[..]) {
            let len = start.listed_len(first, payload);
            self.replace(index, target, open_frame(start, run.payloads, len));
            return closed;
        }
        if let Some(first_fragment) = fragment {
            closed.reserve(run.payloads.len());
            for (offset, payload) in run.payloads.into_iter().enumerate() {
                let start = RunStart {
                    first: first.wrapping_add(offset as i64),
                    fragment: Some(first_fragment.after(offset)),
                    ..start.clone()
                };
                let len = start.listed_len(start.first, &payload);
                closed.extend(self.replace(
                    index,
                    target,
                    open_frame(start, [payload].into(), len),
                ));
                index = Ok(index.unwrap_or_else(|i| i));
            }
            return closed;
        }
        let mut seqno = first;
        let mut rest = run.payloads.into_vec().into_iter();
        while let Some(payload) = rest.next() {
            let len = start.listed_len(seqno, &payload);
            match index.map(|i| &mut self.open[i].1) {
                Ok(open)
                    if open.size + len <= self.max_size
                        && open.content.len() < MAX_FRAME_MESSAGES =>
                {
                    open.size += len;
                    open.has_bulk_data = true;
                    open.push_numbered(&start, seqno, payload);
                }
                full => {
                    let mut payloads =
                        Payloads::with_capacity(full.map_or(4, |full| full.content.len()));
                    payloads.push(payload);
                    let next =
                        open_frame(RunStart { first: seqno, ..start.clone() }, payloads, len);
                    closed.extend(self.replace(index, target, next));
                    index = Ok(index.unwrap_or_else(|i| i));
                }
            }
            seqno = seqno.wrapping_add(1);
            if let Ok(i) = index {
                seqno = self.open[i].1.extend_run(seqno, &mut rest, self.max_size);
            }
        }
        closed
    }

    /// Closes the frame of `target`, if one is open.
    pub(super) fn close(&mut self, target: Target) -> Option<ClosedFrame> {
        Some(self.open.remove(self.find(target).ok()?).1.close(target))
    }

    /// Closes and returns the next open frame at the end of a turn. Frames with only control
    /// traffic come first, so that heartbeats and acknowledgements do not wait behind bulk data.
    ///
    /// `is_backlogged` returns whether congestion control is still holding earlier packets for a
    /// target. A frame for such a target stays open if all its messages have `Priority::Data`: it
    /// could not be sent yet anyway, and later messages can still fill it.
    pub(super) fn close_next(
        &mut self,
        is_backlogged: impl Fn(Target) -> bool,
    ) -> Option<ClosedFrame> {
        let mut next = None;
        for (index, (target, open)) in self.open.iter().enumerate().rev() {
            if is_backlogged(*target) && open.content.only_has(Priority::Data) {
                continue;
            }
            if !open.has_bulk_data {
                next = Some(index);
                break;
            }
            next.get_or_insert(index);
        }
        let (target, open) = self.open.remove(next?);
        Some(open.close(target))
    }

    pub(super) fn check_invariants(
        &self,
        paths: Option<&super::Paths>,
        check: &mut crate::Checker<'_>,
    ) {
        for (target, _) in &self.open {
            let is_backlogged = paths.is_some_and(|paths| paths.is_backlogged(*target));
            check.require(is_backlogged, "a frame stays open only behind a backlog");
        }
    }
}

impl OpenFrame {
    fn push(&mut self, message: Message) {
        self.split_run().push(message);
    }

    /// Appends the multicast with this `seqno` and `payload`, whose other fields are those of
    /// `start`. If it directly continues the run in this frame, only the payload is stored.
    /// Otherwise the frame is converted to individual messages.
    fn push_numbered(&mut self, start: &RunStart, seqno: i64, payload: Bytes) {
        match &mut self.content {
            Content::Run(open_run, payloads)
                if (open_run.prot, open_run.wrapped, open_run.dest)
                    == (start.prot, start.wrapped, start.dest)
                    && open_run.fragment.is_none()
                    && seqno.wrapping_sub(open_run.first) == payloads.len() as i64 =>
            {
                payloads.push(payload);
            }
            _ => {
                let start = RunStart { first: seqno, ..start.clone() };
                let one = Content::Run(start, [payload].into()).messages();
                self.split_run().extend(one);
            }
        }
    }

    /// If the frame holds a run, moves as many payloads from `rest` into it as fit into `max_size`
    /// bytes. They must continue that run, starting at `seqno`. Returns the next seqno.
    fn extend_run(&mut self, mut seqno: i64, rest: &mut IntoIter<Bytes>, max_size: usize) -> i64 {
        let Content::Run(start, payloads) = &mut self.content else { return seqno };
        let mut count = 0;
        for payload in rest.as_slice().iter().take(MAX_FRAME_MESSAGES - payloads.len()) {
            let size = self.size + start.listed_len(seqno, payload);
            if size > max_size {
                break;
            }
            self.size = size;
            seqno = seqno.wrapping_add(1);
            count += 1;
        }
        payloads.extend(rest.take(count));
        seqno
    }

    /// Returns the frame's messages, after splitting a run into individual messages.
    fn split_run(&mut self) -> &mut Vec<Message> {
        if let Content::Run(..) = self.content {
            let run = core::mem::replace(&mut self.content, Content::Messages(Vec::new()));
            self.content = Content::Messages(run.messages());
        }
        match &mut self.content {
            Content::Messages(messages) => messages,
            Content::Run(..) => unreachable!("the run was just split"),
        }
    }

    fn close(self, target: Target) -> ClosedFrame {
        ClosedFrame { target, dest: self.dest, content: self.content, size: self.size }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;
    use crate::wire::header::{Rtt, TpHeader};
    use crate::wire::{
        Body, Encode, Frame, FrameBody, Header, ProtId, Version, {self},
    };
    use alloc::vec;

    fn payload(n: usize) -> Message {
        wire::Message::multicast(Body::bytes(vec![7u8; n])).into()
    }

    fn encoded(closed: &ClosedFrame) -> usize {
        let Content::Messages(messages) = &closed.content else { panic!("no run was added") };
        let messages = messages.iter().map(|m| {
            let header = TpHeader { cluster: Some(Bytes::from_static(b"test")), rtt: Rtt::None };
            m.wire.clone().with_header(ProtId::TP, Header::Tp(header))
        });
        let messages = messages.collect();
        let body = FrameBody::List {
            dest: closed.dest.clone(),
            src: Some(id(1).into()),
            cluster: Some(bytes::Bytes::from_static(b"test")),
            messages,
        };
        let mut n = wire::Counter::default();
        Frame { version: Version::CURRENT, multicast: true, body }.encode(&mut n);
        n.0
    }

    #[test]
    fn frame_is_filled_exactly_to_max_size() {
        let src = Address::from(id(1));
        let mut wide = Bundler::new(usize::MAX);
        let _ = wide.add(Target::Group, payload(100), &src, b"test", &mut SpareLists::default());
        let _ = wide.add(Target::Group, payload(100), &src, b"test", &mut SpareLists::default());
        let two = wide.close(Target::Group).unwrap();
        assert_eq!(two.size, encoded(&two));

        let mut fits = Bundler::new(two.size);
        assert!(
            fits.add(Target::Group, payload(100), &src, b"test", &mut SpareLists::default())
                .is_none()
        );
        assert!(
            fits.add(Target::Group, payload(100), &src, b"test", &mut SpareLists::default())
                .is_none()
        );

        let mut short = Bundler::new(two.size - 1);
        assert!(
            short
                .add(Target::Group, payload(100), &src, b"test", &mut SpareLists::default())
                .is_none()
        );
        let closed = short
            .add(Target::Group, payload(100), &src, b"test", &mut SpareLists::default())
            .unwrap();
        assert_eq!(closed.content.len(), 1);
    }

    /// Adds `payloads` in runs of `run_len`, and returns each frame's first seqno, payloads and size.
    fn bundle_runs(
        payloads: &[Bytes],
        run_len: usize,
        max_size: usize,
    ) -> Vec<(i64, Payloads, usize)> {
        let mut bundler = Bundler::new(max_size);
        let mut frames = Vec::new();
        // The encoded seqno gets longer at 256.
        let mut seqno = 250;
        for chunk in payloads.chunks(run_len) {
            let mut run = MessageRun::sent(id(1), chunk.iter().cloned().collect());
            run.numbers = Some((ProtId::NAKACK2, seqno));
            frames.extend(bundler.add_run(Target::Group, run, &Bytes::from_static(b"test")));
            seqno += chunk.len() as i64;
        }
        frames.extend(bundler.close(Target::Group));
        let describe = |frame: ClosedFrame| match frame.content {
            Content::Run(start, payloads) => (start.first, payloads, frame.size),
            Content::Messages(_) => panic!("the run was split"),
        };
        frames.into_iter().map(describe).collect()
    }

    #[test]
    fn frames_do_not_depend_on_the_length_of_the_runs() {
        let payloads: Vec<Bytes> = (0..20).map(|n| vec![n; usize::from(n) * 7].into()).collect();
        for max_size in 100..600 {
            let expected = bundle_runs(&payloads, 1, max_size);
            for run_len in [3, 20] {
                assert_eq!(bundle_runs(&payloads, run_len, max_size), expected, "{max_size} bytes");
            }
        }
    }

    #[test]
    fn long_run_is_cut_at_the_message_limit() {
        let payloads = vec![Bytes::new(); MAX_FRAME_MESSAGES + 2];
        let frames = bundle_runs(&payloads, payloads.len(), usize::MAX);
        let lengths: Vec<usize> = frames.iter().map(|(_, payloads, _)| payloads.len()).collect();
        assert_eq!(lengths, [MAX_FRAME_MESSAGES, 2]);
    }

    #[test]
    fn control_frames_are_sent_before_bulk_frames() {
        let src = Address::from(id(1));
        let at: SocketAddr = ([127, 0, 0, 1], 9).into();
        let mut b = Bundler::new(64_000);
        let _ = b.add(Target::Group, payload(10), &src, b"test", &mut SpareLists::default());
        let ack = wire::Message::unicast(id(2), Body::Empty);
        let _ =
            b.add(Target::Member(id(2), at), ack.into(), &src, b"test", &mut SpareLists::default());
        let targets: Vec<Target> =
            core::iter::from_fn(|| b.close_next(|_| false)).map(|c| c.target).collect();
        assert_eq!(targets, [Target::Member(id(2), at), Target::Group]);
    }
}
