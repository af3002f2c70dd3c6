//! The role of a replica that copies the leader's log: a voter, or a non-voter that watches a map or
//! an election.
//!
//! A voter that has promised a ballot accepts entries from that epoch only, even after the view has
//! changed.

use super::Io;
use super::api::StoreNotice;
use super::message::{EpochId, ToLeader, ToReplica};
use super::transfer::{Download, Received, Upload};
use crate::Uuid;

/// This replica's part in one epoch.
#[derive(Debug)]
pub(super) struct Follower {
    leader: Uuid,
    pub(super) epoch: EpochId,
    /// The epoch's ballot; 0 at a non-voter.
    ballot: u64,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The log is unchanged since it was described to the leader.
    Waiting(Download),
    /// The leader is copying this voter's log.
    Providing(Upload),
    /// The log is a prefix of the leader's.
    Synchronized,
    /// The leader does not replicate to this member.
    Idle,
}

impl Follower {
    /// Handles the leader's `Prepare`. Returns the new role if this voter promises a new epoch.
    pub(super) fn prepare(
        current: Option<&Self>,
        (leader, epoch, ballot): (Uuid, EpochId, u64),
        io: &mut Io<'_, '_>,
    ) -> Option<Self> {
        let is_repeated = current.is_some_and(|f| f.epoch == epoch && f.ballot == ballot);
        if !is_repeated && ballot <= io.log.promised {
            io.send(leader, ToLeader::Outvoted(epoch, io.log.promised));
            return None;
        }
        io.log.promised = io.log.promised.max(ballot);
        io.send(leader, ToLeader::Promise(epoch, io.log.summary(io.config.configured_quorum())));
        let phase = Phase::Waiting(Download::default());
        (!is_repeated).then_some(Self { leader, epoch, ballot, phase })
    }

    /// Asks the leader for its log, without a vote.
    pub(super) fn observe(leader: Uuid, epoch: EpochId, io: &mut Io<'_, '_>) -> Self {
        io.send(leader, ToLeader::Follow(epoch, io.log.state.position()));
        Self { leader, epoch, ballot: 0, phase: Phase::Waiting(Download::default()) }
    }

    pub(super) fn is_synchronized(&self) -> bool {
        matches!(self.phase, Phase::Synchronized)
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// Handles a message of the epoch that this replica follows.
    pub(super) fn receive(&mut self, message: ToReplica, io: &mut Io<'_, '_>) {
        let Self { leader, epoch, .. } = *self;
        if matches!(&message, ToReplica::Chunk(_, chunk) if chunk.offset == 0) && !self.is_idle() {
            self.phase = Phase::Waiting(Download::default());
        }
        let reply = match (message, &mut self.phase) {
            (ToReplica::Refused(_, why), _) => {
                (io.log.ballot, self.ballot, self.phase) = (0, 0, Phase::Idle);
                if !core::mem::replace(&mut io.log.standby, true) {
                    io.notify(StoreNotice::Refused(why));
                }
                return;
            }
            (ToReplica::Fetch { from, commit, .. }, Phase::Waiting(_)) => {
                io.log.commit(commit);
                self.phase = Phase::Providing(Upload::new(io.log.transfer_to(from)));
                return self.provide(io);
            }
            (ToReplica::Fetch { .. }, Phase::Providing(upload)) => {
                ToLeader::Chunk(epoch, upload.probe())
            }
            (ToReplica::Received(_, bytes), Phase::Providing(upload)) => {
                upload.acknowledge(bytes);
                return self.provide(io);
            }
            // The rest of an earlier stream, sent before this replica asked for the log again.
            // Probes are exempt: they have no bytes, or no entries and no commit index.
            (ToReplica::Append { commit: 1.., .. }, Phase::Waiting(_) | Phase::Idle) => return,
            (ToReplica::Chunk(_, chunk), Phase::Waiting(download))
                if download.is_empty() && chunk.offset > 0 && !chunk.bytes.is_empty() =>
            {
                return;
            }
            (ToReplica::Chunk(_, chunk), Phase::Waiting(download)) => match download.add(&chunk) {
                Received::Part(bytes) => ToLeader::Received(epoch, bytes),
                Received::All(bytes) if io.log.install(&bytes) => {
                    io.log.ballot = self.ballot;
                    io.log.standby &= self.ballot == 0;
                    self.phase = Phase::Synchronized;
                    ToLeader::Appended(epoch, io.log.last())
                }
                Received::All(_) | Received::Gap => self.out_of_sync(),
            },
            // A probe that was sent before the last chunk was acknowledged.
            (ToReplica::Chunk(..), Phase::Synchronized) => ToLeader::Appended(epoch, io.log.last()),
            (ToReplica::Append { first, entries, commit, .. }, Phase::Synchronized)
                if first == io.log.last().saturating_add(1) =>
            {
                let is_commit_only = entries.is_empty() && commit > io.log.state.index;
                entries.into_iter().for_each(|entry| io.log.append(entry));
                io.log.commit(commit);
                if is_commit_only {
                    return;
                }
                ToLeader::Appended(epoch, io.log.last())
            }
            (ToReplica::Chunk(..) | ToReplica::Append { .. }, _) => self.out_of_sync(),
            (ToReplica::Prepare(..) | ToReplica::Fetch { .. } | ToReplica::Received(..), _) => {
                return;
            }
        };
        io.send(leader, reply);
    }

    fn out_of_sync(&mut self) -> ToLeader {
        self.phase = Phase::Idle;
        ToLeader::OutOfSync(self.epoch)
    }

    fn provide(&mut self, io: &mut Io<'_, '_>) {
        while let Phase::Providing(upload) = &mut self.phase
            && let Some(chunk) = upload.next_chunk()
        {
            io.send(self.leader, ToLeader::Chunk(self.epoch, chunk));
        }
    }
}
