//! Which answers count.

use super::service::value_of;
use crate::{Address, ObjectValue};
use rgroups_core::services::rpc;
use rgroups_core::services::rpc::Reply;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Says which values count for a call (JGroups' `RspFilter`): with [`Wait::First`](super::Wait::First) the call
/// ends with the first one that it accepts. The row of any other is
/// [`RpcError::Rejected`](super::RpcError::Rejected).
///
/// It runs on the thread of the channel, so it must return at once. One that panics has not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter(pub(super) rpc::Filter);

impl Filter {
    /// For typed calls. An answer that is no `T` is let through, so that its row says what is wrong with it.
    #[cfg(feature = "rpc")]
    pub fn new<T: serde::de::DeserializeOwned>(
        accepts: impl Fn(Address, T) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::of_values(move |from, value| match value {
            ObjectValue::ByteArray(bytes) => {
                super::typed::read(&bytes).map_or(true, |v| accepts(from, v))
            }
            _ => true,
        })
    }

    /// For calls with values, and with bytes, which come as [`ObjectValue::ByteArray`].
    pub fn of_values(
        accepts: impl Fn(Address, ObjectValue) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self(rpc::Filter(Arc::new(move |from, reply: &Reply| {
            let asked = || accepts(Address(from), value_of(reply.clone()));
            catch_unwind(AssertUnwindSafe(asked)).unwrap_or(false)
        })))
    }
}
