//! Response filters.

use super::service::value_of;
use crate::panic::{CatchDrop, contain};
use crate::{Address, ObjectValue};
use rgroups_core::services::rpc;
use rgroups_core::services::rpc::Reply;
use std::sync::Arc;

/// Selects the responses that count for an RPC (JGroups `RspFilter`).
///
/// With [`Wait::First`](super::Wait::First), the RPC completes at the first accepted response. The
/// result for a rejected response is [`RpcError::Rejected`](super::RpcError::Rejected).
///
/// The filter runs on the channel's driver thread, so it must not block. A panic counts as a
/// rejection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter(pub(super) rpc::Filter);

impl Filter {
    /// Creates a filter for the results of `method`. A response that fails to decode is accepted, so
    /// that its entry reports the decoding error.
    pub fn new<A, T: serde::de::DeserializeOwned, E, C: crate::codec::Codec>(
        _method: super::Method<A, T, E, C>,
        accepts: impl Fn(Address, T) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::of_values(move |from, value| match value {
            ObjectValue::ByteArray(bytes) => C::decode(&bytes).map_or(true, |v| accepts(from, v)),
            _ => true,
        })
    }

    /// Creates a filter for RPCs with JGroups values or bytes. Bytes are passed as
    /// [`ObjectValue::ByteArray`].
    pub fn of_values(
        accepts: impl Fn(Address, ObjectValue) -> bool + Send + Sync + 'static,
    ) -> Self {
        let accepts = CatchDrop::new(accepts);
        Self(rpc::Filter(Arc::new(move |from, reply: &Reply| {
            let run_filter = || accepts(Address(from), value_of(reply.clone()));
            contain(run_filter).unwrap_or(false)
        })))
    }
}
