//! The headers and payloads that a Java application defines (JGroups `Streamable`).
//!
//! JGroups writes a `Header`, a `SizeStreamable` payload and a `Streamable` RPC argument without a
//! length. Pass a [`Decoder`] for each such class to
//! [`ChannelBuilder::decoders`](crate::ChannelBuilder::decoders). A message with any other class is
//! [skipped](crate::Event::MessageSkipped).
//!
//! [`Reader`] corresponds to Java's `DataInput`, and [`Writer`] and [`WriteExt`] to `DataOutput`. They
//! include the encodings of JGroups' `Bits`.

pub use rgroups_wire::foreign::{Class, Decoder, Streamable};
pub use rgroups_wire::{DecodeError, Reader, WriteExt, Writer};
