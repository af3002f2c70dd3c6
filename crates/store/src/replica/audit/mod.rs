//! Finds damage in the memory of a running replica.
//!
//! An [`Entry`] is verified whenever it is read from the log. To verify the states, the leader proposes
//! a *hash request*. Each replica hashes its state as of that entry, announces the hash, and compares
//! it with those of the voters. The leader's hash counts no more than any other.

#[cfg(test)]
mod tests;
mod verdict;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use self::verdict::{Verdict, quorum};
use super::types::{Entry, NodeId};
use crate::context::Context;
use crate::corruption::Corruption;
use crate::message::{AuditInfo, Seat};
use crate::state::{State, StateHash};
use crate::{Notice, Time, lock, runtime};

/// The time from the start of an epoch to its first hash request.
const FIRST_REQUEST_AFTER: Duration = Duration::from_secs(5);
/// The minimum interval of the periodic hash requests.
const INTERVAL: Duration = Duration::from_secs(60);
/// The mean rate of hashing, at most. It lengthens the interval for a large state.
const BYTES_PER_SECOND: u64 = 3_000_000;
/// The number of hashes that a replica announces, because the voters finish at different times.
const ANNOUNCED_HASHES: usize = 2;
/// How long a replica waits for the missing hashes before it reports a dispute, or completes the
/// transfer of a snapshot that no voter contradicts.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The verification of one Raft node. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Audit(Arc<Mutex<Progress>>);

#[derive(Debug, Default)]
struct Progress {
    /// The index of the last hash request in the log. A replica that catches up skips the others.
    last_request: u64,
    /// When this replica last proposed a hash request.
    requested_at: Time,
    /// Whether the transfer of a snapshot waits for a hash request.
    is_urgent: bool,
    /// The next state to hash, with its log index.
    queued: Option<(u64, State)>,
    is_hashing: bool,
    disputed_since: Option<Time>,
    info: AuditInfo,
    damaged_entry: Option<Corruption>,
}

/// Returns the verdict on `own`, from the hashes that the reachable `voters` announce.
fn judge(cx: &Context, own: &StateHash, voters: &[Seat]) -> Verdict {
    let network = cx.network();
    let mut hashes = Vec::new();
    for seat in voters {
        let Some(live) = network.peers.reachable(seat.id, cx.now()) else { continue };
        let Some(copy) = live.info.copy() else { continue };
        let announced = copy.audit.hashes.iter().find(|hash| hash.is_comparable(own));
        let hash = if live.member == cx.local { Some(own) } else { announced };
        hashes.extend(hash.map(|hash| (live.info.node.name.as_str(), hash.value)));
    }
    Verdict::new(own.value, &hashes, voters.len())
}

/// Returns whether the reachable voters can confirm a hash without `recipient`.
fn has_witnesses(cx: &Context, recipient: NodeId) -> bool {
    let peers = &cx.network().peers;
    let Some(own) = peers.own().replica.as_ref().and_then(|own| own.copy()) else { return false };
    let others = own.voters.iter().filter(|seat| seat.id != recipient);
    let witnesses = others
        .filter_map(|seat| peers.reachable(seat.id, cx.now()))
        .filter(|live| !live.info.has_stalled());
    witnesses.count() >= quorum(own.voters.len())
}

impl Audit {
    /// Returns `entries` if all are intact. Otherwise the next [`Audit::check_log`] fails too.
    pub(super) fn verify(&self, entries: Vec<Entry>) -> io::Result<Vec<Entry>> {
        let Some(entry) = entries.iter().find(|entry| !entry.is_intact()) else {
            return Ok(entries);
        };
        let corruption = Corruption(format!("{entry} was damaged in memory"));
        lock(&self.0).damaged_entry = Some(corruption.clone());
        Err(corruption.into())
    }

    /// Fails if a damaged entry was read.
    pub(super) fn check_log(&self) -> io::Result<()> {
        match lock(&self.0).damaged_entry.clone() {
            Some(corruption) => Err(corruption.into()),
            None => Ok(()),
        }
    }

