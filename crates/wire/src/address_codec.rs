//! Encoding of addresses: a flags byte that selects the class, followed by the body of that class.
//!
//! | flags | class | body |
//! |-------|-------|------|
//! | 01 | null | none |
//! | 02 | UUID | 8 bytes least significant half, 8 bytes most significant half |
//! | 04 | SiteUUID | ExtendedUUID body, str site, str name |
//! | 08 | SiteMaster | same as SiteUUID |
//! | 10 | IpAddress | u8 n (0, 4, 16), n bytes, i32 scope if n = 16, u16 port |
//! | 00 | others | i16 magic, then the body of that class |
//!
//! Matches `Util.writeAddress` and the `writeTo` of each class.

use crate::address::{Address, ExtendedUuid, FlagsUuid, IpAddress, SiteMaster, SiteUuid, Uuid};
use crate::error::DecodeErrorKind;
use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Reader, Writer};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(crate) const NULL: u8 = 0x01;
pub(crate) const UUID: u8 = 0x02;
const SITE_UUID: u8 = 0x04;
const SITE_MASTER: u8 = 0x08;
const IP: u8 = 0x10;
const OTHER: u8 = 0x00;

/// Minimum encoded size of a non-null address in bytes: an `IpAddress` without a host.
pub(crate) const MIN_ADDRESS_LEN: usize = 4;

/// Writes an address, or null.
pub fn encode_addr(a: Option<&Address>, w: &mut impl Writer) {
    match a {
        None => w.u8(NULL),
        Some(a) => a.encode(w),
    }
}

/// Reads an address, or null.
#[inline]
pub fn decode_addr(r: &mut Reader) -> Decoded<Option<Address>> {
    match r.u8("address")? {
        UUID => Ok(Some(Address::Uuid(Uuid::decode(r)?))),
        flags => decode_flagged_addr(flags, r),
    }
}

#[cold]
fn decode_flagged_addr(flags: u8, r: &mut Reader) -> Decoded<Option<Address>> {
    // Test the bits in the same order as JGroups. Encoders set only one bit.
    let address = if flags & NULL != 0 {
        return Ok(None);
    } else if flags & UUID != 0 {
        Address::Uuid(Uuid::decode(r)?)
    } else if flags & SITE_UUID != 0 {
        Address::Site(Box::new(SiteUuid::decode(r)?))
    } else if flags & SITE_MASTER != 0 {
        Address::SiteMaster(Box::new(SiteMaster::decode(r)?))
    } else if flags & IP != 0 {
        Address::Ip(IpAddress::decode(r)?)
    } else if flags == OTHER {
        let magic = r.i16("address class")?;
        Address::decode_body(magic, r)?
    } else {
        return Err(r.error("address", DecodeErrorKind::BadTag(u32::from(flags))));
    };
    Ok(Some(address))
}

/// Writes an IpAddress with its flags byte, or null.
pub fn encode_ip_addr(a: Option<&IpAddress>, w: &mut impl Writer) {
    match a {
        None => w.u8(NULL),
        Some(a) => {
            w.u8(IP);
            a.encode(w);
        }
    }
}

/// Reads an `IpAddress` with its flags byte, or null. Any other address class is an error.
pub fn decode_ip_addr(r: &mut Reader) -> Decoded<Option<IpAddress>> {
    match decode_addr(r)? {
        None => Ok(None),
        Some(Address::Ip(ip)) => Ok(Some(ip)),
        Some(_) => Err(r.error("physical address", DecodeErrorKind::BadValue)),
    }
}

/// Writes a list of addresses: i16 count (−1 is null), then the addresses.
pub fn encode_addrs(list: Option<&[Address]>, w: &mut impl Writer) {
    let Some(list) = list else { return w.i16(-1) };
    let list = &list[..list.len().min(i16::MAX as usize)];
    w.i16(list.len() as i16);
    for a in list {
        a.encode(w);
    }
}

/// Reads a nullable list of addresses. A null element is an error.
pub fn decode_addrs(r: &mut Reader, field: &'static str) -> Decoded<Option<Vec<Address>>> {
    match r.i16(field)? {
        -1 => Ok(None),
        n => decode_addr_seq(r, i64::from(n), field).map(Some),
    }
}

