//! Transfers the state that a subscriber has built from a topic (docs/internals/state-transfer.md).
//!
//! The requester is already subscribed. It waits until every member has been delivered all earlier
//! multicasts, so a provider's inbox holds every message that the requester has missed. Its request
//! then queues behind those messages. The response lists, for each publisher, the ranges of messages
//! that the state contains, and the requester skips up to the end of the last one.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes};
use rgroups_core::protocols::routes::hash_of;
use rgroups_core::services::rpc::{CallAnswer, Failure, Invocation, Reply, Requested};
use rgroups_core::wire::route::RouteKind;
use rgroups_core::wire::session::RouteHash;
use rgroups_core::{Command, Notice, OpResult, Time, Uuid};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::extents::{Extent, Extents};
use super::{Subscription, TopicError};
use crate::codec::{self, Cbor, Codec};
use crate::driver::Service;
use crate::driver::delivery::{Inbox, Item, Reader, SnapshotRequest, SnapshotRole};
use crate::driver::shared::Shared;
use crate::rpc::{CallOptions, RpcError};
use crate::types::error::refusal;
use crate::{Address, Channel, Flags};

/// The RPC method of a request. Its argument is the key of the topic's route.
const METHOD: &str = "rgroups.topic-state";
/// The interval at which the members are asked again while one may be about to have a state.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The limit to which that interval doubles while a silent member may have the only state.
const MAX_RETRY_INTERVAL: Duration = Duration::from_millis(800);
/// The number of publishers whose extents are kept. The least recently read ones are forgotten.
const MAX_PUBLISHERS: usize = 8192;
/// The size of a publisher's UUID and extent in a response, in bytes.
const EXTENT_LEN: usize = 32;

/// How a message relates to the fetched state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inclusion {
    /// It follows the state.
    Later,
    Included,
    /// The state may lack it, and has a later message of its publisher.
    Missing {
        /// Whether an earlier gap has reported this.
        is_reported: bool,
    },
}

/// The messages that the application's state contains.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The extents of each publisher, and the value of `reads` when they last grew.
    applied: BTreeMap<Uuid, (Extents, u64)>,
    reads: u64,
    /// The extents of a fetched state that the stream has not passed yet.
    fetched: BTreeMap<Uuid, Extents>,
    /// The position of each publisher below which missing messages have been reported. It outlives a
    /// fetch, so that an application that fetches after each gap makes progress.
    reported: BTreeMap<Uuid, i64>,
}

impl Progress {
    /// Records the last message of `reader`, unless it precedes the fetched state.
    pub(super) fn advance(&mut self, reader: &Reader) -> Inclusion {
        let Some(position) = reader.position() else { return Inclusion::Later };
        let publisher = reader.sender().0;
        if let Some(extents) = self.fetched.get(&publisher) {
            if let Some(&Extent { first, .. }) = extents.iter().find(|next| position <= next.last) {
                if position >= first {
                    return Inclusion::Included;
                }
                let is_reported = self.reported.insert(publisher, first) == Some(first);
                return Inclusion::Missing { is_reported };
            }
            self.fetched.remove(&publisher);
        }
        self.reads += 1;
        let only = Extent { first: position, last: position };
        let (extents, read) =
            self.applied.entry(publisher).or_insert_with(|| (Extents::new(only), 0));
        extents.extend_to(position);
        *read = self.reads;
        if self.applied.len() > MAX_PUBLISHERS
            && let Some((&oldest, _)) = self.applied.iter().min_by_key(|(_, (_, read))| *read)
        {
            self.applied.remove(&oldest);
        }
        Inclusion::Later
    }

    /// Records a gap. It affects all publishers, since the member that it names may be a sequencer.
    #[cold]
    pub(super) fn note_gap(&mut self) {
        for (extents, _) in self.applied.values_mut() {
            extents.note_gap();
        }
    }

    /// Records that a message failed to decode. `reader` has since read `following` messages of the
    /// same run.
    #[cold]
    pub(super) fn note_undecodable(&mut self, reader: &Reader, following: usize) {
        if let Some(position) = reader.position()
            && let Some((extents, _)) = self.applied.get_mut(&reader.sender().0)
        {
            extents.remove(position.wrapping_sub(following as i64));
        }
    }

