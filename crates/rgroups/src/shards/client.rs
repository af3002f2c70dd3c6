//! Calls by key.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups::codec::{Cbor, Codec};
use rgroups::rpc::{CallError, CallOptions, Method, RoutedOptions, RpcError};
use rgroups::{Address, Channel};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::directory::Directory;
use super::holders::Holders;
use super::placement::{Hosts, shard_of};
use super::protocol::{Rejection, Request, carrier};
use super::wait::{Watched, until, within};
use super::{KeyCallError, Layout, ShardError, Shards, nesting, report};

/// The delay before a call's first retry. It doubles with each further one, and ends when the hosts change.
const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// No retry starts in the last part of a call's timeout, which is the timeout divided by this. It would
/// probably time out, and the caller would not know whether it has run.
const LAST_PART_DIVISOR: u32 = 16;
/// How often a request of an idempotent method is repeated although it may have run.
const MAX_REPEATS: u32 = 2;
/// The time for which calls go directly to the host that a redirect has named.
const REDIRECT_TTL: Duration = Duration::from_secs(1);
/// The pause between two attempts to load the directory.
const RELOAD_DELAY: Duration = Duration::from_millis(200);

/// A handle for calls by key. Created by [`Shards::client`].
///
/// It follows the list of hosts in the store. Create it once and clone it, because the first call of a new
/// handle waits for that list.
pub struct ShardClient<K> {
    inner: Arc<Inner>,
    key: PhantomData<fn(K)>,
}

#[derive(Debug)]
struct Inner {
    channel: Channel,
    layout: Layout,
    routing: Arc<Watched<Routing>>,
    holders: Holders,
}

/// What the client knows about the directory.
#[derive(Debug, Default)]
struct Routing {
    /// `None` until the first attempt to load the directory has ended.
    hosts: Option<Result<Hosts, ShardError>>,
    /// Increases with each change of `hosts`.
    version: u64,
    /// The shards that were last found at another host than their assignee.
    redirects: BTreeMap<u32, Redirect>,
    is_dropped: bool,
}

#[derive(Debug)]
struct Redirect {
    holder: Address,
    expires_at: Duration,
}

impl Routing {
    /// Removes the redirect of a shard if it names `host`.
    fn forget_redirect(&mut self, index: u32, host: Address) {
        if self.redirects.get(&index).is_some_and(|redirect| redirect.holder == host) {
            self.redirects.remove(&index);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.routing.modify(|routing| routing.is_dropped = true);
    }
}

impl<K> Shards<K> {
    /// Returns a handle for calls to these shards. The member need not host them, but must use the
    /// [store](rgroups::ChannelBuilder::store_client).
    pub fn client(self, channel: &Channel) -> ShardClient<K> {
        let routing = Arc::<Watched<Routing>>::default();
        report::publish_client(channel, self.layout);
        let holders = Holders::new(channel, self.layout);
        let inner = Inner { channel: channel.clone(), layout: self.layout, routing, holders };
        let (own, layout, routing) = (channel.clone(), self.layout, Arc::clone(&inner.routing));
        channel.spawn(async move {
            let dropped = routing.wait_until(|routing| routing.is_dropped);
            until(dropped, follow_directory(&own, layout, &routing)).await;
        });
        ShardClient { inner: Arc::new(inner), key: PhantomData }
    }
}

/// Keeps `routing` up to date until the channel is closed.
async fn follow_directory(channel: &Channel, layout: Layout, routing: &Watched<Routing>) {
    let publish = |hosts| {
        routing.modify(|routing| {
            routing.hosts = Some(hosts);
            routing.version += 1;
        });
    };
    let directory = Directory::new(channel, layout);
    loop {
        match directory.replica().await {
            Ok(mut replica) => loop {
                publish(replica.hosts().map(Option::unwrap_or_default));
                if !replica.changed().await {
                    break;
                }
            },
            Err(error) if error.is_permanent() => return publish(Err(error)),
            Err(error) => publish(Err(error)),
        }
        channel.sleep(RELOAD_DELAY).await;
    }
}

/// The result of one attempt.
enum Attempt {
    Done(Address, Result<Bytes, Bytes>),
    /// The request has not run. The error is the call's if no later attempt gets further.
    NotRun(Failure),
    /// Like `NotRun`, and this host probably owns the shard.
    Redirected(Address, Failure),
    /// The owner was lost while the request may have been running.
    Interrupted(Failure),
    Failed(Failure),
}

/// An error that does not come from the handler.
type Failure = KeyCallError<std::convert::Infallible>;

impl Failure {
    fn widen<E>(self) -> KeyCallError<E> {
        match self {
            Self::Rpc(error) => error.into(),
            Self::Shard(error) => error.into(),
        }
    }
}

impl<K: Serialize> ShardClient<K> {
    /// Calls `method` at the owner of the shard of `key`, with a timeout of 10 s, and returns its result.
    ///
    /// The call waits while the shard moves or has no owner. A request that may have run when its owner was
    /// lost is repeated only if the method is [idempotent](Method::idempotent), and at most twice.
    ///
    /// # Errors
    /// Returns [`KeyCallError::Handler`] with the handler's error, and [`KeyCallError::Shard`] if the store is
    /// missing, the counts differ or the shard has no owner by the deadline. Fails with
    /// [`RpcError::Overloaded`] if the request has waited for half of its time behind others, and otherwise like
    /// [`Channel::call`]. If any attempt may have run, [`KeyCallError::may_have_applied`] returns `true`.
    ///
    /// # Cancel safety
    /// Dropping the future ends the retries. A request that has reached the owner may still run.
    pub async fn call<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        key: &K,
        method: Method<A, T, E, C>,
        args: &A,
    ) -> Result<T, KeyCallError<E>> {
        self.call_with(key, method, args, RoutedOptions::default()).await
    }

