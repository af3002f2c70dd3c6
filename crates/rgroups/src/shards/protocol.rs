//! The RPC that carries a call by key (docs/reference/wire-format.md). It has the name of the application's method.

use bytes::Bytes;
use rgroups::rpc::Method;
use serde::{Deserialize, Serialize};

/// The name and the count of the shards, the key in CBOR, and the arguments in the method's codec.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Request(pub(super) String, pub(super) u32, pub(super) Bytes, pub(super) Bytes);

/// Why a host has no result for a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Rejection {
    /// The handler has returned this encoded error.
    Handler(Bytes),
    /// The key, the arguments or the result could not be converted, for this reason.
    Invalid(String),
    /// The host does not serve the shard now, for this reason. The handler has not started.
    Unavailable(String),
    /// Earlier requests have used half of this one's time. The handler has not started.
    Overloaded,
    /// The host has this other number of shards. The handler has not started.
    Count(u32),
    /// The handler was cancelled, because the host has lost the shard.
    Lost,
}

/// Returns the RPC for `method`. It has no limit, because requests that wait for a shard or for their key
/// must not hold up others. The host applies the method's limit after those waits.
pub(super) fn carrier<A, T, E, C>(method: Method<A, T, E, C>) -> Method<Request, Bytes, Rejection> {
    let carrier = Method::new(method.name()).limit(usize::MAX);
    if method.runs_to_completion() { carrier.run_to_completion() } else { carrier }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups::codec::{Cbor, Codec};

    #[test]
    fn messages_match_their_vectors() {
        let request = Request("s".into(), 256, "k".into(), "a".into());
        let vector = b"\x84\x61s\x19\x01\x00\x41k\x41a";
        assert_eq!(Cbor::encode(&request).unwrap(), vector);
        assert_eq!(Cbor::decode::<Request>(vector).unwrap(), request);
        for (rejection, vector) in [
            (Rejection::Handler("e".into()), &b"\xa1\x67handler\x41e"[..]),
            (Rejection::Invalid("i".into()), b"\xa1\x67invalid\x61i"),
            (Rejection::Unavailable("u".into()), b"\xa1\x6bunavailable\x61u"),
            (Rejection::Overloaded, b"\x6aoverloaded"),
            (Rejection::Count(7), b"\xa1\x65count\x07"),
            (Rejection::Lost, b"\x64lost"),
        ] {
            assert_eq!(Cbor::encode(&rejection).unwrap(), vector);
            assert_eq!(Cbor::decode::<Rejection>(vector).unwrap(), rejection);
        }
    }
}