    fn restart_from(&mut self, extents: BTreeMap<Uuid, Extents>) {
        self.applied = extents.iter().map(|(member, list)| (*member, (list.clone(), 0))).collect();
        self.reported.retain(|publisher, _| extents.contains_key(publisher));
        self.fetched = extents;
    }

    /// Starts the response to `request` with the current extents.
    pub(super) fn request(&self, request: SnapshotRequest) -> StateRequest {
        let count = self.applied.values().flat_map(|(extents, _)| extents.iter()).count();
        let mut response = (count as u32).to_be_bytes().to_vec();
        for (publisher, (extents, _)) in &self.applied {
            for extent in extents.iter() {
                response.extend(publisher.msb.to_be_bytes());
                response.extend(publisher.lsb.to_be_bytes());
                response.extend(extent.first.to_be_bytes());
                response.extend(extent.last.to_be_bytes());
            }
        }
        StateRequest(Box::new((request, response)))
    }
}

/// Removes the extents from the start of a response, which leaves the state.
fn split_extents(response: &mut Bytes) -> Option<BTreeMap<Uuid, Extents>> {
    let count = response.try_get_u32().ok()? as usize;
    if count > response.len() / EXTENT_LEN {
        return None;
    }
    let mut extents = BTreeMap::<Uuid, Extents>::new();
    for _ in 0..count {
        let publisher = Uuid::new(response.get_u64(), response.get_u64());
        let extent = Extent { first: response.get_i64(), last: response.get_i64() };
        extents
            .entry(publisher)
            .and_modify(|list| list.push(extent))
            .or_insert(Extents::new(extent));
    }
    Some(extents)
}

/// Another member's request for this subscriber's state.
///
/// The state must reflect all earlier items of the subscription and no later one, so finish any
/// [deferred](Subscription::defer) work first. Dropping the request refuses it, and the requester
/// asks the next member.
#[derive(Debug)]
pub struct StateRequest(Box<(SnapshotRequest, Vec<u8>)>);

impl StateRequest {
    /// Returns the member that requests the state.
    pub fn requester(&self) -> Address {
        self.0.0.by
    }

    /// Sends the state, encoded as [`Cbor`]. If that fails, the requester gets the error.
    pub fn respond<S: Serialize + ?Sized>(self, state: &S) {
        let (request, mut response) = *self.0;
        request.respond(match Cbor::encode_into(state, &mut response) {
            Ok(()) => CallAnswer::Done(Reply::Bytes(response.into())),
            Err(reason) => {
                let message = format!("failed to encode the state: {reason}");
                CallAnswer::Failed(Failure::Error { class: None, message })
            }
        });
    }
}

/// Passes requests to the subscriptions that provide a state.
#[derive(Debug)]
struct StateService;

impl Service for StateService {
    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        let Some(Requested {
            request, from, invocation: Invocation::Bytes { method, args }, ..
        }) = notice.body.get()
        else {
            return Some(notice);
        };
        if method != METHOD {
            return Some(notice);
        }
        let request = SnapshotRequest::new(shared, *request, Address(*from));
        let inboxes = shared.routes.inboxes_of(args);
        match inboxes.iter().max_by_key(|inbox| inbox.snapshot_role()) {
            Some(inbox) => inbox.push([Item::SnapshotRequest(request)]),
            None => request.respond(CallAnswer::NoSuchMethod),
        }
        None
    }
}

/// Sets the role of an inbox when a fetch ends or is cancelled.
struct RoleAfterFetch(Arc<Inbox>, SnapshotRole);

impl Drop for RoleAfterFetch {
    fn drop(&mut self) {
        self.0.set_snapshot_role(self.1);
    }
}

