//! Configures the hosting of shards, and adds it to a channel's builder.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups::codec::{Cbor, Codec};
use rgroups::rpc::{Caller, Method};
use rgroups::{Channel, ChannelBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::directory::Directory;
use super::handler::{self, Admission};
use super::members::Members;
use super::protocol::{
    Rejection, Request, activity_method, carrier, claim_method, encode_activity,
};
use super::settings::{Settings, TransferError};
use super::{Layout, Shard, ShardError, Shards, supervisor};

/// Adds the handler of one method to a builder.
type AddHandler = Box<dyn FnOnce(ChannelBuilder) -> ChannelBuilder + Send + Sync>;

/// The part of a member that owns shards with keys of type `K`, each with a state of type `S`. Created by
/// [`Shards::host`].
#[must_use = "a host takes effect in `add_to`"]
pub struct ShardHost<K, S> {
    settings: Settings<S>,
    handlers: Vec<AddHandler>,
    members: Members<S>,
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
            method_limits: Vec::new(),
        };
        ShardHost { settings, handlers: Vec::new(), members: Members::default(), key: PhantomData }
    }
}

impl<K: DeserializeOwned + Send + 'static, S: Send + Sync + 'static> ShardHost<K, S> {
    /// Registers the handler of `method`. It gets the state of the key's shard, the caller, the key and the
    /// arguments.
    ///
    /// The handlers of one key run one at a time, whatever their methods. The method's
    /// [limit](Method::limit) applies to all keys of this member together. A handler is cancelled if the member
    /// loses its lease, or if a shutdown needs the rest of its time to save the shard. It otherwise behaves like
    /// one of [`ChannelBuilder::serve`]. The method's name must be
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
        let (layout, method_index) = (self.settings.layout, self.settings.method_limits.len());
        let (members, handler) = (self.members.clone(), Arc::new(handler));
        let respond = move |caller: Caller, request: Request| {
            let (hosted, handler) = (members.get(caller.channel()), Arc::clone(&handler));
            async move {
                check_request(layout, &request)?;
                let hosted = hosted.ok_or_else(handler::not_assigned)?;
                let key =
                    Cbor::decode(&request.key).map_err(|why| invalid("decode the key", why))?;
                let args =
                    C::decode(&request.args).map_err(|why| invalid("decode the arguments", why))?;
                let admission = Admission {
                    method_index,
                    key: request.key,
                    depth: request.depth,
                    remaining: caller.remaining(),
                };
                let job = move |state| async move {
                    encode::<T, E, C>(handler(state, caller, key, args).await)
                };
                handler::run(&hosted, admission, job).await?
            }
        };
        let carrier = carrier(method);
        self.settings.method_limits.push(method.concurrency());
        self.handlers.push(Box::new(move |builder| builder.serve(carrier, respond)));
        self
    }

    /// Sets how many shards this member loads at once, and how many it saves at once. Default: 128.
    ///
    /// A shard that must move stays with its owner, and is served, until both hosts have room for it.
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
    /// over at the start of its [shutdown](Channel::shutdown), [before the drain](Channel::delay_drain). Until
    /// then, the host keeps the member in the group.
    ///
    /// The host uses one entry of the member's [metadata](ChannelBuilder::metadata). The join fails with a
    /// [`ShardError`] if the member does not use the store, or if the cluster has another count. If that shows only
    /// later, as in a merge, the member logs RG0980 and takes no shards.
    pub fn add_to(self, mut builder: ChannelBuilder) -> ChannelBuilder {
        let (settings, members) = (Arc::new(self.settings), self.members);
        let layout = settings.layout;
        for add_handler in self.handlers {
            builder = add_handler(builder);
        }
        builder = serve_claims(builder, layout, members.clone());
        builder = serve_activity(builder, layout, members.clone());
        builder.metadata(layout.metadata_key(), layout.count.to_string()).on_join(move |channel| {
            let (settings, members) = (Arc::clone(&settings), members.clone());
            async move {
                check_cluster(&channel, layout).await?;
                supervisor::start(channel, settings, members);
                Ok(())
            }
        })
    }
}

fn serve_claims<S: Send + Sync + 'static>(
    builder: ChannelBuilder,
    layout: Layout,
    members: Members<S>,
) -> ChannelBuilder {
    builder.serve_bytes(&claim_method(layout), move |caller, args| {
        if let Some(hosted) = members.get(caller.channel())
            && let Ok(index) = Cbor::decode(&args)
        {
            hosted.accept_claim(index);
        }
        std::future::ready(Ok(Bytes::new()))
    })
}

fn serve_activity<S: Send + Sync + 'static>(
    builder: ChannelBuilder,
    layout: Layout,
    members: Members<S>,
) -> ChannelBuilder {
    builder.serve_bytes(&activity_method(layout.name), move |caller, args| {
        let hosted = members.get(caller.channel());
        let reply = Cbor::decode(&args).and_then(|is_same_set| {
            encode_activity(hosted.and_then(|hosted| hosted.activity_for_peer(is_same_set)))
        });
        std::future::ready(reply.map_err(|error| error.to_string()))
    })
}

fn check_request(layout: Layout, request: &Request) -> Result<(), Rejection> {
    if request.name_hash != layout.name_hash {
        return Err(invalid(
            "call the method",
            format!("it belongs to the shards {:?}", layout.name),
        ));
    }
    if request.count != layout.count {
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
