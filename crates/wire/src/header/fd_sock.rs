//! The headers of the socket-based failure detectors FD_SOCK and FD_SOCK2.

use super::kinds::wire_kinds;
use crate::address_codec::{decode_addr, decode_addr_seq, encode_addr};
use crate::primitive::WriteExt;
use crate::{Address, Decode, Decoded, Encode, IpAddress, Reader, Writer};
use alloc::string::String;
use alloc::vec::Vec;

/// The header of the older FD_SOCK protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FdSockHeader {
    /// The message kind, from 10 (SUSPECT) to 15 (GET_CACHE_RSP).
    pub kind: u8,
    /// The member that the message refers to.
    pub member: Option<Address>,
    /// The socket address of that member.
    pub socket: Option<IpAddress>,
    /// Suspected members.
    pub members: Vec<Address>,
}

impl FdSockHeader {
    /// Reports suspected members.
    pub const SUSPECT: u8 = 10;
    /// Withdraws a suspicion.
    pub const UNSUSPECT: u8 = 11;
    /// Requests the socket address of a member.
    pub const WHO_HAS_SOCK: u8 = 12;
    /// Announces the socket address of a member.
    pub const I_HAVE_SOCK: u8 = 13;
    /// Requests all known socket addresses.
    pub const GET_CACHE: u8 = 14;
    /// The response to `GET_CACHE`. Its payload is an [`FdSockCache`].
    pub const GET_CACHE_RSP: u8 = 15;
}

/// The socket addresses of members, as FD_SOCK sends them to a joiner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FdSockCache(pub Vec<(Option<Address>, Option<IpAddress>)>);

/// i32 count; each addr member, opt IpAddress body. Matches `FD_SOCK.marshal`.
impl Encode for FdSockCache {
    fn encode(&self, w: &mut impl Writer) {
        w.i32(self.0.len() as i32);
        for (member, socket) in &self.0 {
            encode_addr(member.as_ref(), w);
            w.opt(socket.as_ref());
        }
    }
}

impl Decode for FdSockCache {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        // A UUID takes 17 bytes, and an IPv4 address 8.
        const MIN_ENTRY_LEN: usize = 25;
        let n = r.i32("socket cache")?;
        let n = r.count(i64::from(n), MIN_ENTRY_LEN, "socket cache")?;
        let entries = (0..n).map(|_| Ok((decode_addr(r)?, r.opt("socket address")?)));
        Ok(Self(entries.collect::<Decoded<_>>()?))
    }
}

/// FD_SOCK2 header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FdSock2Header {
    /// The message kind.
    pub kind: FdSock2Kind,
    /// Suspected members (SUSPECT, UNSUSPECT).
    pub members: Vec<Address>,
    /// The responder's cluster (CONNECT_RSP).
    pub cluster: Option<String>,
    /// The intended peer (CONNECT) or the responder (CONNECT_RSP).
    pub server: Option<Address>,
}

/// Kinds of [`FdSock2Header`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FdSock2Kind {
    /// 1: reports suspected members.
    Suspect,
    /// 2: withdraws a suspicion.
    Unsuspect,
    /// 3: the first frame on a monitoring connection.
    Connect,
    /// 4: the response to `Connect`.
    ConnectResponse,
}

wire_kinds!(FdSock2Kind: u8, "FD_SOCK2 type", {
    Suspect = 1 "SUSPECT",
    Unsuspect = 2 "UNSUSPECT",
    Connect = 3 "CONNECT",
    ConnectResponse = 4 "CONNECT_RSP",
});

/// Writes a list of suspects with an i32 count, as both protocols do.
fn encode_members(members: &[Address], w: &mut impl Writer) {
    w.i32(members.len() as i32);
    for member in members {
        member.encode(w);
    }
}

fn decode_members(r: &mut Reader) -> Decoded<Vec<Address>> {
    let n = r.i32("suspects")?;
    decode_addr_seq(r, i64::from(n), "suspects")
}

/// Matches `FD_SOCK.FdHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 10 SUSPECT … 15 GET_CACHE_RSP |
/// | addr | the member |
/// | opt IpAddress body | the member's socket address |
/// | 4 | number of suspects, then each as addr |
impl Encode for FdSockHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(self.kind);
        encode_addr(self.member.as_ref(), w);
        w.opt(self.socket.as_ref());
        encode_members(&self.members, w);
    }
}

impl Decode for FdSockHeader {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(FdSockHeader {
            kind: r.u8("FD_SOCK type")?,
            member: decode_addr(r)?,
            socket: r.opt("socket address")?,
            members: decode_members(r)?,
        })
    }
}

/// Matches `FD_SOCK2.FdHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 1 SUSPECT, 2 UNSUSPECT, 3 CONNECT, 4 CONNECT_RSP |
/// | 4 | number of suspects, then each as addr |
/// | str | cluster (CONNECT_RSP) |
/// | addr | the intended peer or the responder |
impl Encode for FdSock2Header {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(self.kind.to_wire());
        encode_members(&self.members, w);
        w.str(self.cluster.as_deref());
        encode_addr(self.server.as_ref(), w);
    }
}

impl Decode for FdSock2Header {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(FdSock2Header {
            kind: FdSock2Kind::decode(r)?,
            members: decode_members(r)?,
            cluster: r.str("cluster name")?,
            server: decode_addr(r)?,
        })
    }
}