impl<T, C> Subscription<T, C> {
    /// Fetches the state that another member has built from this topic. Afterwards, the stream
    /// yields exactly the messages that the state lacks. If the provider has missed messages and has
    /// later ones of their publisher, the stream yields
    /// [`Gap::MissingFromState`](super::Gap::MissingFromState) in their place.
    ///
    /// The members are asked in view order; the next one also after a quarter of `timeout` without a
    /// response. Returns `None` if none has a state, as for the first
    /// subscriber; keep the current state then. Either way, this subscription now provides its state
    /// to others, through [`Item::StateRequest`](super::Item::StateRequest). Call this again after a
    /// [`Gap`](super::Gap). If all members do so after a merge, they adopt the state of the largest
    /// subgroup, and among equals that of the one with the highest view number.
    ///
    /// A member that has been silent since the subscribe is awaited only if no other has a state. The
    /// stream yields a gap when that member responds or is removed.
    ///
    /// A provider first handles the messages that it has queued, so `timeout` must cover that backlog.
    /// Meanwhile, the subscription buffers up to
    /// [`inbound_limit`](crate::ChannelBuilder::inbound_limit) bytes before publishers wait for it.
    ///
    /// # Errors
    /// Returns [`TopicError::State`] if the subscription is to a prefix, if the member has not
    /// joined yet, if `timeout` expires, if all providers refuse or leave, or if the state is not
    /// an `S`.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Unless it succeeds, the stream continues where it was.
    pub async fn fetch_state<S: DeserializeOwned>(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<S>, TopicError> {
        let inbox = Arc::clone(self.reader.inbox());
        let error = |reason| TopicError::State { topic: inbox.route.name(), reason };
        let Some(channel) = self.channel.get() else {
            crate::coop::consume_budget().await;
            return Err(error("the member has not joined yet".to_owned()));
        };
        if inbox.route.is(RouteKind::Prefix) {
            crate::coop::consume_budget().await;
            return Err(error("a subscription to a prefix has no state".to_owned()));
        }
        let shared = channel.shared();
        shared.services.insert(Arc::new(StateService));
        let mut role = RoleAfterFetch(Arc::clone(&inbox), inbox.snapshot_role());
        let has_state = role.1 == SnapshotRole::Provider;
        inbox.set_snapshot_role(SnapshotRole::Requester { has_state });
        self.reader.suspend();
        let deadline = shared.clock.now() + timeout;
        let mut state = None;
        let response = fetch(channel, &inbox, has_state, deadline).await.map_err(error)?;
        if let Some(mut response) = response {
            let extents = split_extents(&mut response);
            let extents = extents.ok_or_else(|| error("the response is malformed".into()))?;
            let decoded = codec::decode::<Cbor, S>(&response);
            state =
                Some(decoded.map_err(|reason| error(format!("failed to decode it: {reason}")))?);
            self.progress.restart_from(extents);
        }
        role.1 = SnapshotRole::Provider;
        Ok(state)
    }
}

/// Returns the response of the first member that has a state.
async fn fetch(
    channel: &Channel,
    inbox: &Inbox,
    has_state: bool,
    deadline: Time,
) -> Result<Option<Bytes>, String> {
    let clock = channel.shared().clock;
    let key = Bytes::copy_from_slice(inbox.route.key());
    let patience = deadline.since(clock.now()) / 4;
    let ask = async |member: Address| {
        let timeout = deadline.since(clock.now());
        let flags = Flags::OOB | Flags::NO_FC;
        let options = CallOptions { timeout, flags, ..CallOptions::default() };
        crate::services::rpc::call_service(channel, member, METHOD, key.clone(), options).await
    };
    // A member that left with the request may have had the only state.
    let mut lost_provider = None;
    let mut backoff = RETRY_INTERVAL;
    loop {
        let mut failures = Vec::from_iter(lost_provider.clone());
        let members = by_seniority(channel);
        let seniors =
            members.split(|member| *member == channel.address()).next().unwrap_or_default();
        let uncertain = await_delivery(channel, hash_of(&key), deadline).await?;
        let mut should_retry = !uncertain.is_empty();
        // This member is asked too, since it may have another subscription.
        let mut unasked = members.iter().filter(|member| !uncertain.contains(&member.0));
        let mut requests = Vec::new();
        loop {
            requests.extend(unasked.next().map(|member| Box::pin(ask(*member))));
            if requests.is_empty() {
                break;
            }
            let ask_next_at = clock.now() + patience.max(RETRY_INTERVAL);
            match clock.timeout_at(ask_next_at, first_ready(&mut requests)).await {
                Some(Ok(response)) => return Ok(Some(response)),
                None | Some(Err(RpcError::NoSuchMethod { .. })) => {}
                // That member is fetching too, without or with an earlier state. One that has a state goes
                // first, and otherwise the senior.
                Some(Err(RpcError::Overloaded(member))) => {
                    should_retry |= seniors.contains(&member) && !has_state
                }
                Some(Err(RpcError::MissingFromState(member))) => {
                    should_retry |= seniors.contains(&member) || !has_state
                }
                Some(Err(reason @ (RpcError::Left(_) | RpcError::NotMember(_)))) => {
                    should_retry = true;
                    if !has_state {
                        lost_provider = Some(reason.to_string());
                    }
                }
                Some(Err(reason @ RpcError::Timeout { .. })) => return Err(reason.to_string()),
                Some(Err(reason)) => failures.push(reason.to_string()),
            }
        }
        if !should_retry && !failures.is_empty() {
            return Err(failures.join("; "));
        }
        if !should_retry && (has_state || inbox.found_state(seniors)) {
            return Ok(None);
        }
        if clock.now() + RETRY_INTERVAL >= deadline {
            return Err(match uncertain.first() {
                Some(member) => {
                    format!("timed out waiting for {}, which may have it", Address(*member))
                }
                None => "timed out while another member was fetching it too".to_owned(),
            });
        }
        // Half of the remaining time is left for the next attempt.
        let pause = backoff.min(deadline.since(clock.now()) / 2).max(RETRY_INTERVAL);
        clock.sleep_until(clock.now() + pause).await;
        backoff = if uncertain.is_empty() {
            RETRY_INTERVAL
        } else {
            (backoff * 2).min(MAX_RETRY_INTERVAL)
        };
    }
}

/// Removes the future that completes first, and returns its output.
async fn first_ready<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|cx| {
        for index in 0..futures.len() {
            if let Poll::Ready(output) = futures[index].as_mut().poll(cx) {
                futures.remove(index);
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

/// Returns the rgroups members in view order, but with the minority of the last merge at the end.
fn by_seniority(channel: &Channel) -> Vec<Address> {
    let mut members = channel.view().members().to_vec();
    members.retain(|member| member.is_rgroups());
    let views = channel.shared().view.borrow();
    members.sort_by_key(|member| views.merged_minority.contains(member));
    members
}

/// Waits until all members have been delivered all earlier multicasts. Returns those that may not.
async fn await_delivery(
    channel: &Channel,
    route: RouteHash,
    deadline: Time,
) -> Result<Vec<Uuid>, String> {
    let Shared { commands, clock, .. } = &**channel.shared();
    let op = commands.next_op();
    let barrier = commands.call(op, Command::AwaitDelivery { op, route }, None, None, None);
    match clock.timeout_at(deadline, barrier).await {
        Some(OpResult::Synced(outcome)) => Ok([outcome.left, outcome.failed].concat()),
        Some(OpResult::Refused(reason)) => Err(refusal(reason).to_string()),
        _ => Err("timed out waiting for all members to receive the earlier messages".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_starts_with_the_extents() {
        let words = [1u64, 2, 4, 9].map(u64::to_be_bytes).concat();
        let whole = Bytes::from([&[0, 0, 0, 1], &words[..], b"state"].concat());
        let mut rest = whole.clone();
        let extent = Extent { first: 4, last: 9 };
        assert_eq!(
            split_extents(&mut rest),
            Some([(Uuid::new(1, 2), Extents::new(extent))].into())
        );
        assert_eq!(rest, "state");
        assert!((0..36).all(|length| split_extents(&mut whole.slice(..length)).is_none()));
    }

    #[test]
    fn gap_ends_the_extents_of_all_publishers() {
        let before = Extent { first: 4, last: 9 };
        let publishers = [Uuid::new(1, 2), Uuid::new(3, 4)];
        let mut progress = Progress::default();
        progress.restart_from(publishers.map(|publisher| (publisher, Extents::new(before))).into());
        progress.note_gap();
        for publisher in publishers {
            let (extents, _) = progress.applied.get_mut(&publisher).unwrap();
            extents.extend_to(20);
            assert!(extents.iter().eq(&[before, Extent { first: 20, last: 20 }]));
        }
    }

    #[test]
    fn response_repeats_a_publisher_for_each_extent() {
        let words = [1u64, 2, 4, 9, 1, 2, 20, 21].map(u64::to_be_bytes).concat();
        let extents = split_extents(&mut [&[0, 0, 0, 2], &words[..]].concat().into()).unwrap();
        let expected = [Extent { first: 4, last: 9 }, Extent { first: 20, last: 21 }];
        assert!(extents[&Uuid::new(1, 2)].iter().eq(&expected));
    }
}