    pub(super) fn note_appended(&self, entries: &[Entry]) {
        if let Some(request) = entries.iter().rfind(|entry| entry.is_hash_request()) {
            lock(&self.0).last_request = request.log_id.index;
        }
    }

    /// Starts to hash `state`, which has just applied the hash request at `index`.
    pub(super) fn hash(&self, index: u64, state: &State) {
        let mut progress = lock(&self.0);
        if index < progress.last_request {
            return;
        }
        progress.queued = Some((index, state.clone()));
        if !std::mem::replace(&mut progress.is_hashing, true) {
            runtime::spawn(self.clone().hash_queued());
        }
    }

    async fn hash_queued(self) {
        loop {
            let Some((index, state)) = lock(&self.0).queued.take() else { break };
            let hash = StateHash::compute(index, state).await;
            let hashes = &mut lock(&self.0).info.hashes;
            hashes.insert(0, hash);
            hashes.truncate(ANNOUNCED_HASHES);
        }
        lock(&self.0).is_hashing = false;
    }

    /// Returns whether the leader must propose a hash request now.
    pub(super) fn poll_request(&self, leading_since: Time, state_bytes: u64, now: Time) -> bool {
        let mut progress = lock(&self.0);
        let due = if progress.is_urgent {
            now
        } else if progress.requested_at <= leading_since {
            leading_since + FIRST_REQUEST_AFTER
        } else {
            progress.requested_at
                + INTERVAL.max(Duration::from_secs(state_bytes / BYTES_PER_SECOND))
        };
        if now < due || progress.is_hashing {
            return false;
        }
        progress.is_urgent = false;
        progress.requested_at = now;
        true
    }

    /// Compares the hashes, and returns what the replica announces. Fails if it is outvoted.
    pub(super) fn review(&self, cx: &Context, voters: &[Seat]) -> io::Result<AuditInfo> {
        let progress = &mut *lock(&self.0);
        let disputed_since = progress.disputed_since.take().unwrap_or(cx.now());
        let was_reported = std::mem::take(&mut progress.info.is_disputed);
        for own in &progress.info.hashes {
            let difference = |names: Vec<String>| {
                format!("its state at log index {} differs from that of {names:?}", own.index)
            };
            match judge(cx, own, voters) {
                Verdict::Open if own.index > progress.info.confirmed => continue,
                Verdict::Open => {}
                Verdict::Confirmed => progress.info.confirmed = own.index,
                Verdict::Outvoted(names) => {
                    // This holds back a snapshot until the Raft node has stopped.
                    progress.disputed_since = Some(disputed_since);
                    return Err(Corruption(difference(names)).into());
                }
                Verdict::Disputed(names) => {
                    progress.disputed_since = Some(disputed_since);
                    progress.info.is_disputed = cx.now() >= disputed_since + PATIENCE;
                    if progress.info.is_disputed && !was_reported {
                        cx.notify(Notice::Disputed(difference(names)));
                    }
                }
            }
            break;
        }
        Ok(progress.info.clone())
    }

    /// Makes the leader propose a hash request soon.
    pub(super) fn request_soon(&self) {
        lock(&self.0).is_urgent = true;
    }

    /// Waits until `recipient` may install this replica's snapshot, whose last entry is at `index`.
    ///
    /// A damaged state that was copied would get a second vote, so the voters first confirm a later hash.
    /// If they cannot, the store may need the recipient for its majority, and only a dispute prevents the
    /// copy.
    pub(super) async fn clear_snapshot(&self, cx: &Context, index: u64, recipient: NodeId) {
        let mut deadline = cx.now() + PATIENCE;
        loop {
            {
                let progress = lock(&self.0);
                if progress.is_hashing {
                    deadline = cx.now() + PATIENCE;
                }
                let is_futile = cx.now() >= deadline || !has_witnesses(cx, recipient);
                if progress.disputed_since.is_none()
                    && (progress.info.confirmed > index || is_futile)
                {
                    return;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
