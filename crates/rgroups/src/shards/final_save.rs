//! Lets all hosts save before a voter's shutdown ends the store's majority, as when a whole cluster stops.
//!
//! Otherwise the last host could not save to the store, and would soon lose its lease. The store is about to
//! become unavailable in any case, so stopping all shards a moment earlier costs nothing.

use std::time::Duration;

use rgroups::{
    Availability, Channel, CoordinationError, StoreObjectKind, StoreObjectState, StoreStatus,
};

use super::Layout;
use super::directory::{Directory, Listing};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const PAGE_LEN: usize = 100;
/// The lifetime of a suspension, which is renewed until this member has left.
const SUSPENSION_TTL: Duration = Duration::from_secs(3);

/// If this member's leave will end the store's majority, makes the other hosts release their shards, and waits
/// for that. Call it after this member has withdrawn from the directory.
pub(super) async fn before_leaving(
    channel: &Channel,
    layout: Layout,
) -> Result<(), CoordinationError> {
    let directory = Directory::new(channel, layout);
    // Of the voters that stop together, the last to withdraw thus sees that all have.
    let (status, listing) = loop {
        let Some(status) = status_of_durable_voter(channel) else { return Ok(()) };
        let listing = directory.list().await?;
        if !listing.contains(channel.address()) {
            break (status, listing);
        }
        channel.sleep(POLL_INTERVAL).await;
    };
    if keeps_majority(channel, layout, &status, &listing) {
        return Ok(());
    }
    directory.suspend(SUSPENSION_TTL).await?;
    let own = channel.clone();
    channel.spawn(async move {
        own.sleep(SUSPENSION_TTL / 3).await;
        while directory.suspend(SUSPENSION_TTL).await.is_ok() {
            own.sleep(SUSPENSION_TTL / 3).await;
        }
    });
    while status_of_durable_voter(channel).is_some() && has_owner_in_view(channel, layout).await? {
        channel.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the status of an available store in which this member stays a voter after its leave. A voter without
/// a data directory gives its seat up.
fn status_of_durable_voter(channel: &Channel) -> Option<StoreStatus> {
    let status = channel.store_status()?;
    let own = status.voters.iter().find(|voter| voter.member == Some(channel.address()))?;
    (own.is_durable && status.availability == Availability::Available).then_some(status)
}

/// Returns whether a majority of the voters stays, or a standby that can take a seat.
fn keeps_majority(
    channel: &Channel,
    layout: Layout,
    status: &StoreStatus,
    listing: &Listing,
) -> bool {
    let (view, metadata_key) = (channel.view(), layout.metadata_key());
    let mut staying = 0;
    for voter in status.voters.iter().filter(|voter| voter.is_reachable) {
        let Some(member) = voter.member else { continue };
        // Administrative members are hidden from the view, and are not expected to host.
        let is_other_member = member.is_administrative()
            || view.contains(member) && view.metadata(member, &metadata_key).is_none();
        if member != channel.address() && (is_other_member || listing.contains(member)) {
            staying += 1;
        }
    }
    let is_standby = |host| status.voters.iter().all(|voter| voter.member != Some(host));
    2 * staying > status.voters.len() || listing.replicas().any(is_standby)
}

/// Returns whether a member of the view holds the lock of a shard. The locks of a crashed one only expire.
async fn has_owner_in_view(channel: &Channel, layout: Layout) -> Result<bool, CoordinationError> {
    let prefix = format!("{}/", layout.store_name());
    let locks = channel.store_objects(StoreObjectKind::Lock).with_prefix(&prefix);
    let (view, mut cursor) = (channel.view(), None);
    loop {
        let page = locks.list_page(PAGE_LEN, cursor.as_ref()).await?;
        for lock in page.items {
            // The name of another set of shards may start with this prefix.
            if lock.name.strip_prefix(&prefix).is_some_and(|index| !index.contains('/'))
                && let StoreObjectState::Lock { status, .. } = lock.state
                && status.holders.iter().any(|holder| view.contains(holder.member))
            {
                return Ok(true);
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(false);
        }
    }
}
