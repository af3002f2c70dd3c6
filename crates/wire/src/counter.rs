//! Payloads of the COUNTER protocol, whose header has no body.
//!
//! Each payload is carried in a `BytesMessage` and starts with two bytes: request or response, then
//! the type. Matches `COUNTER.requestToBuffer` and `COUNTER.responseToBuffer`.

use crate::address_codec::{decode_addr, encode_addr};
use crate::error::DecodeErrorKind;
use crate::primitive::WriteExt;
use crate::{Address, Decode, Decoded, Encode, Reader, Writer};
use alloc::string::String;
use alloc::vec::Vec;

/// A COUNTER request or response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CounterPayload {
    /// A request to the coordinator to perform an operation and reply.
    Ask {
        /// The requester and its request id.
        owner: CounterOwner,
        /// The name of the counter.
        name: String,
        /// The operation to perform.
        ask: CounterOperation,
    },
    /// A counter value, sent by the coordinator to a backup. The backup applies it only if the
    /// version is higher than its own.
    Update(NamedCounter),
    /// The counters of a new coordinator, multicast to ask the members for newer values.
    Reconcile(Vec<NamedCounter>),
    /// A multicast from a new coordinator that asks the members to resend their pending requests.
    ResendPending,
    /// The response to a successful request.
    Value {
        /// The requester and its request id.
        owner: CounterOwner,
        /// The counter value. For compare-and-set, this is the value before the operation.
        value: i64,
        /// The counter version.
        version: i64,
    },
    /// The response to a failed request.
    Failed {
        /// The requester and its request id.
        owner: CounterOwner,
        /// The error message.
        error: Option<String>,
    },
    /// The response to `Reconcile`: the counters for which the sender has a newer version.
    ReconcileResponse(Vec<NamedCounter>),
    /// The result of a Java update function. The result is a Java object and is not decoded.
    FunctionResult {
        /// The requester and its request id.
        owner: CounterOwner,
    },
}

/// The identity of a request: the requester and its request id (JGroups `Owner`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterOwner {
    /// The requester. JGroups may send null.
    pub member: Option<Address>,
    /// The request id, assigned by the requester.
    pub request: i64,
}

/// A counter operation requested of the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterOperation {
    /// Returns the value, first creating the counter with the given value if it does not exist.
    GetOrCreate(i64),
    /// Deletes the counter. JGroups sends no response.
    Delete,
    /// Sets the counter to the given value.
    Set(i64),
    /// Sets the counter to `update` if its value is `expected`.
    CompareAndSet {
        /// The required current value.
        expected: i64,
        /// The new value.
        update: i64,
    },
    /// Adds the given delta. A delta of 0 changes neither the value nor the version.
    AddAndGet(i64),
    /// Applies a Java update function, which only a JGroups member can execute.
    Function,
}

/// A counter with its value and version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedCounter {
    /// The name of the counter.
    pub name: String,
    /// The current value.
    pub value: i64,
    /// The version, which is 1 for a new counter and increases with every change.
    pub version: i64,
}

const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
/// Minimum encoded size of a name, value and version, in bytes.
const MIN_COUNTER_LEN: usize = 3;

/// The first byte is 1 for a request and 2 for a response. The second byte is the type, and the
/// body follows. An owner is an addr and a clong request id; values and versions are clongs.
///
/// | bytes | JGroups type | body |
/// |-------|--------------|------|
/// | 1, 0 | GET_OR_CREATE | owner, str name, initial value |
/// | 1, 1 | DELETE | owner, str name |
/// | 1, 2 | SET | owner, str name, value |
/// | 1, 3 | COMPARE_AND_SET | owner, str name, expected value, new value |
/// | 1, 4 | ADD_AND_GET | owner, str name, delta |
/// | 1, 5 | UPDATE | str name, value, version |
/// | 1, 6 | RECONCILE | i32 n, n str names, n values, n versions |
/// | 1, 7 | RESEND_PENDING_REQUESTS | none |
/// | 1, 8 | UPDATE_FUNCTION | owner, str name, Java object |
/// | 2, 0 | VALUE | owner, value, version |
/// | 2, 1 | EXCEPTION | owner, str error |
/// | 2, 2 | RECONCILE | same as the request |
/// | 2, 3 | UPDATE_FUNCTION | owner, Java object |
impl Encode for CounterPayload {
    fn encode(&self, w: &mut impl Writer) {
        let (kind, subtype) = self.tags();
        w.u8(kind);
        w.u8(subtype);
        match self {
            CounterPayload::Ask { owner, name, ask } => {
                owner.encode(w);
                w.str(Some(name));
                match ask {
                    CounterOperation::GetOrCreate(v)
                    | CounterOperation::Set(v)
                    | CounterOperation::AddAndGet(v) => {
                        w.clong(*v);
                    }
                    CounterOperation::CompareAndSet { expected, update } => {
                        w.clong(*expected);
                        w.clong(*update);
                    }
                    CounterOperation::Delete | CounterOperation::Function => {}
                }
            }
            CounterPayload::Update(c) => {
                w.str(Some(&c.name));
                w.clong(c.value);
                w.clong(c.version);
            }
            CounterPayload::Reconcile(list) | CounterPayload::ReconcileResponse(list) => {
                encode_list(list, w)
            }
            CounterPayload::ResendPending => {}
            CounterPayload::Value { owner, value, version } => {
                owner.encode(w);
                w.clong(*value);
                w.clong(*version);
            }
            CounterPayload::Failed { owner, error } => {
                owner.encode(w);
                w.str(error.as_deref());
            }
            CounterPayload::FunctionResult { owner } => owner.encode(w),
        }
    }
}

