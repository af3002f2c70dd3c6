//! The state of the voters, and changes of their quorum.

use std::sync::Arc;
use std::task::{Context, Poll};

use rgroups_core::services::store::{Availability, DEFAULT_TIMEOUT, Execute};

use super::CoordinationError;
use crate::channel::store::{StoreService, StoreStatus};
use crate::watch::{Listener, stream};
use crate::{Address, Channel};

/// Whether locks, counters, elections and maps work in this member's view.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumStatus {
    /// Whether the voters execute operations.
    pub availability: Availability,
    /// The group's quorum. `None` if it accepts split brain, or if no voter has been seen yet.
    pub quorum: Option<u32>,
    /// The members of the view that are configured as voters.
    pub voters: Vec<Address>,
    /// The start of the store's [generation](rgroups_core::services::store::Status::generation), in
    /// microseconds since 1970. It changes with a state loss or a restart of the whole group.
    /// `None` until one is known.
    pub generation: Option<u64>,
    /// How often this member has learned that acknowledged updates may have been lost.
    pub state_losses: u64,
}

impl From<&StoreStatus> for QuorumStatus {
    fn from(store: &StoreStatus) -> Self {
        let status = &store.status;
        Self {
            availability: status.availability,
            quorum: Some(status.quorum).filter(|quorum| *quorum > 0),
            voters: status.voters.iter().copied().map(Address).collect(),
            generation: Some(status.generation).filter(|generation| *generation > 0),
            state_losses: store.state_losses,
        }
    }
}

/// A [`Stream`](futures_core::Stream) of [`QuorumStatus`], created by [`Channel::quorum_statuses`].
///
/// It yields the current status and then each change, and ends when the channel is closed. A slow
/// reader sees only the newest status.
#[derive(Debug)]
pub struct QuorumStatuses {
    store: Arc<StoreService>,
    seen: Option<QuorumStatus>,
    listener: Listener,
}

impl QuorumStatuses {
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<QuorumStatus>> {
        self.listener.poll(&self.store.status, cx, |store| {
            if store.closed {
                return Some(None);
            }
            let status = Some(QuorumStatus::from(&*store));
            (std::mem::replace(&mut self.seen, status.clone()) != status).then_some(status)
        })
    }
}

stream!([] QuorumStatuses => QuorumStatus);

impl Channel {
    /// Returns the state of the voters, or `None` if the channel is closed or has no
    /// [partition policy](crate::ChannelBuilder::partitions).
    pub fn quorum_status(&self) -> Option<QuorumStatus> {
        Some(QuorumStatus::from(&*self.store().ok()?.status.borrow()))
    }

    /// Subscribes to the state of the voters, for example to learn of a state loss.
    ///
    /// # Errors
    /// Fails if the channel is closed or has no partition policy.
    pub fn quorum_statuses(&self) -> Result<QuorumStatuses, CoordinationError> {
        let store = self.store().map_err(|kind| kind.during("watch the quorum".to_owned()))?;
        Ok(QuorumStatuses { store, seen: None, listener: Listener::default() })
    }

    /// Changes the group's quorum to N, which allows up to 2N − 1 voters. The state is kept.
    ///
    /// The group must have N to 2N − 1 voters, so that the old and new quorums overlap. To grow from
    /// three voters to five, set the quorum to 3 and then start two voters. To shrink, stop two
    /// voters and then set it to 2. Voters that are configured with the previous quorum can still
    /// join, but update their configuration soon: it applies if they restart together.
    ///
    /// # Errors
    /// Fails with [`QuorumUnfit`](super::CoordinationErrorKind::QuorumUnfit) if the number of voters
    /// does not allow the quorum, and like a counter operation otherwise. The timeout is 10 s.
    ///
    /// # Cancel safety
    /// Dropping the future only cancels the wait. The change may still be applied.
    pub async fn set_quorum(&self, quorum: u32) -> Result<(), CoordinationError> {
        let result = self.execute(Execute::SetQuorum(quorum), DEFAULT_TIMEOUT).await;
        result.map(drop).map_err(|kind| kind.during(format!("set the quorum to {quorum}")))
    }
}
