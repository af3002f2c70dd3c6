//! Protocol headers.
//!
//! Headers have no length prefix, so the end of an unknown one must be [inferred](crate::foreign). A
//! single enum therefore covers the JGroups 5.5 header classes listed in [`class`], including those
//! of protocols that rgroups does not implement.
//!
//! A header is encoded as an i16 magic id, which identifies its class, followed by the body. The
//! preceding i16 protocol id belongs to the message encoding. Each protocol's types and layouts are
//! in a separate file.

mod auth;
pub mod class;
mod compress;
mod correlator;
mod custom;
mod encrypt;
mod fc;
mod fd_sock;
mod frag;
mod gms;
mod kinds;
mod label;
mod merge3;
mod nakack;
mod ping;
mod relay;
mod rsvp;
mod sequencer;
mod small;
mod stable;
mod state;
mod tp;
mod unicast;
mod verify;

pub use auth::AuthToken;
pub use compress::CompressHeader;
pub use correlator::{CorrelatorHeader, CorrelatorKind};
pub use custom::CustomHeader;
pub use encrypt::{DhHeader, EncryptHeader, EncryptKind};
pub use fc::FcHeader;
pub use fd_sock::{FdSock2Header, FdSock2Kind, FdSockCache, FdSockHeader};
pub use frag::{Frag3Header, FragHeader};
pub use gms::{GmsHeader, GmsKind};
pub use label::Label;
pub use merge3::Merge3Header;
pub use nakack::NakAckHeader;
pub use ping::{PingHeader, PingKind};
pub use relay::RelayHeader;
pub use rsvp::{RsvpHeader, RsvpKind};
pub use sequencer::{Sequencer2Header, SequencerHeader, SequencerKind};
pub use small::{DaisyHeader, ForkHeader, InfoHeader};
pub use stable::{StableHeader, StableKind};
pub use state::{StateTransferHeader, StateTransferKind, StreamingHeader, StreamingKind};
pub use tp::{Rtt, TpHeader};
pub use unicast::UnicastHeader;
pub use verify::{VerifyHeader, VerifyKind};

use crate::error::DecodeErrorKind;
use crate::foreign::{Class, ForeignHeader};
use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Extension, ProtId, Reader, Writer};
use alloc::boxed::Box;

/// A protocol header.
///
/// The variant determines the magic id. Where two classes share one body layout, the protocol id
/// selects the class.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Header {
    /// The transport header with the cluster name (magic 60).
    Tp(TpHeader),
    /// Discovery protocols (magic 53).
    Ping(PingHeader),
    /// MERGE3 (magic 75).
    Merge3(Box<Merge3Header>),
    /// FD_SOCK (magic 51).
    FdSock(Box<FdSockHeader>),
    /// FD_SOCK2 (magic 93).
    FdSock2(Box<FdSock2Header>),
    /// A failure detection heartbeat, without a body (magic 62).
    Heartbeat,
    /// VERIFY_SUSPECT (magic 54) or VERIFY_SUSPECT2 (magic 94), selected by protocol id.
    Verify(VerifyHeader),
    /// NAKACK2 (magic 78), or NAKACK3 and NAKACK4 (magic 99), selected by protocol id.
    NakAck(NakAckHeader),
    /// UNICAST3 (magic 82) or UNICAST4 (magic 100), selected by protocol id.
    Unicast(UnicastHeader),
    /// STABLE (magic 56).
    Stable(StableHeader),
    /// GMS (magic 55).
    Gms(Box<GmsHeader>),
    /// MFC and UFC (magic 59).
    Fc(FcHeader),
    /// FRAG2 and FRAG4 (magic 52).
    Frag(FragHeader),
    /// FRAG3 (magic 91).
    Frag3(Box<Frag3Header>),
    /// RSVP (magic 76).
    Rsvp(RsvpHeader),
    /// STATE_TRANSFER (magic 57).
    StateTransfer(Box<StateTransferHeader>),
    /// STATE and STATE_SOCK (magic 65).
    Streaming(Box<StreamingHeader>),
    /// SEQUENCER (magic 61).
    Sequencer(SequencerHeader),
    /// SEQUENCER2 (magic 86).
    Sequencer2(Sequencer2Header),
    /// COMPRESS (magic 58).
    Compress(CompressHeader),
    /// BATCH2, without a body (magic 96).
    Batch2,
    /// AUTH (magic 66). `None` means that there is no token.
    Auth(Option<Box<AuthToken>>),
    /// An RPC request or response (magic 67, or 68 with excluded members).
    Correlator(CorrelatorHeader),
    /// DAISYCHAIN (magic 69).
    Daisy(Box<DaisyHeader>),
    /// COUNTER, without a body (magic 74). All data is in the payload.
    Counter,
    /// RELAY2 and RELAY3 (magic 80).
    Relay(Box<RelayHeader>),
    /// FORK (magic 83).
    Fork(Box<ForkHeader>),
    /// The start time of a performance measurement (magic 84).
    Perf(i64),
    /// SYM_ENCRYPT and ASYM_ENCRYPT (magic 88).
    Encrypt(Box<EncryptHeader>),
    /// DH_KEY_EXCHANGE (magic 92).
    Dh(Box<DhHeader>),
    /// The eight timestamps of a round-trip measurement (magic 97).
    RoundTrip(Box<[i64; 8]>),
    /// Informational key-value pairs (magic 101).
    Info(InfoHeader),
    /// An encoded [`CustomHeader`] (magic 21063).
    Custom(Box<bytes::Bytes>),
    /// A header of a class that a Java application defines.
    Foreign(Box<ForeignHeader>),
    /// An [envelope](crate::envelope) (magic 88 under [`ProtId::ENVELOPE`]).
    Envelope(Extension),
}

