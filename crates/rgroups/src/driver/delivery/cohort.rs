//! Groups the cursors of a queue by what it keeps for them, so that a new message visits none.

use rgroups_core::types::small_map::SmallMap;

/// What a queue keeps for a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    /// All unread messages, with their credit.
    WithCredit,
    /// Like `WithCredit`, but always with [shares](super::share::Share), so that the reader can be cut
    /// off.
    Revocable,
    /// All unread messages. Only those beyond [`exempt`](super::InboxLimits::exempt) bytes keep their
    /// credit.
    Buffered,
    /// This many of the newest messages, up to [`exempt`](super::InboxLimits::exempt) bytes, without
    /// their credit. Older ones fail.
    Newest(u64),
}

/// The positions of a queue's newest messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tail {
    /// The first position that the limit in bytes lets [`Retention::Newest`] keep.
    pub(super) start: u64,
    /// The position of the next message.
    pub(super) end: u64,
}

impl Retention {
    /// Returns the first position that is kept for a cursor at `position`.
    #[inline]
    pub(super) fn first_kept(self, position: u64, tail: Tail) -> u64 {
        match self {
            Self::WithCredit | Self::Revocable | Self::Buffered => position,
            Self::Newest(count) => position.max(tail.start).max(tail.end.saturating_sub(count)),
        }
    }
}

/// A *cohort*: the cursors of one queue that have the same retention. Only the slowest one matters to
/// the queue.
#[derive(Debug)]
pub(super) struct Cohort {
    pub(super) retention: Retention,
    /// The number of cursors at each position.
    positions: SmallMap<u64, usize>,
    /// For [`Retention::Buffered`], the position at which the buffer became full.
    pub(super) full_at: Option<u64>,
}

impl Cohort {
    pub(super) fn new(retention: Retention) -> Self {
        Self { retention, positions: SmallMap::default(), full_at: None }
    }

    #[inline]
    pub(super) fn add(&mut self, position: u64) {
        match self.positions.get_mut(&position) {
            Some(count) => *count += 1,
            None => self.positions.insert(position, 1),
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, position: u64) {
        let Some(count) = self.positions.get_mut(&position) else { return };
        *count -= 1;
        if *count == 0 {
            self.positions.remove(&position);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Returns the first position that is kept for this cohort.
    #[inline]
    pub(super) fn first_kept(&self, tail: Tail) -> u64 {
        let slowest = self.positions.keys().next().copied().unwrap_or(tail.end);
        self.retention.first_kept(slowest, tail)
    }

    /// Returns the position from which messages keep their credit for this cohort, if they do.
    #[inline]
    pub(super) fn first_with_credit(&self, tail: Tail) -> Option<u64> {
        match self.retention {
            Retention::WithCredit | Retention::Revocable => Some(self.first_kept(tail)),
            Retention::Buffered => self.full_at,
            Retention::Newest(_) => None,
        }
    }
}
