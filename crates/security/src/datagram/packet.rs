//! The wire format of sealed datagrams (docs/reference/wire-format.md).
//!
//! | bytes | field |
//! |---|---|
//! | 1 | [`MAGIC`] |
//! | 1 | [`Kind`] |
//! | 4 | key id |
//! | 16 | sender id |
//! | 6 | counter |
//! | n + 16 | ciphertext and tag of AES-256-GCM, with the fields above as associated data |

use crate::{ClusterKey, KeyId, Service};
use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use bytes::{BufMut as _, BytesMut};

/// The first byte of version 1. As the start of a JGroups packet, it would mean version 30.
pub(super) const MAGIC: u8 = 0xf1;
/// The second byte of an unsealed notice, which tells a sender that its key is unknown.
pub(super) const NOTICE: u8 = 0xff;
pub(super) const HEADER_LEN: usize = 28;
pub(super) const TAG_LEN: usize = 16;
/// A derived key seals 2^20 packets, within the limit that RFC 9001, appendix B.1.2, gives for
/// packets of 64 KiB.
const EPOCH_BITS: u32 = 20;
const COUNTER_LIMIT: u64 = 1 << 48;

/// The random identity of one [`Sealer`](super::Sealer).
pub(super) type SenderId = [u8; 16];

/// The kind of a packet. Each kind has its own keys, counter and replay window, because multicasts
/// and unicasts arrive on different sockets and may overtake each other by thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Unicast,
    Multicast,
    /// A [`Control`] message.
    Control,
}

/// One value for each [`Kind`].
pub(super) type PerKind<T> = [T; 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) key: KeyId,
    pub(super) sender: SenderId,
    pub(super) counter: u64,
}

impl Header {
    /// Returns `None` if `packet` is too short or not a sealed packet.
    pub(super) fn decode(packet: &[u8]) -> Option<Self> {
        let ([MAGIC, kind], rest) = packet.split_first_chunk()? else { return None };
        let kind = *[Kind::Unicast, Kind::Multicast, Kind::Control].get(usize::from(*kind))?;
        let (key, rest) = rest.split_first_chunk()?;
        let (sender, rest) = rest.split_first_chunk()?;
        let (counter, rest) = rest.split_first_chunk::<6>()?;
        let counter = counter.iter().fold(0, |n, byte| n << 8 | u64::from(*byte));
        (rest.len() >= TAG_LEN).then_some(Self { kind, key: KeyId(*key), sender: *sender, counter })
    }

    fn encode(&self, out: &mut BytesMut) {
        out.put_slice(&[MAGIC, self.kind as u8]);
        out.put_slice(&self.key.0);
        out.put_slice(&self.sender);
        out.put_uint(self.counter, 6);
    }

    fn epoch(&self) -> u64 {
        self.counter >> EPOCH_BITS
    }
}

/// The key of one service, sender, kind and epoch, derived as in SFrame (RFC 9605, section 4.4.2).
pub(super) struct PacketKey {
    /// A header that this key applies to.
    origin: Header,
    key: LessSafeKey,
    salt: [u8; aead::NONCE_LEN],
}

impl PacketKey {
    pub(super) fn derive(cluster_key: &ClusterKey, service: Service, header: &Header) -> Box<Self> {
        let label = service.label();
        let (kind, epoch) = ([header.kind as u8], header.epoch().to_be_bytes());
        let key =
            cluster_key.derive::<32>(&[b"datagram key", &header.sender, &kind, &epoch, &label]);
        let salt = *cluster_key.derive(&[b"datagram salt", &header.sender, &kind, &epoch, &label]);
        let key = UnboundKey::new(&aead::AES_256_GCM, &*key).expect("the key should have 32 bytes");
        Box::new(Self { origin: *header, key: LessSafeKey::new(key), salt })
    }

    /// Returns whether this key applies to another packet of the same sender and kind.
    pub(super) fn applies_to(&self, header: &Header) -> bool {
        (self.origin.key, self.origin.epoch()) == (header.key, header.epoch())
    }

    fn nonce(&self, counter: u64) -> Nonce {
        let mut nonce = self.salt;
        nonce[4..].iter_mut().zip(counter.to_be_bytes()).for_each(|(n, c)| *n ^= c);
        Nonce::assume_unique_for_key(nonce)
    }

    /// Writes the packet to `out`, which must be empty.
    pub(super) fn seal(&self, header: &Header, plaintext: &[u8], out: &mut BytesMut) {
        // At a million packets per second, this takes nine years.
        assert!(header.counter < COUNTER_LIMIT, "the packet counter is exhausted");
        header.encode(out);
        out.put_slice(plaintext);
        let (aad, body) = out.split_at_mut(HEADER_LEN);
        let tag =
            self.key.seal_in_place_separate_tag(self.nonce(header.counter), Aad::from(&*aad), body);
        out.put_slice(tag.expect("a datagram should be shorter than 64 GiB").as_ref());
    }

    /// Writes the plaintext to `out`, which must be empty. Returns whether the packet is authentic;
    /// if not, `out` stays empty.
    pub(super) fn open(&self, header: &Header, packet: &[u8], out: &mut BytesMut) -> bool {
        let (aad, body) = packet.split_at(HEADER_LEN);
        out.put_slice(body);
        let opened = self.key.open_in_place(self.nonce(header.counter), Aad::from(aad), out);
        let length = opened.map(|plaintext| plaintext.len());
        out.truncate(length.unwrap_or(0));
        length.is_ok()
    }
}

/// The challenge and response by which a receiver learns which counters of a sender are recent
/// (RFC 8967, section 4.3). Both have the same size, so neither amplifies traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Control {
    /// Asks `to` for its counters of `age_us` microseconds ago. The challenger's id and the counter
    /// of this packet serve as the nonce.
    Challenge { to: SenderId, age_us: u64 },
    /// Responds to the challenge of `to` with the counter `challenge`. Packets with counters from
    /// `floors` on are recent.
    Response { to: SenderId, challenge: u64, floors: PerKind<u64> },
}

impl Control {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (tag, to, numbers) = match *self {
            Control::Challenge { to, age_us } => (0, to, [age_us, 0, 0, 0]),
            Control::Response { to, challenge, floors: [a, b, c] } => (1, to, [challenge, a, b, c]),
        };
        [&[tag], &to[..], numbers.map(u64::to_be_bytes).as_flattened()].concat()
    }

    /// Ignores trailing bytes, which a later version may add.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (tag, rest) = bytes.split_first()?;
        let (&to, rest) = rest.split_first_chunk()?;
        let [first, a, b, c] = rest.as_chunks().0.first_chunk()?.map(u64::from_be_bytes);
        match tag {
            0 => Some(Control::Challenge { to, age_us: first }),
            1 => Some(Control::Response { to, challenge: first, floors: [a, b, c] }),
            _ => None,
        }
    }
}
