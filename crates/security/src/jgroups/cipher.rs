//! The payload encryption that SYM_ENCRYPT and ASYM_ENCRYPT share (JGroups `Encrypt`).
//!
//! A byte payload is encrypted in place, and its headers stay readable. A message with any other
//! payload is encoded and encrypted as a whole, and travels as the payload of a new message.

use super::membership;
use aws_lc_rs::cipher::{
    self, DecryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey, UnboundCipherKey,
};
use bytes::Bytes;
use md5::{Digest as _, Md5};
use rgroups_core::plan::PlanProblem;
use rgroups_core::types::attributes::AttrValue;
use rgroups_core::wire::header::{EncryptHeader, EncryptKind};
use rgroups_core::wire::{self, Body, Encode as _, Header, ProtId};
use rgroups_core::{
    Batch, Cx, Facility, Flow, Interests, Message, Rejection, SendRefusal, Spec, Traffic, Uuid,
};
use std::sync::Arc;
use zeroize::Zeroizing;

const BLOCK_LEN: usize = 16;
/// The most that encryption adds to a message with a byte payload: the header and the padding.
pub(super) const OVERHEAD: usize = 49 + BLOCK_LEN;
/// The bytes that [`GroupKey::encrypt_whole`] adds to [`OVERHEAD`]: the type, flags, addresses and
/// lengths of a second message.
pub(super) const WRAPPER_OVERHEAD: usize = 45;

/// The value of `sym_algorithm`. JGroups cannot use other modes, such as GCM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CipherMode {
    /// `AES` or `AES/ECB/PKCS5Padding`. Equal blocks of plaintext have equal ciphertext.
    Ecb,
    /// `AES/CBC/PKCS5Padding`, with a random initialization vector.
    Cbc,
}

impl AttrValue for CipherMode {
    const KIND: &'static str = "AES, AES/ECB/PKCS5Padding or AES/CBC/PKCS5Padding";

    fn parse(text: &str) -> Option<Self> {
        match text.trim().to_ascii_uppercase().as_str() {
            "AES" | "AES/ECB/PKCS5PADDING" => Some(CipherMode::Ecb),
            "AES/CBC/PKCS5PADDING" => Some(CipherMode::Cbc),
            _ => None,
        }
    }

    fn show(&self) -> String {
        String::from(if *self == CipherMode::Ecb { "AES" } else { "AES/CBC/PKCS5Padding" })
    }
}

/// Checks the cipher attributes of `protocol`.
pub(super) fn check(
    protocol: &'static str,
    mode: CipherMode,
    iv_length: u32,
    problems: &mut Vec<PlanProblem>,
) {
    let required = if mode == CipherMode::Cbc { BLOCK_LEN } else { 0 };
    if iv_length as usize != required {
        let what = format!(
            "{protocol}.sym_iv_length must be {required} with {protocol}.sym_algorithm={}",
            mode.show()
        );
        problems.push(PlanProblem::error(
            &[(protocol, "sym_iv_length"), (protocol, "sym_algorithm")],
            what,
        ));
    }
    if mode == CipherMode::Ecb {
        let what = format!(
            "{protocol}.sym_algorithm=AES is ECB mode, which reveals repeated blocks of a payload; use \
             AES/CBC/PKCS5Padding with sym_iv_length=16"
        );
        problems.push(PlanProblem::warning(&[(protocol, "sym_algorithm")], what));
    }
}

/// Describes an encryption layer. It must be below the reliable protocols, which retransmit the
/// messages that it drops.
pub(super) fn spec(name: &'static str, id: ProtId) -> Spec {
    Spec {
        id: Some(id),
        interests: Interests {
            down: Traffic::Both,
            up: Traffic::Both,
            events: true,
            ..Interests::default()
        },
        needs_below: &[Facility::Discovery],
        needs_above: &[Facility::ReliableMulticast, Facility::ReliableUnicast],
        ..Spec::new(name)
    }
}

