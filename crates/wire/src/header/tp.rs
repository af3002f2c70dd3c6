//! The transport header, which carries the cluster name and round-trip probes.

use crate::error::DecodeErrorKind;
use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Reader, Writer};
use bytes::Bytes;

/// Transport header: the cluster of a message and an optional round-trip probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TpHeader {
    /// The [encoded](TpHeader::cluster_bytes) cluster name, or `None` for null. All messages of a
    /// channel share the buffer.
    pub cluster: Option<Bytes>,
    /// The round-trip probe, if any.
    pub rtt: Rtt,
}

impl TpHeader {
    /// Returns the form of a cluster name in this header and in message lists: the low byte of each
    /// UTF-16 code unit (JGroups `AsciiString`).
    #[must_use]
    pub fn cluster_bytes(name: &str) -> Bytes {
        name.encode_utf16().map(|unit| unit as u8).collect()
    }

    /// Writes the body of an ordinary header, one that names `cluster` and is not a probe.
    #[inline]
    pub(crate) fn encode_ordinary(cluster: &[u8], w: &mut impl Writer) {
        w.astr(Some(cluster));
        w.u8(0);
    }

    /// Consumes the body of an ordinary header for `cluster` if it is next in `r`, and returns
    /// whether it was.
    #[inline]
    pub(crate) fn skip_ordinary(cluster: &[u8], r: &mut Reader) -> bool {
        let Ok(len) = i16::try_from(cluster.len()) else { return false };
        let after_len = r.unread().strip_prefix(&len.to_be_bytes());
        matches!(after_len.and_then(|rest| rest.strip_prefix(cluster)), Some([0, ..]))
            && r.take(size_of::<i16>() + cluster.len() + 1, "cluster name").is_ok()
    }
}

/// The round-trip probe in a [`TpHeader`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rtt {
    /// Not a probe.
    None,
    /// A probe request with the index to echo.
    Request(i32),
    /// A probe response with the echoed index.
    Response(i32),
}

/// Matches `TpHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | astr | cluster |
/// | 1 | 0 ordinary, 1 probe request, 2 probe response |
/// | 4 | index, unless ordinary |
impl Encode for TpHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.astr(self.cluster.as_deref());
        match self.rtt {
            Rtt::None => w.u8(0),
            Rtt::Request(index) => {
                w.u8(1);
                w.i32(index);
            }
            Rtt::Response(index) => {
                w.u8(2);
                w.i32(index);
            }
        }
    }
}

impl Decode for TpHeader {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let cluster = r.astr("cluster name")?;
        let rtt = match r.u8("TP flag")? {
            0 => Rtt::None,
            1 => Rtt::Request(r.i32("RTT index")?),
            2 => Rtt::Response(r.i32("RTT index")?),
            n => return Err(r.error("TP flag", DecodeErrorKind::BadTag(u32::from(n)))),
        };
        Ok(TpHeader { cluster, rtt })
    }
}
