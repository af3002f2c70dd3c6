//! Codecs for the JGroups 5.5 wire format.
//!
//! This crate only encodes and decodes: it has no clock, no I/O and no protocol logic. Decoded
//! values do not retain their encoding, and a decoded payload is a slice of the input buffer.
//! Decoding untrusted input never panics, and its memory use is proportional to the input length.
//!
//! `docs/reference/wire-format.md` describes the format and the notation (`cint`, `str`, `addr`, ...) used in
//! the layout tables of this crate.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod address;
pub mod address_codec;
pub mod changes;
mod context;
pub mod counter;
pub mod digest;
pub mod envelope;
pub mod error;
pub mod exception;
pub mod flags;
pub mod foreign;
pub mod frame;
#[doc(hidden)]
pub mod fuzzing;
pub mod header;
pub mod header_block;
pub mod headers;
pub mod ids;
pub mod java_map;
mod java_stream;
pub mod join_rsp;
pub mod layout;
pub mod message;
mod message_codec;
pub mod method_call;
pub mod mping;
pub mod object;
mod object_codec;
pub mod ping;
pub mod primitive;
pub mod reader;
pub mod route;
pub mod run;
pub mod session;
pub mod show;
pub mod stable_payload;
pub mod tcp;
pub mod throwable;
mod validate;
mod value_codec;
pub mod version;
pub mod view;
pub mod view_digest;
pub mod wrapped;
pub mod writer;
pub mod zlib;

pub use address::{Address, IpAddress, Uuid};
pub use changes::Changes;
pub use context::Context;
pub use counter::{CounterOperation, CounterOwner, CounterPayload, NamedCounter};
pub use digest::{Digest, RefDigest, SeqnoList, SeqnoPair};
pub use envelope::Extension;
pub use error::{DecodeError, DecodeErrorKind};
pub use exception::Exception;
pub use flags::{Flags, Hints};
pub use frame::{Frame, FrameBody, FrameWriter};
pub use header::{CustomHeader, Header};
pub use headers::Headers;
pub use ids::ProtId;
pub use join_rsp::JoinRsp;
pub use message::{Body, Message};
pub use method_call::{Method, MethodCall};
pub use object::{Object, Value};
pub use ping::PingData;
pub use primitive::WriteExt;
pub use reader::{Decoded, MAX_MESSAGES, Reader};
pub use run::{Payloads, RunDest, RunFragment, RunStart, seqno_header};
pub use show::show_frame;
pub use stable_payload::{StablePayload, StablePayloadKind};
pub use validate::{EncodeError, check_name};
pub use version::Version;
pub use view::{DeltaView, MergeId, View, ViewId};
pub use view_digest::{DigestKind, ViewDigest, ViewKind};
pub use wrapped::Wrapped;
pub use writer::{Counter, Decode, Encode, Writer};
