//! The coordinator's tally of one round: the lowest delivered and the highest received sequence
//! number of each sender. This is the only digest that STABLE retains between messages.

use crate::stack::query::HeldBack;
use crate::wire::SeqnoPair;
use crate::{ReferenceDigest, Uuid, View};
use alloc::vec::Vec;

/// The votes (reported digests) of one round. `votes` and `tallies` are indexed by rank in the
/// view.
#[derive(Debug)]
pub(super) struct Round {
    /// The number of the stability vector against which each member encoded its vote (0: none), or
    /// `None` if the member has not voted.
    votes: Vec<Option<u64>>,
    /// Number of members that have voted.
    voted: usize,
    tallies: Vec<SenderTally>,
}

/// The tally for one sender.
#[derive(Clone, Copy, Debug, Default)]
struct SenderTally {
    /// The lowest delivered and the highest received sequence number reported so far.
    pair: SeqnoPair,
    /// The rank of a member that reported the lowest delivered sequence number.
    slowest_rank: usize,
}

impl Round {
    /// Creates an empty round for a view of size `members`.
    pub(super) fn new(members: usize) -> Self {
        let tallies = (0..members).map(|_| SenderTally::default()).collect();
        Self { votes: (0..members).map(|_| None).collect(), voted: 0, tallies }
    }

    /// Adds the vote of the member at rank `by`, based on vector `base`. Returns `false` if that
    /// member has already voted.
    pub(super) fn vote(&mut self, by: usize, base: u64, digest: &ReferenceDigest) -> bool {
        if self.has_voted(by) {
            return false;
        }
        self.votes[by] = Some(base);
        for (tally, pair) in self.tallies.iter_mut().zip(digest.pairs()) {
            if self.voted == 0 {
                *tally = SenderTally { pair: *pair, slowest_rank: by };
                continue;
            }
            if pair.delivered < tally.pair.delivered {
                tally.pair.delivered = pair.delivered;
                tally.slowest_rank = by;
            }
            tally.pair.received = tally.pair.received.max(pair.received);
        }
        self.voted += 1;
        true
    }

    pub(super) fn has_voted(&self, member: usize) -> bool {
        self.votes.get(member).is_some_and(Option::is_some)
    }

    pub(super) fn voted(&self) -> usize {
        self.voted
    }

    pub(super) fn is_complete(&self) -> bool {
        self.voted == self.votes.len()
    }

    /// Returns the base vector of the vote of the member at this rank, or 0 if there is none.
    pub(super) fn base_of(&self, member: usize) -> u64 {
        self.votes.get(member).copied().flatten().unwrap_or(0)
    }

    /// Returns the stability vector. It is meaningful only once all members have voted.
    pub(super) fn result(&self, view: &View) -> Option<ReferenceDigest> {
        ReferenceDigest::from_pairs(view, self.tallies.iter().map(|m| m.pair).collect())
    }

    /// Returns the senders with unstable messages, each with the member that has delivered the
    /// fewest of them.
    pub(super) fn held_back(&self, members: &[Uuid]) -> Vec<HeldBack> {
        let held = |(sender, m): (&Uuid, &SenderTally)| {
            (m.pair.delivered < m.pair.received).then(|| HeldBack {
                sender: *sender,
                oldest: m.pair.delivered.wrapping_add(1),
                by: members[m.slowest_rank],
            })
        };
        members.iter().zip(&self.tallies).filter_map(held).collect()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(self.voted, self.votes.iter().flatten().count(), "votes");
        check.require(!self.is_complete(), "a complete round is replaced");
        if let Some(view) = &check.group().view {
            check.total(self.votes.len(), view.members.len(), "voters");
        }
    }
}