impl CounterPayload {
    fn tags(&self) -> (u8, u8) {
        match self {
            CounterPayload::Ask { ask, .. } => (
                REQUEST,
                match ask {
                    CounterOperation::GetOrCreate(_) => 0,
                    CounterOperation::Delete => 1,
                    CounterOperation::Set(_) => 2,
                    CounterOperation::CompareAndSet { .. } => 3,
                    CounterOperation::AddAndGet(_) => 4,
                    CounterOperation::Function => 8,
                },
            ),
            CounterPayload::Update(_) => (REQUEST, 5),
            CounterPayload::Reconcile(_) => (REQUEST, 6),
            CounterPayload::ResendPending => (REQUEST, 7),
            CounterPayload::Value { .. } => (RESPONSE, 0),
            CounterPayload::Failed { .. } => (RESPONSE, 1),
            CounterPayload::ReconcileResponse(_) => (RESPONSE, 2),
            CounterPayload::FunctionResult { .. } => (RESPONSE, 3),
        }
    }
}

impl Decode for CounterPayload {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let kind = r.u8("COUNTER kind")?;
        let subtype = r.u8("COUNTER type")?;
        Ok(match (kind, subtype) {
            (REQUEST, 0..=4 | 8) => {
                let owner = CounterOwner::decode(r)?;
                let name = read_name(r)?;
                let ask = match subtype {
                    0 => CounterOperation::GetOrCreate(r.clong("initial value")?),
                    1 => CounterOperation::Delete,
                    2 => CounterOperation::Set(r.clong("value")?),
                    3 => CounterOperation::CompareAndSet {
                        expected: r.clong("expected value")?,
                        update: r.clong("update")?,
                    },
                    4 => CounterOperation::AddAndGet(r.clong("delta")?),
                    _ => {
                        // Skip the function, which is a Java object.
                        r.rest();
                        CounterOperation::Function
                    }
                };
                CounterPayload::Ask { owner, name, ask }
            }
            (REQUEST, 5) => CounterPayload::Update(NamedCounter {
                name: read_name(r)?,
                value: r.clong("value")?,
                version: r.clong("version")?,
            }),
            (REQUEST, 6) => CounterPayload::Reconcile(decode_list(r)?),
            (REQUEST, 7) => CounterPayload::ResendPending,
            (RESPONSE, 0) => CounterPayload::Value {
                owner: CounterOwner::decode(r)?,
                value: r.clong("value")?,
                version: r.clong("version")?,
            },
            (RESPONSE, 1) => {
                CounterPayload::Failed { owner: CounterOwner::decode(r)?, error: r.str("error")? }
            }
            (RESPONSE, 2) => CounterPayload::ReconcileResponse(decode_list(r)?),
            (RESPONSE, 3) => {
                let owner = CounterOwner::decode(r)?;
                r.rest();
                CounterPayload::FunctionResult { owner }
            }
            _ => {
                let tag = u32::from(kind) << 8 | u32::from(subtype);
                return Err(r.error("COUNTER type", DecodeErrorKind::BadTag(tag)));
            }
        })
    }
}

/// addr member, clong request id. Matches `Owner.writeTo`.
impl Encode for CounterOwner {
    fn encode(&self, w: &mut impl Writer) {
        encode_addr(self.member.as_ref(), w);
        w.clong(self.request);
    }
}

impl Decode for CounterOwner {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(CounterOwner { member: decode_addr(r)?, request: r.clong("request id")? })
    }
}

fn read_name(r: &mut Reader) -> Decoded<String> {
    r.str("counter name")?.ok_or_else(|| r.error("counter name", DecodeErrorKind::BadValue))
}

/// Writes an i32 count, then all names, all values and all versions. Matches
/// `COUNTER.writeReconciliation`.
fn encode_list(list: &[NamedCounter], w: &mut impl Writer) {
    w.i32(list.len() as i32);
    list.iter().for_each(|c| w.str(Some(&c.name)));
    list.iter().for_each(|c| w.clong(c.value));
    list.iter().for_each(|c| w.clong(c.version));
}

fn decode_list(r: &mut Reader) -> Decoded<Vec<NamedCounter>> {
    let n = r.i32("counters")?;
    let n = r.count(i64::from(n), MIN_COUNTER_LEN, "counters")?;
    let mut list = Vec::new();
    for _ in 0..n {
        list.push(NamedCounter { name: read_name(r)?, value: 0, version: 0 });
    }
    for c in &mut list {
        c.value = r.clong("value")?;
    }
    for c in &mut list {
        c.version = r.clong("version")?;
    }
    Ok(list)
}
