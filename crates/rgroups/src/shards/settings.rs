//! The configuration of a host.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use super::{Layout, Shard};

/// The error of a function that loads or saves a shard.
pub type TransferError = Box<dyn std::error::Error + Send + Sync>;

type Transfer<T> = Pin<Box<dyn Future<Output = Result<T, TransferError>> + Send>>;

/// The settings that all of a host's shards share.
pub(super) struct Settings<S> {
    pub(super) layout: Layout,
    pub(super) load: Box<dyn Fn(Shard) -> Transfer<S> + Send + Sync>,
    pub(super) save: Box<dyn Fn(Shard, Arc<S>) -> Transfer<()> + Send + Sync>,
    pub(super) transfer_limit: usize,
    pub(super) transfer_timeout: Duration,
    /// The limit of each method, in the order of their registration.
    pub(super) method_limits: Vec<usize>,
}