impl Header {
    /// Returns the magic id of the class that protocol `prot` uses for this header.
    #[must_use]
    pub fn magic(&self, prot: ProtId) -> i16 {
        match self {
            Header::FdSock(_) => class::FD_SOCK,
            Header::Frag(_) => class::FRAG,
            Header::Ping(_) => class::PING,
            Header::Verify(_) if prot == ProtId::VERIFY_SUSPECT => class::VERIFY_SUSPECT,
            Header::Gms(_) => class::GMS,
            Header::Stable(_) => class::STABLE,
            Header::StateTransfer(_) => class::STATE_TRANSFER,
            Header::Compress(_) => class::COMPRESS,
            Header::Fc(_) => class::FLOW_CONTROL,
            Header::Tp(_) => class::TP,
            Header::Sequencer(_) => class::SEQUENCER,
            Header::Heartbeat => class::HEARTBEAT,
            Header::Streaming(_) => class::STREAMING_STATE,
            Header::Auth(_) => class::AUTH,
            Header::Correlator(h) if h.excluded.is_none() => class::CORRELATOR,
            Header::Correlator(_) => class::CORRELATOR_EXCLUDING,
            Header::Daisy(_) => class::DAISYCHAIN,
            Header::Counter => class::COUNTER,
            Header::Merge3(_) => class::MERGE3,
            Header::Rsvp(_) => class::RSVP,
            Header::NakAck(_) if prot == ProtId::NAKACK2 => class::NAKACK2,
            Header::Relay(_) => class::RELAY,
            Header::Unicast(_) if prot == ProtId::UNICAST3 => class::UNICAST3,
            Header::Fork(_) => class::FORK,
            Header::Perf(_) => class::PERF,
            Header::Sequencer2(_) => class::SEQUENCER2,
            Header::Encrypt(_) | Header::Envelope(_) => class::ENCRYPT,
            Header::Frag3(_) => class::FRAG3,
            Header::Dh(_) => class::DH_KEY_EXCHANGE,
            Header::FdSock2(_) => class::FD_SOCK2,
            Header::Verify(_) => class::VERIFY_SUSPECT2,
            Header::Batch2 => class::BATCH2,
            Header::RoundTrip(_) => class::ROUND_TRIP,
            Header::NakAck(_) => class::NAKACK4,
            Header::Unicast(_) => class::UNICAST4,
            Header::Info(_) => class::INFO,
            Header::Custom(_) => class::CUSTOM,
            Header::Foreign(h) => h.magic,
        }
    }

    /// Writes the magic id and the body, as a header of protocol `prot`.
    #[inline]
    pub fn encode(&self, prot: ProtId, w: &mut impl Writer) {
        w.i16(self.magic(prot));
        // The headers of ordinary traffic are kept apart from the code of all the others.
        match self {
            Header::Tp(h) => h.encode(w),
            Header::NakAck(h) => h.encode(w),
            Header::Unicast(h) => h.encode(w),
            Header::Rsvp(h) => h.encode(w),
            Header::Correlator(h) => h.encode(w),
            other => other.encode_any(w),
        }
    }

    #[inline(never)]
    fn encode_any(&self, w: &mut impl Writer) {
        match self {
            Header::Tp(h) => h.encode(w),
            Header::Ping(h) => h.encode(w),
            Header::Merge3(h) => h.encode(w),
            Header::FdSock(h) => h.encode(w),
            Header::FdSock2(h) => h.encode(w),
            Header::Verify(h) => h.encode(w),
            Header::NakAck(h) => h.encode(w),
            Header::Unicast(h) => h.encode(w),
            Header::Stable(h) => h.encode(w),
            Header::Gms(h) => h.encode(w),
            Header::Fc(h) => h.encode(w),
            Header::Frag(h) => h.encode(w),
            Header::Frag3(h) => h.encode(w),
            Header::Rsvp(h) => h.encode(w),
            Header::StateTransfer(h) => h.encode(w),
            Header::Streaming(h) => h.encode(w),
            Header::Sequencer(h) => h.encode(w),
            Header::Sequencer2(h) => h.encode(w),
            Header::Compress(h) => h.encode(w),
            Header::Auth(h) => w.opt(h.as_deref()),
            Header::Correlator(h) => h.encode(w),
            Header::Daisy(h) => h.encode(w),
            Header::Relay(h) => h.encode(w),
            Header::Fork(h) => h.encode(w),
            Header::Perf(start) => w.i64(*start),
            Header::Encrypt(h) => h.encode(w),
            Header::Envelope(h) => h.encode(w),
            Header::Dh(h) => h.encode(w),
            Header::RoundTrip(times) => times.iter().for_each(|t| w.i64(*t)),
            Header::Info(h) => h.encode(w),
            Header::Custom(body) => custom::encode(body, w),
            Header::Foreign(h) => w.put(&h.bytes),
            Header::Heartbeat | Header::Batch2 | Header::Counter => {}
        }
    }

