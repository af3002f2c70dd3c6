//! Reads pcap and pcapng files in either byte order, holding one block in memory at a time.

use pcap_parser::pcapng::Block;
use pcap_parser::traits::PcapNGPacketBlock;
use pcap_parser::{PcapBlockOwned, PcapError, create_reader};
use std::io::Read;

/// One captured packet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CapturedPacket<'a> {
    /// The packet number, starting at 1 as in other tools.
    pub(crate) number: u64,
    /// The capture time, if the file records it.
    pub(crate) time: Option<Timestamp>,
    /// The link-layer type, as listed at tcpdump.org/linktypes.html.
    pub(crate) link: i32,
    pub(crate) data: &'a [u8],
    /// The length of the packet before the capture truncated it, in bytes.
    pub(crate) original: usize,
}

/// A Unix timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timestamp {
    pub(crate) secs: u64,
    pub(crate) nanos: u32,
}

/// An error that prevents reading the rest of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CaptureError {
    /// The byte offset in the file.
    pub(crate) at: usize,
    pub(crate) why: String,
}

/// Initial buffer capacity, in bytes.
const CAPACITY: usize = 1 << 16;
/// Maximum record size in bytes; a greater length indicates corruption.
const MAX_BLOCK: usize = 1 << 26;

const TRUNCATED: &str = "truncated record";

/// The result of trying to read a record.
enum Next {
    /// A complete record of this many bytes.
    Record(usize),
    /// A partial record; more input is needed.
    More,
}

/// The link type, timestamp format and snapshot length of a capture interface.
#[derive(Clone, Copy, Debug)]
struct Interface {
    link: i32,
    /// The number of seconds to add to each timestamp.
    offset: i64,
    /// The number of timestamp ticks per second.
    per_second: u64,
    snaplen: usize,
}

/// Returns whether `start` begins with the magic number of a capture file.
pub(crate) fn is_capture(start: &[u8]) -> bool {
    const MAGICS: [[u8; 4]; 6] = [
        [0xa1, 0xb2, 0xc3, 0xd4],
        [0xd4, 0xc3, 0xb2, 0xa1],
        [0xa1, 0xb2, 0x3c, 0x4d],
        [0x4d, 0x3c, 0xb2, 0xa1],
        [0x34, 0xcd, 0xb2, 0xa1],
        [0x0a, 0x0d, 0x0d, 0x0a],
    ];
    MAGICS.iter().any(|m| start.starts_with(m))
}

