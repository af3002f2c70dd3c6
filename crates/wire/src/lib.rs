//! The JGroups 5.5 wire format.
//!
//! This crate says what bytes mean and nothing else: it has no clock, no socket and no protocol
//! logic. Values own no copy of their encoding; a decoded payload is a slice of the buffer it came
//! from. Input from a peer never panics and never allocates more than its own bytes justify.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod address;
pub mod address_codec;
pub mod changes;
pub mod counter;
pub mod digest;
pub mod error;
pub mod exception;
pub mod flags;
pub mod frame;
#[doc(hidden)]
pub mod fuzzing;
pub mod header;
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
pub mod run;
pub mod show;
pub mod stable_payload;
pub mod tcp;
pub mod throwable;
mod unwritable;
mod value_codec;
pub mod version;
pub mod view;
pub mod view_digest;
pub mod wrapped;
pub mod writer;

pub use address::Address;
pub use address::IpAddress;
pub use address::Uuid;
pub use changes::Changes;
pub use counter::CounterAsk;
pub use counter::CounterOwner;
pub use counter::CounterPayload;
pub use counter::NamedCounter;
pub use digest::Digest;
pub use digest::RefDigest;
pub use digest::SeqnoList;
pub use digest::SeqnoPair;
pub use error::DecodeError;
pub use error::DecodeErrorKind;
pub use exception::Exception;
pub use flags::Flags;
pub use flags::Hints;
pub use frame::Frame;
pub use frame::FrameBody;
pub use frame::FrameWriter;
pub use header::Header;
pub use headers::Headers;
pub use ids::ProtId;
pub use join_rsp::JoinRsp;
pub use message::Body;
pub use message::Message;
pub use method_call::Method;
pub use method_call::MethodCall;
pub use object::Object;
pub use object::Value;
pub use ping::PingData;
pub use primitive::WriteExt;
pub use reader::Decoded;
pub use reader::MAX_MESSAGES;
pub use reader::Reader;
pub use run::RunStart;
pub use show::show_frame;
pub use stable_payload::StablePayload;
pub use stable_payload::StablePayloadKind;
pub use unwritable::Unwritable;
pub use unwritable::check_name;
pub use version::Version;
pub use view::DeltaView;
pub use view::MergeId;
pub use view::View;
pub use view::ViewId;
pub use view_digest::DigestKind;
pub use view_digest::ViewDigest;
pub use view_digest::ViewKind;
pub use wrapped::Wrapped;
pub use writer::Counter;
pub use writer::Decode;
pub use writer::Encode;
pub use writer::Writer;
