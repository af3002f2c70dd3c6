//! Configures the hosting of shards, and adds it to a channel's builder.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups::codec::{Cbor, Codec};
use rgroups::rpc::{Caller, Method};
use rgroups::{Address, Channel, ChannelBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::directory::Directory;
use super::handler::RunningHandler;
use super::protocol::{Rejection, Request, carrier};
use super::supervisor::{self, HostedShards};
use super::wait::Watched;
use super::{Layout, Shard, ShardError, Shards, handler, nested};

/// The error of a function that loads or saves a shard.
pub type TransferError = Box<dyn std::error::Error + Send + Sync>;

type Transfer<T> = Pin<Box<dyn Future<Output = Result<T, TransferError>> + Send>>;

/// The members that a builder and its clones have started, while they host the shards.
pub(super) type Members<S> = Arc<Watched<BTreeMap<Address, Arc<HostedShards<S>>>>>;

type Handling = Pin<Box<dyn Future<Output = Result<Bytes, Rejection>> + Send>>;
type Respond<S> = dyn Fn(Arc<HostedShards<S>>, Caller, Request, Option<RunningHandler<S>>) -> Handling
    + Send
    + Sync;

/// A method whose types are erased.
pub(super) struct HostedMethod<S> {
    pub(super) name: &'static str,
    pub(super) limit: usize,
    pub(super) runs_to_completion: bool,
    carrier: Method<Request, Bytes, Rejection>,
    /// Decodes, admits and handles a request. The last argument is that of [`handler::run`].
    pub(super) respond: Box<Respond<S>>,
}

/// The settings that all of a host's shards share.
pub(super) struct Settings<S> {
    pub(super) layout: Layout,
    pub(super) load: Box<dyn Fn(Shard) -> Transfer<S> + Send + Sync>,
    pub(super) save: Box<dyn Fn(Shard, Arc<S>) -> Transfer<()> + Send + Sync>,
    pub(super) transfer_limit: usize,
    pub(super) transfer_timeout: Duration,
    pub(super) methods: Vec<HostedMethod<S>>,
}

/// The part of a member that owns shards with keys of type `K`, each with a state of type `S`. Created by
/// [`Shards::host`].
#[must_use = "a host takes effect in `add_to`"]
pub struct ShardHost<K, S> {
    settings: Settings<S>,
    key: PhantomData<fn(K)>,
}

impl<K> Shards<K> {
    /// Returns a host for these shards. Give it handlers with [`ShardHost::serve`], and add it to a member with
    /// [`ShardHost::add_to`].
    ///
    /// `load` creates the state of a shard when this member has become its owner, before any request runs. If
    /// it fails or panics, the member logs RG0982, releases the shard and tries again after a delay. That delay
    /// doubles from 100 ms to 5 s.
    ///
    /// `save` stores the state before the member gives the shard up, after its last handler has ended. It is
    /// repeated for 3 s. If it still fails, the member logs RG0982 and releases the shard, whose successor
    /// loads the last state that was saved. A shutdown then returns
    /// [`CloseError::Failed`](rgroups::CloseError::Failed). `save` is not called after a loss of the lease.
    pub fn host<S, L, V>(
        self,
        load: impl Fn(Shard) -> L + Send + Sync + 'static,
        save: impl Fn(Shard, Arc<S>) -> V + Send + Sync + 'static,
    ) -> ShardHost<K, S>
    where
        S: Send + Sync + 'static,
        L: Future<Output = Result<S, TransferError>> + Send + 'static,
        V: Future<Output = Result<(), TransferError>> + Send + 'static,
    {
        let settings = Settings {
            layout: self.layout,
            load: Box::new(move |shard| Box::pin(load(shard))),
            save: Box::new(move |shard, state| Box::pin(save(shard, state))),
            transfer_limit: 128,
            transfer_timeout: Duration::from_secs(30),
            methods: Vec::new(),
        };
        ShardHost { settings, key: PhantomData }
    }
}

impl<K: DeserializeOwned + Send + 'static, S: Send + Sync + 'static> ShardHost<K, S> {
    /// Registers the handler of `method`. It gets the state of the key's shard, the caller, the key and the
    /// arguments.
    ///
    /// The handlers of one key run one at a time, whatever their methods. The method's
    /// [limit](Method::limit) applies to all keys of this member together. A handler is cancelled if the member
    /// loses its lease, and otherwise behaves like one of [`ChannelBuilder::serve`]. The method's name must be
    /// unique on the channel, and it can only be called [by key](super::ShardClient::call).
    pub fn serve<A, T, E, C, F>(
        mut self,
        method: Method<A, T, E, C>,
        handler: impl Fn(Arc<S>, Caller, K, A) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + Send + 'static,
        T: Serialize,
        E: Serialize,
        C: Codec,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let (method_index, handler) = (self.settings.methods.len(), Arc::new(handler));
        let respond: Box<Respond<S>> = Box::new(move |hosted, caller, request, nested| {
            let handler = Arc::clone(&handler);
            Box::pin(async move {
                let Request(_, _, encoded_key, args) = request;
                let key =
                    Cbor::decode(&encoded_key).map_err(|why| invalid("decode the key", why))?;
                let args = C::decode(&args).map_err(|why| invalid("decode the arguments", why))?;
                let max_wait = caller.remaining() / 2;
                let outer = caller.clone();
                let job = move |state| async move {
                    encode::<T, E, C>(handler(state, caller, key, args).await)
                };
                let handling =
                    handler::run(&hosted, method_index, encoded_key, max_wait, nested, job);
                nested::scope(&hosted, outer, handling).await?
            })
        });
        self.settings.methods.push(HostedMethod {
            name: method.name(),
            limit: method.concurrency(),
            runs_to_completion: method.runs_to_completion(),
            carrier: carrier(method),
            respond,
        });
        self
    }

    /// Sets how many shards this member loads at once, and how many it saves at once. Default: 128.
    ///
    /// # Panics
    /// Panics if `shards` is 0.
    pub fn transfer_limit(mut self, shards: usize) -> Self {
        assert!(shards > 0, "the transfer limit of shards must be at least 1");
        self.settings.transfer_limit = shards;
        self
    }

    /// Sets the time after which one call of `load` or `save` is cancelled, and counts as failed. Default: 30 s.
    pub fn transfer_timeout(mut self, timeout: Duration) -> Self {
        self.settings.transfer_timeout = timeout;
        self
    }

    /// Makes the member of `builder` a host. It takes its share of the shards after its join, and hands them
    /// over during its [shutdown](Channel::shutdown). Until then, the host keeps the member in the group.
    ///
    /// The host uses one entry of the member's [metadata](ChannelBuilder::metadata). The join fails with a
    /// [`ShardError`] if the member does not use the store, or if the cluster has another count. If that shows only
    /// later, as in a merge, the member logs RG0980 and takes no shards.
    pub fn add_to(self, mut builder: ChannelBuilder) -> ChannelBuilder {
        let (settings, members) = (Arc::new(self.settings), Members::default());
        let layout = settings.layout;
        for (index, method) in settings.methods.iter().enumerate() {
            let members = Arc::clone(&members);
            builder = builder.serve(method.carrier, move |caller, request| {
                let hosted = members.lock().get(&caller.channel().address()).cloned();
                async move {
                    check_request(layout, &request)?;
                    let hosted: Arc<HostedShards<S>> = hosted.ok_or_else(handler::not_assigned)?;
                    (hosted.settings.methods[index].respond)(
                        Arc::clone(&hosted),
                        caller,
                        request,
                        None,
                    )
                    .await
                }
            });
        }
        builder.metadata(layout.metadata_key(), layout.count.to_string()).on_join(move |channel| {
            let (settings, members) = (Arc::clone(&settings), Arc::clone(&members));
            async move {
                check_cluster(&channel, layout).await?;
                supervisor::start(channel, settings, members);
                Ok(())
            }
        })
    }
}

fn check_request(layout: Layout, Request(name, count, ..): &Request) -> Result<(), Rejection> {
    if name != layout.name {
        return Err(invalid(
            "call the method",
            format!("it belongs to the shards {:?}", layout.name),
        ));
    }
    if *count != layout.count {
        return Err(Rejection::Count(layout.count));
    }
    Ok(())
}

fn encode<T: Serialize, E: Serialize, C: Codec>(result: Result<T, E>) -> Result<Bytes, Rejection> {
    let unencodable = |why| invalid("encode the result", why);
    match result {
        Ok(value) => Ok(C::encode(&value).map_err(unencodable)?.into()),
        Err(error) => Err(Rejection::Handler(C::encode(&error).map_err(unencodable)?.into())),
    }
}

fn invalid(action: &str, why: impl fmt::Display) -> Rejection {
    Rejection::Invalid(format!("failed to {action}: {why}"))
}

/// Fails if this member can never host the shards.
async fn check_cluster(channel: &Channel, layout: Layout) -> Result<(), ShardError> {
    // Without a store, this gets the error at once.
    if channel.store_status().is_none_or(|status| status.is_ready) {
        match Directory::new(channel, layout).record_count().await {
            Err(error) if !error.is_permanent() => {}
            result => return result,
        }
    }
    // The first members join before they can found the store.
    let (view, key) = (channel.view(), layout.metadata_key());
    let oldest =
        view.members().iter().find_map(|member| view.metadata(*member, &key)?.parse().ok());
    layout.check_count(oldest.unwrap_or(layout.count))
}

impl<K, S> fmt::Debug for ShardHost<K, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardHost")
            .field("name", &self.settings.layout.name)
            .finish_non_exhaustive()
    }
}