/// Reads `n` addresses. A null address is an error.
pub(crate) fn decode_addr_seq(
    r: &mut Reader,
    n: i64,
    field: &'static str,
) -> Decoded<Vec<Address>> {
    let n = r.count(n, MIN_ADDRESS_LEN, field)?;
    let mut list = Vec::with_capacity(n);
    for _ in 0..n {
        list.push(Address::decode(r)?);
    }
    Ok(list)
}

/// Writes the flags byte and the body of a non-null address.
impl Encode for Address {
    #[inline]
    fn encode(&self, w: &mut impl Writer) {
        let Address::Uuid(uuid) = self else { return self.encode_any(w) };
        encode_uuid_addr(*uuid, w);
    }
}

/// Writes `uuid` as an [`Address::Uuid`].
#[inline]
pub(crate) fn encode_uuid_addr(uuid: Uuid, w: &mut impl Writer) {
    let mut bytes = [UUID; 17];
    bytes[1..9].copy_from_slice(&uuid.lsb.to_be_bytes());
    bytes[9..].copy_from_slice(&uuid.msb.to_be_bytes());
    w.put(&bytes);
}

impl Address {
    #[cold]
    fn encode_any(&self, w: &mut impl Writer) {
        match self {
            Address::Uuid(_) => w.u8(UUID),
            Address::Ip(_) => w.u8(IP),
            Address::Site(_) => w.u8(SITE_UUID),
            Address::SiteMaster(_) => w.u8(SITE_MASTER),
            Address::Flags(_) | Address::Extended(_) | Address::Millis(_) => {
                w.u8(OTHER);
                w.i16(self.magic());
            }
        }
        self.encode_body(w);
    }
}

/// Reads the flags byte and the body of an address. A null address is an error.
impl Decode for Address {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        decode_addr(r)?.ok_or_else(|| r.error("address", DecodeErrorKind::BadValue))
    }
}

impl Address {
    /// Returns the magic id of the address's JGroups class.
    #[must_use]
    pub fn magic(&self) -> i16 {
        match self {
            Address::Ip(_) => 1,
            Address::Uuid(_) => 11,
            Address::Extended(_) => 12,
            Address::Site(_) => 13,
            Address::SiteMaster(_) => 14,
            Address::Flags(_) => 19,
            Address::Millis(_) => 22,
        }
    }

    /// Writes the body of the class, without the flags byte.
    pub fn encode_body(&self, w: &mut impl Writer) {
        match self {
            Address::Ip(a) => a.encode(w),
            Address::Uuid(a) => a.encode(w),
            Address::Extended(a) => a.encode(w),
            Address::Site(a) => a.encode(w),
            Address::SiteMaster(a) => a.encode(w),
            Address::Flags(a) => a.encode(w),
            Address::Millis(ms) => w.i64(*ms),
        }
    }

    /// Reads the body of the address class with this magic id.
    pub fn decode_body(magic: i16, r: &mut Reader) -> Decoded<Self> {
        Ok(match magic {
            1 => Address::Ip(IpAddress::decode(r)?),
            11 => Address::Uuid(Uuid::decode(r)?),
            12 => Address::Extended(Box::new(ExtendedUuid::decode(r)?)),
            13 => Address::Site(Box::new(SiteUuid::decode(r)?)),
            14 => Address::SiteMaster(Box::new(SiteMaster::decode(r)?)),
            19 => Address::Flags(Box::new(FlagsUuid::decode(r)?)),
            22 => Address::Millis(r.i64("millis address")?),
            _ => return Err(r.error("address class", DecodeErrorKind::BadTag(magic as u16 as u32))),
        })
    }

    /// Estimates the heap bytes that a clone of this address allocates. Decoders that copy one
    /// address into many messages pass this cost to [`Reader::charge`].
    pub(crate) fn clone_cost(&self) -> usize {
        fn text(s: Option<&String>) -> usize {
            s.map_or(0, String::len)
        }
        fn extended(e: &ExtendedUuid) -> usize {
            size_of::<SiteUuid>() + e.entries.len() * size_of::<(Bytes, Option<Bytes>)>()
        }
        match self {
            Address::Uuid(_) | Address::Ip(_) | Address::Millis(_) => 0,
            Address::Flags(_) => size_of::<FlagsUuid>(),
            Address::Extended(e) => extended(e),
            Address::Site(s) => extended(&s.base) + text(s.site.as_ref()) + text(s.name.as_ref()),
            Address::SiteMaster(s) => {
                extended(&s.base) + text(s.site.as_ref()) + text(s.name.as_ref())
            }
        }
    }
}