/// Calls `each` for every packet. On error, all preceding packets have been passed to it.
pub(crate) fn read(
    file: impl Read + Send,
    mut each: impl FnMut(CapturedPacket<'_>),
) -> Result<(), CaptureError> {
    let fail = |at, why: &str| Err(CaptureError { at, why: why.to_owned() });
    let mut reader = match create_reader(CAPACITY, file) {
        Ok(r) => r,
        Err(PcapError::Eof) => return fail(0, "the file is empty"),
        Err(PcapError::ReadError) => return fail(0, "read error"),
        Err(PcapError::Incomplete(_) | PcapError::UnexpectedEof) => {
            return fail(0, "truncated file header");
        }
        Err(_) => return fail(0, "neither pcap nor pcapng"),
    };
    let mut interfaces: Vec<Interface> = Vec::new();
    let mut capacity = CAPACITY;
    let mut number = 0;
    loop {
        let at = reader.consumed();
        let next = match reader.next() {
            Ok((size, block)) => {
                packet(&block, &mut interfaces, &mut number, &mut each)
                    .map_err(|why| CaptureError { at, why })?;
                Next::Record(size)
            }
            Err(PcapError::Eof) => return Ok(()),
            Err(PcapError::Incomplete(_) | PcapError::BufferTooSmall) => Next::More,
            Err(PcapError::UnexpectedEof) => return fail(at, TRUNCATED),
            Err(PcapError::ReadError) => return fail(at, "read error"),
            Err(_) => return fail(at, "invalid capture record"),
        };
        let Next::Record(size) = next else {
            let before = reader.data().len();
            if reader.reader_exhausted() {
                return fail(at, TRUNCATED);
            }
            if reader.refill().is_err() {
                return fail(at, "read error");
            }
            if reader.data().len() == before && !reader.reader_exhausted() {
                capacity *= 2;
                if capacity > MAX_BLOCK || !reader.grow(capacity) {
                    return fail(at, "record exceeds the maximum size");
                }
            }
            continue;
        };
        reader.consume(size);
    }
}

fn packet(
    block: &PcapBlockOwned<'_>,
    interfaces: &mut Vec<Interface>,
    number: &mut u64,
    each: &mut impl FnMut(CapturedPacket<'_>),
) -> Result<(), String> {
    let interface = |interfaces: &[Interface], id: usize| {
        interfaces.get(id).copied().ok_or_else(|| format!("reference to undefined interface {id}"))
    };
    match block {
        PcapBlockOwned::LegacyHeader(h) => {
            let nanoseconds = h.is_nanosecond_precision();
            let per_second = if nanoseconds { 1_000_000_000 } else { 1_000_000 };
            // Only the lower 16 bits are the link type. The upper bits describe a checksum at the
            // end of each packet, which can be ignored because the packet's own length fields
            // exclude it.
            let link = h.network.0 & 0xffff;
            interfaces.push(Interface { link, offset: 0, per_second, snaplen: usize::MAX });
        }
        PcapBlockOwned::Legacy(p) => {
            let i = interface(interfaces, 0)?;
            *number += 1;
            let secs = u64::from(p.ts_sec);
            let time = Some(timestamp_from_ticks(secs, u64::from(p.ts_usec), i.per_second));
            let (data, original) = (p.data, p.origlen as usize);
            each(CapturedPacket { number: *number, time, link: i.link, data, original });
        }
        // Interface ids are local to a section.
        PcapBlockOwned::NG(Block::SectionHeader(_)) => interfaces.clear(),
        PcapBlockOwned::NG(Block::InterfaceDescription(d)) => interfaces.push(Interface {
            link: d.linktype.0,
            offset: d.if_tsoffset,
            per_second: d.ts_resolution().unwrap_or(1_000_000).max(1),
            snaplen: if d.snaplen == 0 { usize::MAX } else { d.snaplen as usize },
        }),
        PcapBlockOwned::NG(Block::EnhancedPacket(p)) => {
            let i = interface(interfaces, p.if_id as usize)?;
            *number += 1;
            let ticks = u64::from(p.ts_high) << 32 | u64::from(p.ts_low);
            let secs = (ticks / i.per_second).saturating_add_signed(i.offset);
            let time = Some(timestamp_from_ticks(secs, ticks % i.per_second, i.per_second));
            let (data, original) = (p.packet_data(), p.origlen as usize);
            each(CapturedPacket { number: *number, time, link: i.link, data, original });
        }
        PcapBlockOwned::NG(Block::SimplePacket(p)) => {
            let i = interface(interfaces, 0)?;
            *number += 1;
            // The block pads its data and does not record the captured length. Derive that length
            // from the original length and the interface's snapshot length to remove the padding.
            let original = p.origlen as usize;
            let data = &p.data[..p.data.len().min(original).min(i.snaplen)];
            each(CapturedPacket { number: *number, time: None, link: i.link, data, original });
        }
        // Names, statistics, comments and the like.
        PcapBlockOwned::NG(_) => {}
    }
    Ok(())
}

fn timestamp_from_ticks(secs: u64, ticks: u64, per_second: u64) -> Timestamp {
    let nanos = u128::from(ticks) * 1_000_000_000 / u128::from(per_second);
    Timestamp { secs, nanos: nanos.min(999_999_999) as u32 }
}
