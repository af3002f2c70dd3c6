//! The unsent frames of one session, and the order in which they leave.
//!
//! Each route has a queue, and so have the changes of this member's interest. The queues take turns by
//! bytes, as in deficit round robin (Shreedhar and Varghese, SIGCOMM 1995). A large message is cut only
//! when it is sent, so that other routes pass between its slices.

use crate::wire::session::{FrameKind, HASH_LEN, RouteHash};
use alloc::collections::{BTreeMap, VecDeque};
use bytes::Bytes;

/// What an entry of a queue consists of.
#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    /// Hashes. The peer knows this version of the interest once it has received them.
    Snapshot {
        version: u64,
    },
    Subscribe {
        version: u64,
    },
    Unsubscribe,
    Chunk(RouteHash),
    /// One message, which is sent in slices.
    Large(RouteHash),
}

impl Content {
    /// Returns the route, if the content is messages.
    fn route(self) -> Option<RouteHash> {
        match self {
            Self::Chunk(route) | Self::Large(route) => Some(route),
            Self::Snapshot { .. } | Self::Subscribe { .. } | Self::Unsubscribe => None,
        }
    }
}

/// A frame that is to be sent now.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: FrameKind,
    pub(super) payload: Bytes,
    /// The version of the interest that this frame completes, or 0.
    pub(super) version: u64,
}

#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// The queues that are not empty, by route. `None` is that of the interest.
    queues: BTreeMap<Option<RouteHash>, VecDeque<(Content, Bytes)>>,
    /// The keys of `queues`. The first one has its turn.
    turns: VecDeque<Option<RouteHash>>,
    /// The bytes that it has sent in this turn.
    sent_in_turn: usize,
    message_bytes: u64,
}

impl Scheduler {
    pub(super) fn push(&mut self, content: Content, payload: Bytes) {
        let key = content.route();
        if key.is_some() {
            self.message_bytes += payload.len() as u64;
        }
        let queue = self.queues.entry(key).or_default();
        if queue.is_empty() {
            self.turns.push_back(key);
        }
        queue.push_back((content, payload));
    }

    /// Returns the next frame. Apart from a chunk, its payload has at most `frame_len` bytes.
    pub(super) fn pop(&mut self, frame_len: usize) -> Option<Frame> {
        let key = *self.turns.front()?;
        let queue = self.queues.get_mut(&key)?;
        let (content, rest) = queue.front_mut()?;
        let limit = match content {
            Content::Chunk(_) => usize::MAX,
            _ => frame_len - frame_len % HASH_LEN,
        };
        let payload = rest.split_to(rest.len().min(limit));
        let is_last = rest.is_empty();
        let (kind, version) = match *content {
            Content::Snapshot { version } => (FrameKind::Snapshot { is_last }, version),
            Content::Subscribe { version } => (FrameKind::Subscribe, version),
            Content::Unsubscribe => (FrameKind::Unsubscribe, 0),
            Content::Chunk(route) => (FrameKind::Chunk { route }, 0),
            Content::Large(route) => (FrameKind::Slice { route, is_last }, 0),
        };
        if is_last {
            queue.pop_front();
        }
        if key.is_some() {
            self.message_bytes -= payload.len() as u64;
        }
        self.sent_in_turn += payload.len();
        if queue.is_empty() {
            self.queues.remove(&key);
            self.turns.pop_front();
            self.sent_in_turn = 0;
        } else if self.sent_in_turn > frame_len / 2 {
            self.turns.rotate_left(1);
            self.sent_in_turn = 0;
        }
        Some(Frame { kind, payload, version: if is_last { version } else { 0 } })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Returns the unsent bytes of messages.
    pub(super) fn message_bytes(&self) -> u64 {
        self.message_bytes
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(self.turns.len(), self.queues.len(), "queues that take turns");
        let messages = self.queues.range(Some(0)..).flat_map(|(_, queue)| queue);
        let bytes = messages.map(|(_, payload)| payload.len() as u64).sum();
        check.total(self.message_bytes, bytes, "unsent bytes");
        if check.is_at_rest() {
            check.empty(self.queues.len(), "queues of unsent frames");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use alloc::vec::Vec;

    #[test]
    fn routes_take_turns_by_bytes() {
        let mut scheduler = Scheduler::default();
        scheduler.push(Content::Large(1), vec![0; 2_500].into());
        for _ in 0..6 {
            scheduler.push(Content::Chunk(2), vec![0; 200].into());
        }
        scheduler.push(Content::Subscribe { version: 9 }, vec![0; 1_008].into());
        let frames: Vec<_> = core::iter::from_fn(|| scheduler.pop(1_000))
            .map(|frame| (frame.kind, frame.payload.len(), frame.version))
            .collect();
        let slice = |len, is_last| (FrameKind::Slice { route: 1, is_last }, len, 0);
        let chunk = (FrameKind::Chunk { route: 2 }, 200, 0);
        let first_round =
            [slice(1_000, false), chunk, chunk, chunk, (FrameKind::Subscribe, 1_000, 0)];
        let second_round = [slice(1_000, false), chunk, chunk, chunk, (FrameKind::Subscribe, 8, 9)];
        assert_eq!(frames, [&first_round[..], &second_round, &[slice(500, true)]].concat());
        assert_eq!(scheduler.message_bytes(), 0);
    }
}
