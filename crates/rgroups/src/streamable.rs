//! The headers and payloads that a Java application defines (JGroups `Streamable`).
//!
//! JGroups writes a `Header`, a `SizeStreamable` payload and a `Streamable` RPC argument without a
//! length. Pass a `Decoder` for each such class to
//! `ChannelBuilder::decoders`. A message with any other class is
//! [skipped](crate::Event::MessageSkipped).
//!
//! `Reader` corresponds to Java's `DataInput`, and `Writer` and `WriteExt` to `DataOutput`. They
//! include the encodings of JGroups' `Bits`. These items need the cargo feature `unstable`.

#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use rgroups_wire::foreign::Decoder;
pub use rgroups_wire::foreign::{Class, Streamable};
#[cfg(feature = "unstable")]
pub use rgroups_wire::{DecodeError, Reader, WriteExt, Writer};
