//! One member's replica: the committed state, and the log entries around it.
//!
//! An entry is *committed* once a quorum of voters has it, and only then applied to the state.

use alloc::borrow::Cow;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::api::Execute;
use super::message::{decode, encode, encoded_len};
use super::state::{Command, Effect, Entry, Operation, Position, SessionId, State};

/// The bytes of applied entries that are retained for replicas that lag. A replica that lags
/// further gets a snapshot.
const RETAINED_BYTES: usize = 8_000_000;

/// The memory that a retained entry is assumed to need in addition to its encoding, in bytes.
const ENTRY_OVERHEAD: usize = 160;

#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) state: State,
    /// The most recently applied entries, with their sizes.
    applied: VecDeque<(Entry, usize)>,
    applied_bytes: usize,
    /// The entries that are not known to be committed.
    tail: VecDeque<Entry>,
    /// The ballot in which this voter last copied a leader's log; 0 if it has no vote yet.
    pub(super) ballot: u64,
    /// The highest ballot that this voter has promised.
    pub(super) promised: u64,
    /// Whether this voter was refused, so that it must not help to start a generation.
    pub(super) standby: bool,
    /// The effects of applied entries that have not been dispatched yet.
    pub(super) effects: Vec<Effect>,
}

/// A voter's description of its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The quorum in the voter's configuration.
    pub(super) configured: u32,
    pub(super) standby: bool,
    /// See [`Log::ballot`]. If it is 0, the fields below do not count.
    pub(super) ballot: u64,
    pub(super) generation: u64,
    pub(super) applied: Position,
    pub(super) last: u64,
    /// The lowest and the highest quorum in the state and the tail.
    pub(super) quorum: (u32, u32),
    pub(super) previous_quorum: u32,
    /// The log time of the last change of a counter or map.
    pub(super) written: Option<u64>,
}

/// The data that makes one log equal to another.
#[derive(Serialize, Deserialize)]
struct Transfer<'a> {
    base: Base<'a>,
    /// All entries after the base.
    entries: Vec<Cow<'a, Entry>>,
    commit: u64,
}

#[derive(Serialize, Deserialize)]
enum Base<'a> {
    /// The receiver's own state, which must include this position.
    Applied(Position),
    Snapshot(Cow<'a, State>),
}

impl Log {
    /// Returns the index of the last entry.
    pub(super) fn last(&self) -> u64 {
        self.state.index.saturating_add(self.tail.len() as u64)
    }

    /// Returns the latest log time.
    pub(super) fn last_time(&self) -> u64 {
        self.tail.back().map_or(0, |entry| entry.time).max(self.state.time)
    }

    pub(super) fn append(&mut self, entry: Entry) {
        self.tail.push_back(entry);
    }

    /// Returns the commands that are not known to be committed.
    pub(super) fn pending(&self) -> impl Iterator<Item = &Command> {
        self.tail.iter().map(|entry| &entry.command)
    }

    /// Returns the entries after `index`, unless some are no longer retained.
    pub(super) fn after(&self, index: u64) -> Option<impl Iterator<Item = &Entry>> {
        let count = usize::try_from(self.last().checked_sub(index)?).ok()?;
        let from_tail = count.min(self.tail.len());
        let first_applied = self.applied.len().checked_sub(count - from_tail)?;
        let applied = self.applied.range(first_applied..).map(|(entry, _)| entry);
        Some(applied.chain(self.tail.range(self.tail.len() - from_tail..)))
    }

    /// Applies the entries up to `index`.
    pub(super) fn commit(&mut self, index: u64) {
        while self.state.index < index
            && let Some(entry) = self.tail.pop_front()
        {
            self.state.apply(&entry, &mut self.effects);
            let size = encoded_len(&entry).saturating_add(ENTRY_OVERHEAD);
            self.applied_bytes += size;
            self.applied.push_back((entry, size));
        }
        while self.applied_bytes > RETAINED_BYTES
            && let Some((_, size)) = self.applied.pop_front()
        {
            self.applied_bytes -= size;
        }
    }

    /// Returns the lowest and the highest quorum in the state and the tail. They differ while a
    /// change is not known to be committed, and decisions must then satisfy both.
    pub(super) fn quorum(&self) -> (u32, u32) {
        let current = (self.state.quorum, self.state.quorum);
        self.pending().fold(current, |(low, high), command| match command {
            Command::Request { op: Operation::Execute(Execute::SetQuorum(n)), .. } => {
                (low.min(*n), high.max(*n))
            }
            _ => (low, high),
        })
    }

    /// Returns whether this voter may renew the lease of a session: it has not seen it end.
    pub(super) fn may_renew(&self, generation: u64, id: SessionId) -> bool {
        let is_open = match self.state.sessions.get(&id) {
            Some(session) => !session.fenced,
            // This replica lags behind the entry that opened the session.
            None => self.state.time < id,
        };
        let member = self.state.sessions.get(&id).map(|session| session.member);
        let ends = |command: &Command| match command {
            Command::Fence(ended) | Command::Close(ended) => *ended == id,
            Command::Open { member: replaced, .. } => member == Some(*replaced),
            _ => false,
        };
        self.ballot > 0
            && self.state.generation == generation
            && is_open
            && !self.pending().any(ends)
    }

    pub(super) fn summary(&self, configured: u32) -> Summary {
        Summary {
            configured,
            standby: self.standby,
            ballot: self.ballot,
            generation: self.state.generation,
            applied: self.state.position(),
            last: self.last(),
            quorum: self.quorum(),
            previous_quorum: self.state.previous_quorum,
            written: self.state.written.map(|(_, time)| time),
        }
    }

    /// Starts a new generation from everything in this log.
    pub(super) fn restart(&mut self, wall_clock: u64, quorum: u32) {
        self.commit(u64::MAX);
        self.state.restart(wall_clock, quorum);
        self.replaced();
    }

    fn replaced(&mut self) {
        self.applied.clear();
        self.applied_bytes = 0;
        self.effects.clear();
        self.effects.push(Effect::Replaced);
    }

    /// Encodes what a replica whose state is at `position` needs to have this log.
    pub(super) fn transfer_to(&self, position: Position) -> Bytes {
        let (base, entries) = match self.after(position.index) {
            Some(missing) if self.state.contains(position) => {
                (Base::Applied(position), missing.map(Cow::Borrowed).collect())
            }
            _ => (
                Base::Snapshot(Cow::Borrowed(&self.state)),
                self.tail.iter().map(Cow::Borrowed).collect(),
            ),
        };
        encode(&Transfer { base, entries, commit: self.state.index })
    }

    /// Replaces the log by a transferred one. Returns `false`, without any change, if it is invalid.
    pub(super) fn install(&mut self, bytes: &[u8]) -> bool {
        let Some(Transfer { base, entries, commit }) = decode(bytes) else { return false };
        let applied = match base {
            // The voter that provided the log has applied entries since it described its position.
            Base::Applied(position) if self.state.contains(position) => {
                usize::try_from(self.state.index - position.index).unwrap_or(usize::MAX)
            }
            Base::Applied(_) => return false,
            Base::Snapshot(state) => {
                self.state = state.into_owned();
                self.replaced();
                0
            }
        };
        if applied > entries.len() {
            return false;
        }
        self.tail = entries.into_iter().skip(applied).map(Cow::into_owned).collect();
        self.commit(commit);
        true
    }
}