    /// Reads the body of the header class `magic`, as a header of protocol `prot`.
    ///
    /// A foreign class is an error unless `r` has its decoder.
    #[inline]
    pub fn decode(prot: ProtId, magic: i16, r: &mut Reader) -> Decoded<Self> {
        Ok(match magic {
            class::TP => Header::Tp(Decode::decode(r)?),
            class::CORRELATOR | class::CORRELATOR_EXCLUDING => Header::Correlator(
                CorrelatorHeader::decode(magic == class::CORRELATOR_EXCLUDING, r)?,
            ),
            class::RSVP => Header::Rsvp(Decode::decode(r)?),
            class::NAKACK2 | class::NAKACK4 => Header::NakAck(Decode::decode(r)?),
            class::UNICAST3 | class::UNICAST4 => Header::Unicast(Decode::decode(r)?),
            class::ENCRYPT if prot == ProtId::ENVELOPE => Header::Envelope(Decode::decode(r)?),
            _ => Self::decode_other(prot, magic, r)?,
        })
    }

    /// Decodes a header that ordinary traffic does not have.
    #[inline(never)]
    fn decode_other(prot: ProtId, magic: i16, r: &mut Reader) -> Decoded<Self> {
        let field = prot.name().unwrap_or("header");
        Ok(match magic {
            class::FD_SOCK => Header::FdSock(Box::new(Decode::decode(r)?)),
            class::FRAG => Header::Frag(Decode::decode(r)?),
            class::PING => Header::Ping(Decode::decode(r)?),
            class::VERIFY_SUSPECT | class::VERIFY_SUSPECT2 => Header::Verify(Decode::decode(r)?),
            class::GMS => Header::Gms(Box::new(Decode::decode(r)?)),
            class::STABLE => Header::Stable(Decode::decode(r)?),
            class::STATE_TRANSFER => Header::StateTransfer(Box::new(Decode::decode(r)?)),
            class::COMPRESS => Header::Compress(Decode::decode(r)?),
            class::FLOW_CONTROL => Header::Fc(Decode::decode(r)?),
            class::SEQUENCER => Header::Sequencer(Decode::decode(r)?),
            class::HEARTBEAT => Header::Heartbeat,
            class::STREAMING_STATE => Header::Streaming(Box::new(Decode::decode(r)?)),
            class::AUTH => Header::Auth(r.opt("AUTH token")?.map(Box::new)),
            class::DAISYCHAIN => Header::Daisy(Box::new(Decode::decode(r)?)),
            class::COUNTER => Header::Counter,
            class::MERGE3 => Header::Merge3(Box::new(Decode::decode(r)?)),
            class::RELAY => Header::Relay(Box::new(Decode::decode(r)?)),
            class::FORK => Header::Fork(Box::new(Decode::decode(r)?)),
            class::PERF => Header::Perf(r.i64("start time")?),
            class::ENCRYPT => Header::Encrypt(Box::new(Decode::decode(r)?)),
            class::DH_KEY_EXCHANGE => Header::Dh(Box::new(Decode::decode(r)?)),
            class::ROUND_TRIP => {
                let mut times = Box::new([0; 8]);
                for t in times.iter_mut() {
                    *t = r.i64("round trip time")?;
                }
                Header::RoundTrip(times)
            }
            class::INFO => Header::Info(Decode::decode(r)?),
            class::SEQUENCER2 => Header::Sequencer2(Decode::decode(r)?),
            class::FRAG3 => Header::Frag3(Box::new(Decode::decode(r)?)),
            class::FD_SOCK2 => Header::FdSock2(Box::new(Decode::decode(r)?)),
            class::BATCH2 => Header::Batch2,
            class::CUSTOM => Header::Custom(custom::decode(r)?),
            _ => {
                let unknown = DecodeErrorKind::UnknownHeader(magic);
                let body = r.foreign_body(Class::Magic(magic), field, unknown)?;
                let bytes = bytes::Bytes::copy_from_slice(&body);
                Header::Foreign(Box::new(ForeignHeader { magic, bytes, is_inferred: false }))
            }
        })
    }
}