/// A key that all members of a group share.
#[derive(Clone)]
pub(super) struct GroupKey {
    /// The MD5 digest of the key, which identifies it in headers.
    pub(super) version: Bytes,
    pub(super) secret: Zeroizing<Vec<u8>>,
    ciphers: Arc<(PaddedBlockEncryptingKey, PaddedBlockDecryptingKey)>,
    mode: CipherMode,
}

impl std::fmt::Debug for GroupKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GroupKey")
    }
}

impl GroupKey {
    /// Returns `None` unless `secret` has 16, 24 or 32 bytes.
    pub(super) fn new(secret: &[u8], mode: CipherMode) -> Option<Self> {
        let algorithm = match secret.len() {
            16 => &cipher::AES_128,
            24 => &cipher::AES_192,
            _ => &cipher::AES_256,
        };
        let key = || UnboundCipherKey::new(algorithm, secret).ok();
        let (encrypting, decrypting) = match mode {
            CipherMode::Cbc => (
                PaddedBlockEncryptingKey::cbc_pkcs7(key()?),
                PaddedBlockDecryptingKey::cbc_pkcs7(key()?),
            ),
            CipherMode::Ecb => (
                PaddedBlockEncryptingKey::ecb_pkcs7(key()?),
                PaddedBlockDecryptingKey::ecb_pkcs7(key()?),
            ),
        };
        let ciphers = Arc::new((encrypting.ok()?, decrypting.ok()?));
        let version = Bytes::copy_from_slice(&Md5::digest(secret));
        Some(Self { version, secret: secret.to_vec().into(), ciphers, mode })
    }

    /// Encrypts a message of `local`, and adds the header of the protocol `id`. Returns `None` if the
    /// operating system provides no random bytes.
    pub(super) fn encrypt(
        &self,
        id: ProtId,
        local: Uuid,
        message: &mut wire::Message,
    ) -> Option<()> {
        let is_bytes = matches!(message.body, Body::Bytes(_) | Body::Nio { direct: false, .. });
        if has_payload(message) && !is_bytes {
            return self.encrypt_whole(id, local, message);
        }
        self.encrypt_payload(id, message, false)
    }

    /// Like [`GroupKey::encrypt`], but always encodes the message as the payload of a new one.
    pub(super) fn encrypt_whole(
        &self,
        id: ProtId,
        local: Uuid,
        message: &mut wire::Message,
    ) -> Option<()> {
        message.src.get_or_insert(local.into());
        *message = wire::Message {
            dest: message.dest.clone(),
            // Transports act on these flags.
            flags: message.flags & (wire::Flags::OOB | wire::Flags::DONT_BUNDLE),
            hints: message.hints,
            body: Body::bytes(message.to_bytes()),
            ..Default::default()
        };
        self.encrypt_payload(id, message, true)
    }

    fn encrypt_payload(
        &self,
        id: ProtId,
        message: &mut wire::Message,
        needs_deserialization: bool,
    ) -> Option<()> {
        let mut iv = None;
        if let Some(payload) = payload_mut(message) {
            let mut buffer = Vec::with_capacity(payload.len() + BLOCK_LEN);
            buffer.extend_from_slice(payload);
            if let DecryptionContext::Iv128(random) = self.ciphers.0.encrypt(&mut buffer).ok()? {
                iv = Some(Bytes::copy_from_slice(random.as_ref()));
            }
            *payload = buffer.into();
        } else if self.mode == CipherMode::Cbc {
            // JGroups initializes its cipher even for an empty array.
            iv = Some(Bytes::from_static(&[0; BLOCK_LEN]));
        }
        let header = EncryptHeader {
            kind: EncryptKind::Encrypted,
            needs_deserialization,
            key_version: Some(self.version.clone()),
            server: None,
            iv,
        };
        message.headers.put(id, Header::Encrypt(Box::new(header)));
        Some(())
    }

    /// Encrypts a message on its way down, or refuses it.
    pub(super) fn encrypt_down(&self, id: ProtId, message: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if self.encrypt(id, cx.local(), message).is_some() {
            return Flow::Pass;
        }
        cx.discard(message, SendRefusal::Closed);
        Flow::Stop
    }

