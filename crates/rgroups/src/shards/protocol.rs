//! The RPCs of shards (docs/reference/wire-format.md).

use std::time::Duration;

use bytes::Bytes;
use rgroups::codec::{Cbor, Codec, CodecError};
use rgroups::rpc::Method;
use serde::{Deserialize, Serialize, Serializer};

use super::Layout;
use super::pause::Activity;

/// The argument of a call by key.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(from = "(u64, u32, u32, Bytes, Bytes)")]
pub(super) struct Request {
    /// The hash of the name of the shards.
    pub(super) name_hash: u64,
    /// The caller's number of shards.
    pub(super) count: u32,
    /// The [nesting depth](super::nesting) of the call.
    pub(super) depth: u32,
    /// The key in CBOR.
    pub(super) key: Bytes,
    /// The arguments in the method's codec.
    pub(super) args: Bytes,
}

impl Serialize for Request {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.name_hash, self.count, self.depth, &self.key, &self.args).serialize(serializer)
    }
}

impl From<(u64, u32, u32, Bytes, Bytes)> for Request {
    fn from((name_hash, count, depth, key, args): (u64, u32, u32, Bytes, Bytes)) -> Self {
        Self { name_hash, count, depth, key, args }
    }
}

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
    /// The host with this address still owns the shard. The handler has not started.
    Redirect(u128),
    /// Earlier requests have used half of this one's time. The handler has not started.
    Overloaded,
    /// The host has this other number of shards. The handler has not started.
    Count(u32),
    /// The handler was cancelled, because the host has lost the shard or had to save it.
    Lost,
}

/// Returns the name of the RPC by which a successor claims a shard from its owner. The argument is the
/// shard's index in CBOR.
pub(super) fn claim_method(layout: Layout) -> String {
    format!("rgroups.shards.claim/{}", layout.name)
}

/// Returns the name of the RPC by which a [last host](super::last_hosts) asks a host of the shards `name` for its
/// activity. The argument is whether both host the same set, in CBOR.
pub(super) fn activity_method(name: &str) -> String {
    format!("rgroups.shards.activity/{name}")
}

/// Encodes the result of the [`activity_method`]. Times are in milliseconds.
pub(super) fn encode_activity(activity: Option<Activity>) -> Result<Bytes, CodecError> {
    let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    let fields = activity.map(|a| (a.least_depth, millis(a.age), millis(a.remaining)));
    Ok(Cbor::encode(&fields)?.into())
}

/// Returns `None` if the host is idle, or the result is malformed.
pub(super) fn decode_activity(result: &Bytes) -> Option<Activity> {
    let (least_depth, age, remaining) = Cbor::decode::<Option<(u32, u32, u32)>>(result).ok()??;
    let time = |millis: u32| Duration::from_millis(millis.into());
    Some(Activity { least_depth, age: time(age), remaining: time(remaining) })
}

/// Returns the RPC that carries the calls of `method`, and has its name. It has no limit, because requests that wait for a shard or for their key
/// must not hold up others. The host applies the method's limit after those waits.
pub(super) fn carrier<A, T, E, C>(method: Method<A, T, E, C>) -> Method<Request, Bytes, Rejection> {
    let carrier = Method::new(method.name()).limit(usize::MAX);
    if method.runs_to_completion() { carrier.run_to_completion() } else { carrier }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn activity_matches_its_vectors() {
        let [age, remaining] = [2, 300].map(Duration::from_millis);
        let busy = Some(Activity { least_depth: 1, age, remaining });
        for (activity, vector) in [(None, &b"\xf6"[..]), (busy, b"\x83\x01\x02\x19\x01\x2c")] {
            assert_eq!(encode_activity(activity).unwrap(), vector);
            assert_eq!(decode_activity(&Bytes::from_static(vector)), activity);
        }
    }

    #[test]
    fn messages_match_their_vectors() {
        let request =
            Request { name_hash: 9, count: 256, depth: 1, key: "k".into(), args: "a".into() };
        let vector = b"\x85\x09\x19\x01\x00\x01\x41k\x41a";
        assert_eq!(Cbor::encode(&request).unwrap(), vector);
        assert_eq!(Cbor::decode::<Request>(vector).unwrap(), request);
        for (rejection, vector) in [
            (Rejection::Handler("e".into()), &b"\xa1\x67handler\x41e"[..]),
            (Rejection::Invalid("i".into()), b"\xa1\x67invalid\x61i"),
            (Rejection::Unavailable("u".into()), b"\xa1\x6bunavailable\x61u"),
            (Rejection::Redirect(1 << 64), b"\xa1\x68redirect\xc2\x49\x01\0\0\0\0\0\0\0\0"),
            (Rejection::Overloaded, b"\x6aoverloaded"),
            (Rejection::Count(7), b"\xa1\x65count\x07"),
            (Rejection::Lost, b"\x64lost"),
        ] {
            assert_eq!(Cbor::encode(&rejection).unwrap(), vector);
            assert_eq!(Cbor::decode::<Rejection>(vector).unwrap(), rejection);
        }
    }
}
