//! The *depth* of a call by key: 0, or one more than that of the request whose handler makes the call.
//!
//! A handover waits for the shard's handlers, which may wait for their own calls to shards that are also being
//! handed over. Such a shard therefore still admits a request that is deeper than one of its running handlers.
//! No handler starts at the least running depth, so that depth keeps rising, and nested calls cannot postpone
//! the handover for ever.
//!
//! The depth only spares a handover the [pauses](super::pause) that end without success. It is 0 for a call from
//! another task or through a plain RPC.

tokio::task_local! {
    /// The depth of the request whose handler is being polled.
    static DEPTH: u32;
}

/// Runs the handler of a request with this depth.
pub(super) fn scope<F: Future>(depth: u32, handler: F) -> impl Future<Output = F::Output> {
    DEPTH.scope(depth, handler)
}

/// Returns the depth of a call that the current task makes.
pub(super) fn depth_of_call() -> u32 {
    DEPTH.try_with(|depth| depth.saturating_add(1)).unwrap_or(0)
}