    /// Like [`ShardClient::call`], with the given options.
    pub async fn call_with<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        key: &K,
        method: Method<A, T, E, C>,
        args: &A,
        options: RoutedOptions,
    ) -> Result<T, KeyCallError<E>> {
        let unencodable = |why| RpcError::Encode { reason: format!("{why}") };
        let key = Cbor::encode(key).map_err(unencodable)?.into();
        let args = C::encode(args).map_err(unencodable)?.into();
        let Layout { name_hash, count, .. } = self.inner.layout;
        let request = Request { name_hash, count, depth: nesting::depth_of_call(), key, args };
        let repeats = if method.is_idempotent() { MAX_REPEATS } else { 0 };
        let outcome = self.inner.call(carrier(method), &request, repeats, options).await;
        let (from, result) = outcome.map_err(Failure::widen)?;
        let undecodable =
            |why| RpcError::Decode { from, reason: format!("{why}").escape_debug().to_string() };
        match result {
            Ok(value) => Ok(C::decode(&value).map_err(undecodable)?),
            Err(error) => Err(KeyCallError::Handler(C::decode(&error).map_err(undecodable)?)),
        }
    }
}

impl Inner {
    /// Repeats a request until it has a final result.
    async fn call(
        &self,
        method: Method<Request, Bytes, Rejection>,
        request: &Request,
        mut repeats: u32,
        RoutedOptions { timeout, headers, .. }: RoutedOptions,
    ) -> Result<(Address, Result<Bytes, Bytes>), Failure> {
        let index = shard_of(&request.key, self.layout.count);
        let began = self.channel.uptime();
        let remaining_time = || timeout.saturating_sub(self.channel.uptime() - began);
        let (mut remaining, mut backoff, mut interruption) = (timeout, MIN_BACKOFF, None);
        let mut was_redirected = false;
        let failure = loop {
            let (target, version) = self.target(index);
            let attempt = match target {
                _ if !self.channel.is_open() => Attempt::Failed(RpcError::Closed.into()),
                Ok(host) => {
                    let options = CallOptions::default()
                        .with_timeout(remaining)
                        .with_headers(headers.clone());
                    let result = self.channel.call_with(host, method, request, options).await;
                    let attempt = self.classify(host, index, result);
                    if !matches!(attempt, Attempt::Done(..)) {
                        self.routing.lock().forget_redirect(index, host);
                    }
                    attempt
                }
                // The last hosts may be waiting for the handler that makes this call.
                Err(Attempt::NotRun(failure @ Failure::Shard(ShardError::NoHost { .. }))) => {
                    let holder = Box::pin(self.holders.get(index));
                    match within(&self.channel, remaining, holder).await.flatten() {
                        Some(holder) => Attempt::Redirected(holder, failure),
                        None => Attempt::NotRun(failure),
                    }
                }
                Err(attempt) => attempt,
            };
            // Only a redirect that follows another waits, because two hosts may name each other.
            let follows_redirect = was_redirected;
            was_redirected = matches!(attempt, Attempt::Redirected(..));
            let failure = match attempt {
                Attempt::Done(host, result) => return Ok((host, result)),
                Attempt::Redirected(holder, failure) => {
                    let expires_at = self.channel.uptime() + REDIRECT_TTL;
                    self.routing.lock().redirects.insert(index, Redirect { holder, expires_at });
                    failure
                }
                Attempt::NotRun(failure) => failure,
                Attempt::Interrupted(failure) if repeats > 0 => {
                    repeats -= 1;
                    interruption = Some(failure.clone());
                    failure
                }
                Attempt::Interrupted(failure) | Attempt::Failed(failure) => break failure,
            };
            if !was_redirected || follows_redirect {
                let changed = self.routing.wait_until(|routing| routing.version != version);
                within(&self.channel, backoff.min(remaining_time()), changed).await;
                backoff = MAX_BACKOFF.min(backoff * 2);
            }
            remaining = remaining_time();
            if remaining <= timeout / LAST_PART_DIVISOR {
                break failure;
            }
        };
        Err(interruption.filter(|_| !failure.may_have_applied()).unwrap_or(failure))
    }