    /// Decrypts a message of `sender`. Returns `None` if it is invalid. `decode` decodes a message
    /// that was encrypted as a whole.
    pub(super) fn decrypt(
        &self,
        header: &EncryptHeader,
        sender: Uuid,
        message: &mut wire::Message,
        decode: impl FnOnce(Bytes) -> Option<wire::Message>,
    ) -> Option<()> {
        if !has_payload(message) {
            return Some(());
        }
        let payload = payload_mut(message)?;
        let context = match self.mode {
            CipherMode::Cbc => DecryptionContext::Iv128(header.iv.as_deref()?.try_into().ok()?),
            CipherMode::Ecb => DecryptionContext::None,
        };
        let mut buffer = payload.to_vec();
        let length = self.ciphers.1.decrypt(&mut buffer, context).ok()?.len();
        buffer.truncate(length);
        *payload = buffer.into();
        if header.needs_deserialization {
            let inner = decode(payload.clone())?;
            if inner.src.as_ref()?.uuid()? != sender {
                return None;
            }
            *message = inner;
        }
        Some(())
    }
}

/// Decodes a nested message without the application's decoders, which suffices to test a key.
pub(super) fn decode_on_trial(bytes: Bytes) -> Option<wire::Message> {
    wire::Message::decode_nested(None, bytes, &[]).ok()
}

/// Returns whether there is anything to encrypt. JGroups leaves an empty array as it is.
pub(super) fn has_payload(message: &wire::Message) -> bool {
    match &message.body {
        Body::Empty | Body::Object(None) => false,
        Body::Bytes(bytes) | Body::Nio { bytes, .. } => {
            bytes.as_ref().is_some_and(|b| !b.is_empty())
        }
        _ => true,
    }
}

fn payload_mut(message: &mut wire::Message) -> Option<&mut Bytes> {
    match &mut message.body {
        Body::Bytes(bytes) | Body::Nio { bytes, .. } => bytes.as_mut().filter(|b| !b.is_empty()),
        _ => None,
    }
}

/// Removes and returns the header of the protocol `id`.
pub(super) fn take_header(id: ProtId, message: &mut Message) -> Option<Box<EncryptHeader>> {
    match message.headers.remove(id)? {
        Header::Encrypt(header) => Some(header),
        _ => None,
    }
}

/// Counts a message that lacks the header of `protocol`, and tells a joiner why it is ignored.
pub(super) fn reject_plain_text(protocol: &str, sender: Uuid, message: &Message, cx: &mut Cx<'_>) {
    cx.reject_peer(Rejection::PlainText, sender, format!("the peer's stack has no {protocol}"));
    if membership::is_join_request(message) {
        let reason = format!("the group runs {protocol}, but the joining member does not");
        cx.send_down(membership::join_rejection(sender, &reason));
    }
}

pub(super) fn reject_invalid(protocol: &str, sender: Uuid, cx: &mut Cx<'_>) {
    let detail = format!(
        "{protocol} failed to decrypt it; check that sym_algorithm is the same on all members"
    );
    cx.reject_peer(Rejection::Forged, sender, detail);
}

/// Passes up the messages of `batch` that `decrypt` accepts. Decryption restores the flags of a
/// wrapped message, so they are grouped into new batches.
pub(super) fn deliver(
    batch: &mut Batch,
    cx: &mut Cx<'_>,
    mut decrypt: impl FnMut(&mut Message, &mut Cx<'_>) -> bool,
) {
    let mut output = batch.like();
    for mut message in batch.take_all() {
        if !decrypt(&mut message, cx) {
            continue;
        }
        let class = Batch::new(batch.src, message.is_multicast(), message.has(wire::Flags::OOB));
        if (class.multicast, class.oob) != (output.multicast, output.oob) {
            cx.deliver_up(std::mem::replace(&mut output, class));
        }
        output.push(message);
    }
    *batch = output;
}
