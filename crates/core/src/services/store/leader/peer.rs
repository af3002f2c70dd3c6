//! The leader's replication to one replica: first a transfer that makes their logs equal, then each
//! new entry.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::Uuid;
use crate::services::store::Io;
use crate::services::store::log::Log;
use crate::services::store::message::{EpochId, ToReplica, encoded_len};
use crate::services::store::state::Position;
use crate::services::store::transfer::{CHUNK_BYTES, Upload, WINDOW_BYTES};

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) votes: bool,
    /// The transfer, until it is acknowledged.
    upload: Option<Upload>,
    /// The index of the last entry that was sent.
    sent: u64,
    /// The commit index that was last sent.
    sent_commit: u64,
    /// The index up to which the replica has confirmed this epoch's log.
    pub(super) acknowledged: u64,
    /// The last index and the size in bytes of each unacknowledged batch.
    in_flight: VecDeque<(u64, usize)>,
    /// Whether the replica has responded since the last [`Peer::probe`].
    responded: bool,
}

impl Peer {
    /// Starts the replication to a replica whose state is at `position`.
    pub(super) fn new(votes: bool, position: Position, log: &Log) -> Self {
        Self {
            votes,
            upload: Some(Upload::new(log.transfer_to(position))),
            sent: log.last(),
            sent_commit: log.state.index,
            acknowledged: 0,
            in_flight: VecDeque::new(),
            responded: true,
        }
    }

    pub(super) fn received(&mut self, bytes: u64) {
        self.responded = true;
        if let Some(upload) = &mut self.upload {
            upload.acknowledge(bytes);
        }
    }

    pub(super) fn appended(&mut self, index: u64) {
        self.responded = true;
        self.acknowledged = index.clamp(self.acknowledged, self.sent);
        self.upload.take_if(|_| index >= self.sent);
        self.in_flight.retain(|(last, _)| *last > index);
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.upload.is_some() || self.acknowledged < self.sent
    }

    /// Sends as much as the window allows.
    pub(super) fn send(&mut self, to: Uuid, epoch: EpochId, io: &mut Io<'_, '_>) {
        while self.upload.is_none() {
            if self.in_flight.iter().map(|(_, bytes)| bytes).sum::<usize>() >= WINDOW_BYTES {
                return;
            }
            let Some(missing) = io.log.after(self.sent) else {
                // Start a snapshot only when nothing is in flight, so that no earlier
                // acknowledgement is mistaken for that of the snapshot.
                if self.is_waiting() {
                    return;
                }
                let snapshot = Self::new(self.votes, Position::default(), io.log);
                *self = Self { acknowledged: self.acknowledged, ..snapshot };
                break;
            };
            let mut bytes = 0;
            let fits = |entry: &&_| {
                let has_space = bytes < CHUNK_BYTES;
                bytes += if has_space { encoded_len(entry) } else { 0 };
                has_space
            };
            let entries: Vec<_> = missing.take_while(fits).cloned().collect();
            let (first, commit) = (self.sent.saturating_add(1), io.log.state.index);
            if entries.is_empty() && commit <= self.sent_commit {
                return;
            }
            if !entries.is_empty() {
                self.sent = self.sent.saturating_add(entries.len() as u64);
                self.in_flight.push_back((self.sent, bytes));
            }
            self.sent_commit = commit;
            io.send(to, ToReplica::Append { epoch, first, entries, commit });
        }
        while let Some(chunk) = self.upload.as_mut().and_then(Upload::next_chunk) {
            io.send(to, ToReplica::Chunk(epoch, chunk));
        }
    }

    /// Asks a silent replica to acknowledge, or to report that it has missed a message. Unicasts are
    /// reliable, but their connections are reset when a member is excluded.
    pub(super) fn probe(&mut self, to: Uuid, epoch: EpochId, io: &mut Io<'_, '_>) {
        if core::mem::take(&mut self.responded) || !self.is_waiting() {
            return;
        }
        let (first, commit) = (self.sent.saturating_add(1), 0);
        let probe = match &mut self.upload {
            Some(upload) => ToReplica::Chunk(epoch, upload.probe()),
            None => ToReplica::Append { epoch, first, entries: Vec::new(), commit },
        };
        io.send(to, probe);
    }
}