    /// Returns the host that should get the next request of a shard, and the version of the directory.
    fn target(&self, index: u32) -> (Result<Address, Attempt>, u64) {
        let name = self.layout.name;
        let mut routing = self.routing.lock();
        if let Some(redirect) = routing.redirects.get(&index) {
            if self.channel.uptime() < redirect.expires_at {
                return (Ok(redirect.holder), routing.version);
            }
            routing.redirects.remove(&index);
        }
        let assignee = match &routing.hosts {
            Some(Ok(hosts)) => {
                hosts.assignee(index).ok_or(Attempt::NotRun(ShardError::NoHost { name }.into()))
            }
            Some(Err(error)) if error.is_permanent() => Err(Attempt::Failed(error.clone().into())),
            Some(Err(error)) => Err(Attempt::NotRun(error.clone().into())),
            None => Err(Attempt::NotRun(self.directory_missing().into())),
        };
        (assignee, routing.version)
    }

    /// Explains why the first attempt to load the directory has not ended.
    fn directory_missing(&self) -> ShardError {
        let status = self.channel.store_status().map(|status| status.to_string());
        ShardError::HostsUnknown { name: self.layout.name, store: status.unwrap_or_default() }
    }

    fn classify(
        &self,
        from: Address,
        index: u32,
        result: Result<Bytes, CallError<Rejection>>,
    ) -> Attempt {
        let Layout { name, count: own, .. } = self.layout;
        let host = || match self.channel.name_of(from) {
            Some(name) => name.escape_debug().to_string(),
            None => from.to_string(),
        };
        let not_served =
            |reason: String| ShardError::Unavailable { name, index, host: host(), reason }.into();
        let unavailable = |reason: String| Attempt::NotRun(not_served(reason));
        match result {
            Ok(value) => Attempt::Done(from, Ok(value)),
            Err(CallError::Handler(rejection)) => match rejection {
                Rejection::Handler(error) => Attempt::Done(from, Err(error)),
                Rejection::Unavailable(reason) => unavailable(reason),
                Rejection::Redirect(holder) => Attempt::Redirected(
                    Address::from_bits(holder),
                    not_served("it waits for the previous owner to release the shard".to_owned()),
                ),
                Rejection::Lost => Attempt::Interrupted(
                    ShardError::OwnershipLost { name, index, host: host() }.into(),
                ),
                Rejection::Overloaded => Attempt::Failed(RpcError::Overloaded(from).into()),
                Rejection::Count(cluster) => {
                    Attempt::Failed(ShardError::CountMismatch { name, own, cluster }.into())
                }
                Rejection::Invalid(message) => {
                    Attempt::Failed(RpcError::Remote { from, class: None, message }.into())
                }
            },
            Err(CallError::Rpc(error)) => match error {
                RpcError::Left(_) => Attempt::Interrupted(error.into()),
                RpcError::NotMember(_) => unavailable("it is not in the view".to_owned()),
                RpcError::ShuttingDown(_) => unavailable("it is shutting down".to_owned()),
                RpcError::MissingFromState(_) => Attempt::NotRun(error.into()),
                _ => Attempt::Failed(error.into()),
            },
        }
    }
}

impl<K> Clone for ShardClient<K> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), key: PhantomData }
    }
}

impl<K> fmt::Debug for ShardClient<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardClient").field("name", &self.inner.layout.name).finish_non_exhaustive()
    }
}