/// The body of a UUID: the least significant half comes first.
impl Encode for Uuid {
    fn encode(&self, w: &mut impl Writer) {
        w.u64(self.lsb);
        w.u64(self.msb);
    }
}

impl Decode for Uuid {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let lsb = r.u64("UUID")?;
        Ok(Uuid { msb: r.u64("UUID")?, lsb })
    }
}

/// The body of an IpAddress.
impl Encode for IpAddress {
    fn encode(&self, w: &mut impl Writer) {
        match self.ip {
            None => w.u8(0),
            Some(IpAddr::V4(v4)) => {
                w.u8(4);
                w.put(&v4.octets());
            }
            Some(IpAddr::V6(v6)) => {
                w.u8(16);
                w.put(&v6.octets());
                w.u32(self.scope);
            }
        }
        w.u16(self.port);
    }
}

impl Decode for IpAddress {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        const FIELD: &str = "IP address";
        let (ip, scope) = match r.u8(FIELD)? {
            0 => (None, 0),
            4 => (Some(IpAddr::V4(Ipv4Addr::from(r.u32(FIELD)?))), 0),
            16 => {
                let mut octets = [0u8; 16];
                octets.copy_from_slice(r.take(16, FIELD)?);
                (Some(IpAddr::V6(Ipv6Addr::from(octets))), r.u32(FIELD)?)
            }
            n => return Err(r.error(FIELD, DecodeErrorKind::BadTag(u32::from(n)))),
        };
        Ok(IpAddress { ip, scope, port: r.u16(FIELD)? })
    }
}

/// UUID body, cint flags.
impl Encode for FlagsUuid {
    fn encode(&self, w: &mut impl Writer) {
        self.uuid.encode(w);
        w.cint(self.flags);
    }
}

impl Decode for FlagsUuid {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(FlagsUuid { uuid: Uuid::decode(r)?, flags: r.cint("address flags")? })
    }
}

/// FlagsUUID body, u8 count, then per entry u8 length, key, u8 length (0 is null), value.
impl Encode for ExtendedUuid {
    fn encode(&self, w: &mut impl Writer) {
        self.base.encode(w);
        let entries = &self.entries[..self.entries.len().min(255)];
        w.u8(entries.len() as u8);
        for (key, value) in entries {
            for field in [key.as_ref(), value.as_deref().unwrap_or_default()] {
                let field = &field[..field.len().min(255)];
                w.u8(field.len() as u8);
                w.put(field);
            }
        }
    }
}

impl Decode for ExtendedUuid {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        const FIELD: &str = "address entries";
        let base = FlagsUuid::decode(r)?;
        let n = r.u8(FIELD)?;
        let n = r.count(i64::from(n), 2, FIELD)?;
        let mut entries = Vec::with_capacity(n);
        for _ in 0..n {
            let n = r.u8(FIELD)?;
            let key = r.slice(usize::from(n), FIELD)?;
            let value = match r.u8(FIELD)? {
                0 => None,
                n => Some(r.slice(usize::from(n), FIELD)?),
            };
            entries.push((key, value));
        }
        Ok(ExtendedUuid { base, entries })
    }
}

/// ExtendedUUID body, str site, str name.
impl Encode for SiteUuid {
    fn encode(&self, w: &mut impl Writer) {
        self.base.encode(w);
        w.str(self.site.as_deref());
        w.str(self.name.as_deref());
    }
}

impl Decode for SiteUuid {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let base = ExtendedUuid::decode(r)?;
        Ok(SiteUuid { base, site: r.str("site")?, name: r.str("name")? })
    }
}

/// ExtendedUUID body, str site, str name.
impl Encode for SiteMaster {
    fn encode(&self, w: &mut impl Writer) {
        self.base.encode(w);
        w.str(self.site.as_deref());
        w.str(self.name.as_deref());
    }
}

impl Decode for SiteMaster {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let base = ExtendedUuid::decode(r)?;
        Ok(SiteMaster { base, site: r.str("site")?, name: r.str("name")? })
    }
}
