//! ASYM_ENCRYPT: encrypts payloads with a group key that the coordinator creates and distributes.
//!
//! Every member has an RSA key pair. Join requests and merge responses carry public keys. Join
//! responses and views carry the group key, encrypted for each member, so a new key arrives with the
//! first message that needs it. A message with an unknown key is dropped, and later retransmitted.

use super::cipher::{self, CipherMode, GroupKey};
use super::key_list::{self, KeyEntry};
use super::membership;
use super::rsa::{self, KeyPair};
use bytes::Bytes;
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use rgroups_core::types::capabilities::is_rgroups;
use rgroups_core::wire::header::{EncryptHeader, EncryptKind, GmsKind};
use rgroups_core::wire::{self, Body, Decode as _, Header, MergeId, ProtId, ViewDigest, ViewKind};
use rgroups_core::{
    Batch, Cx, Dir, Event, Flow, FlushEvent, Group, MembershipEvent, Message, Protocol, Query,
    Rejection, Replied, SendRefusal, Spec, Uuid, VecMap, attributes,
};
use std::collections::{BTreeSet, VecDeque};
use zeroize::Zeroizing;

const NAME: &str = "ASYM_ENCRYPT";
const ID: ProtId = ProtId::ASYM_ENCRYPT;
/// The maximum number of stored public keys. At the limit, those of non-members are forgotten.
const MAX_PUBLIC_KEYS: usize = 1024;
/// The maximum size of an encoded public key, in bytes: that of an 8,192-bit key, with a margin.
const MAX_PUBLIC_KEY_LEN: usize = 1100;

attributes! {
    /// Encrypts payloads with a key that the coordinator distributes with RSA (JGroups `ASYM_ENCRYPT`).
    pub struct AsymEncryptConfig for "ASYM_ENCRYPT" {
        /// The cipher. Default AES, which is ECB mode, as in JGroups.
        sym_algorithm: CipherMode = CipherMode::Ecb,
        /// The length of the initialization vector, in bytes: 16 for CBC mode. Default 0.
        sym_iv_length: u32 = 0,
        /// The size of the group key, in bits: 128, 192 or 256. Default 128.
        sym_keylength: u32 = 128,
        /// The size of this member's RSA key, in bits: 2048, 3072, 4096 or 8192. Default 2048.
        asym_keylength: u32 = 2048,
        /// Whether the group key is replaced when any member leaves. Default false.
        change_key_on_leave: bool = false,
        /// Whether the group key is replaced when the coordinator changes. Default true.
        change_key_on_coord_leave: bool = true,
        /// The number of group keys that are kept, to decrypt delayed messages. Default 20.
        key_map_max_size: u32 = 20,
    }
}

impl ProtocolFactory for AsymEncryptConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(AsymEncrypt::new(self.clone(), None))
    }

    fn open(&self) -> Result<Box<dyn Protocol>, String> {
        let key_pair = KeyPair::generate(self.asym_keylength)
            .ok_or("ASYM_ENCRYPT failed to generate an RSA key")?;
        Ok(Box::new(AsymEncrypt::new(self.clone(), Some(key_pair))))
    }

    fn check(&self, _plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        cipher::check(NAME, self.sym_algorithm, self.sym_iv_length, problems);
        if ![128, 192, 256].contains(&self.sym_keylength) {
            problems.push(PlanProblem::error(
                &[(NAME, "sym_keylength")],
                format!("{NAME}.sym_keylength must be 128, 192 or 256"),
            ));
        }
        if rsa::key_size(self.asym_keylength).is_none() {
            let what = format!(
                "{NAME}.asym_keylength must be 2048, 3072, 4096 or 8192 on all members; shorter RSA keys are not safe"
            );
            problems.push(PlanProblem::error(&[(NAME, "asym_keylength")], what));
        }
    }
}

/// The public key of a member.
struct MemberKey {
    encoded: Bytes,
    /// The version of a group key, and that key encrypted for the member.
    encrypted: Option<(Bytes, Bytes)>,
}

impl MemberKey {
    /// Returns `None` if the public key is invalid or shorter than 2,048 bits.
    fn encrypt(&mut self, key: &GroupKey) -> Option<Bytes> {
        if self.encrypted.as_ref().is_none_or(|(version, _)| *version != key.version) {
            self.encrypted = Some((key.version.clone(), rsa::encrypt(&self.encoded, &key.secret)?));
        }
        self.encrypted.as_ref().map(|(_, encrypted)| encrypted.clone())
    }
}

struct AsymEncrypt {
    config: AsymEncryptConfig,
    /// `None` in a layer that was built only for validation.
    key_pair: Option<KeyPair>,
    /// The group keys, the current one last.
    keys: VecDeque<GroupKey>,
    public_keys: VecMap<Uuid, MemberKey>,
    /// The number and the members of the newest view that was installed or announced.
    view: Option<(u64, Vec<Uuid>)>,
    /// Whether a view since the last new key calls for another one.
    is_key_outdated: bool,
    /// The merge for which this member, as its leader, has created a key.
    merge: Option<MergeId>,
    keys_created: u64,
}

impl std::fmt::Debug for AsymEncrypt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct(NAME)
            .field("view", &self.view)
            .field("keys", &self.keys.len())
            .finish_non_exhaustive()
    }
}

impl AsymEncrypt {
    fn new(config: AsymEncryptConfig, key_pair: Option<KeyPair>) -> Self {
        let (keys, public_keys) = Default::default();
        Self {
            config,
            key_pair,
            keys,
            public_keys,
            view: None,
            is_key_outdated: false,
            merge: None,
            keys_created: 0,
        }
    }

    fn members(&self) -> &[Uuid] {
        self.view.as_ref().map_or(&[], |(_, members)| members)
    }

    fn random_key(&self) -> Option<GroupKey> {
        let secret = Zeroizing::new(crate::key::random::<32>().ok()?);
        GroupKey::new(
            secret.get(..self.config.sym_keylength as usize / 8)?,
            self.config.sym_algorithm,
        )
    }

    fn install(&mut self, key: GroupKey) {
        self.keys.push_back(key);
        self.keys
            .drain(..self.keys.len().saturating_sub(self.config.key_map_max_size.max(2) as usize));
        self.is_key_outdated = false;
    }

    fn create_key(&mut self) {
        if let Some(key) = self.random_key() {
            self.keys_created += 1;
            self.install(key);
        }
    }

    /// Records a view, unless a newer one is known.
    fn observe(&mut self, number: u64, members: Vec<Uuid>, reunites: bool) {
        if self.view.as_ref().is_some_and(|(known, _)| *known > number) {
            return;
        }
        let departed: Vec<Uuid> =
            self.members().iter().filter(|m| !members.contains(m)).copied().collect();
        let coordinator_changed =
            self.members().first().is_some_and(|old| members.first() != Some(old));
        // A merged view comes with its own key.
        self.is_key_outdated |= !reunites
            && (self.config.change_key_on_leave && !departed.is_empty()
                || self.config.change_key_on_coord_leave && coordinator_changed);
        self.public_keys.retain(|member, _| !departed.contains(member));
        self.view = Some((number, members));
    }

    /// Replaces the key if that is due and this member is the coordinator. Call it only if the key
    /// is about to be sent to all other members.
    fn renew_key(&mut self, local: Uuid) {
        if self.members().first() == Some(&local) && (self.is_key_outdated || self.keys.is_empty())
        {
            self.create_key();
        }
    }

    /// Returns the number and the members of the view in a VIEW or INSTALL_MERGE_VIEW, and whether it
    /// reunites members. Returns `None` for a delta that is not newer than the known view.
    fn read_view(&self, message: &Message, local: Uuid) -> Option<(u64, Vec<Uuid>, bool)> {
        match ViewDigest::from_bytes(message.body.as_bytes()?.clone()).ok()?.view? {
            ViewKind::Full(view) => {
                let view = rgroups_core::View::from_wire(&view)?;
                let view = rgroups_core::ViewChange::new(None, view.into(), local);
                Some((view.id.id, view.members.to_vec(), !view.reunited.is_empty()))
            }
            ViewKind::Delta(delta) => {
                let number = rgroups_core::ViewId::from_wire(&delta.id)?.id;
                let (known, members) = self.view.as_ref()?;
                let remaining = members
                    .iter()
                    .copied()
                    .filter(|m| !delta.left.iter().any(|a| a.uuid() == Some(*m)));
                let members = remaining.chain(delta.joined.iter().filter_map(wire::Address::uuid));
                (number > *known).then(|| (number, members.collect(), false))
            }
        }
    }

    /// Encrypts a membership message with `key`, and prepends the public keys of `members`. The
    /// entries of `recipients` also contain that key.
    fn send_with_keys(
        &mut self,
        message: &mut Message,
        key: Option<&GroupKey>,
        members: &[Uuid],
        recipients: &[Uuid],
        cx: &mut Cx<'_>,
    ) -> Flow {
        if key.is_some_and(|key| key.encrypt_down(ID, message, cx) == Flow::Stop) {
            return Flow::Stop;
        }
        let mut entries = Vec::new();
        for member in members.iter().copied().collect::<BTreeSet<_>>() {
            let Some(public) = self.public_keys.get_mut(&member) else { continue };
            let encrypted =
                key.filter(|_| recipients.contains(&member)).map(|key| public.encrypt(key));
            if encrypted == Some(None) {
                cx.reject_peer(
                    Rejection::WrongKey,
                    member,
                    "its RSA key for ASYM_ENCRYPT is invalid or shorter than 2,048 bits",
                );
            }
            entries.push(KeyEntry {
                member,
                public_key: public.encoded.clone(),
                encrypted_key: encrypted.flatten().unwrap_or_default(),
            });
        }
        message.body =
            Body::bytes(key_list::encode(&entries, message.body.as_bytes().map_or(&[], |b| b)));
        let header = EncryptHeader {
            kind: EncryptKind::InstallKeys,
            needs_deserialization: false,
            key_version: key.or(self.keys.back()).map(|key| key.version.clone()),
            server: None,
            iv: cipher::take_header(ID, message).and_then(|header| header.iv),
        };
        message.headers.put(ID, Header::Encrypt(Box::new(header)));
        Flow::Pass
    }

    /// Removes the keys from a message, and stores them. Returns `None` if they are invalid.
    fn receive_keys(
        &mut self,
        header: &EncryptHeader,
        message: &mut Message,
        local: Uuid,
    ) -> Option<()> {
        // JGroups cannot add keys to a message without a payload, such as a rejected merge.
        let Some(bytes) = message.body.as_bytes() else { return Some(()) };
        let (entries, payload) = key_list::decode(bytes.clone())?;
        message.body = Body::Bytes(Some(payload).filter(|payload| !payload.is_empty()));
        if let Some(own) =
            entries.iter().find(|entry| entry.member == local && !entry.encrypted_key.is_empty())
            && self.find_key(header).is_none()
        {
            let key = GroupKey::new(
                &self.key_pair.as_ref()?.decrypt(&own.encrypted_key),
                self.config.sym_algorithm,
            );
            self.install(key.filter(|key| header.key_version.as_ref() == Some(&key.version))?);
        }
        for entry in entries
            .iter()
            .filter(|entry| (1..=MAX_PUBLIC_KEY_LEN).contains(&entry.public_key.len()))
        {
            if self.public_keys.len() >= MAX_PUBLIC_KEYS {
                let members = self.view.as_ref().map_or(&[][..], |(_, members)| members);
                self.public_keys.retain(|member, _| *member == local || members.contains(member));
            }
            // A member never changes its key, so a later one could only be forged.
            let new = || MemberKey {
                encoded: Bytes::copy_from_slice(&entry.public_key),
                encrypted: None,
            };
            self.public_keys.entry(entry.member).or_insert_with(new);
        }
        Some(())
    }

    fn find_key(&self, header: &EncryptHeader) -> Option<&GroupKey> {
        self.keys.iter().rev().find(|key| header.key_version.as_ref() == Some(&key.version))
    }

    /// Decrypts a message. Returns whether it may pass.
    fn receive(&mut self, sender: Uuid, message: &mut Message, cx: &mut Cx<'_>) -> bool {
        let kind = membership::gms_kind(message);
        let Some(header) = cipher::take_header(ID, message) else {
            let passes = kind.is_some_and(is_plain_text);
            if !passes {
                cipher::reject_plain_text(NAME, sender, message, cx);
            }
            return passes;
        };
        if header.kind == EncryptKind::FetchSharedKey {
            cx.reject_peer(
                Rejection::WrongKey,
                sender,
                "the peer uses an external key exchange, which rgroups does not support",
            );
            return false;
        }
        if header.kind == EncryptKind::InstallKeys
            && (kind.is_none() || self.receive_keys(&header, message, cx.local()).is_none())
        {
            cipher::reject_invalid(NAME, sender, cx);
            return false;
        }
        // A message without a payload has nothing to decrypt. Accepting it lets the reliable
        // protocols recover a view that was lost together with its key.
        if kind.is_some_and(|kind| is_plain_text(kind) || carries_public_keys(kind))
            || !cipher::has_payload(message)
        {
            return true;
        }
        let is_current =
            |key: &GroupKey| self.keys.back().is_some_and(|current| current.version == key.version);
        // A member that has left still knows the earlier keys.
        let is_member = cx.is_member(sender) || cx.group().view.is_none();
        let Some(key) = self.find_key(&header).filter(|key| is_member || is_current(key)) else {
            cx.reject_peer(
                Rejection::GroupKeyMissing,
                sender,
                "it is encrypted with another group key",
            );
            return false;
        };
        if !is_current(key) && may_use_next_key(&self.keys, &header, sender, message) {
            cx.reject_peer(Rejection::GroupKeyMissing, sender, "its group key is ambiguous");
            return false;
        }
        key.decrypt(&header, sender, message, |bytes| cx.decode_nested(bytes).ok())
            .ok_or_else(|| cipher::reject_invalid(NAME, sender, cx))
            .is_ok()
    }
}

/// Returns whether a message may be encrypted with the successor of the key that it names.
///
/// JGroups replaces its key before it replaces the version in its headers, and sends concurrently.
/// With the wrong key, about one message in 256 has valid padding and would be delivered corrupted.
/// Dropping a message is safe, because its retransmission is encrypted with the current key.
pub(super) fn may_use_next_key(
    keys: &VecDeque<GroupKey>,
    header: &EncryptHeader,
    sender: Uuid,
    message: &wire::Message,
) -> bool {
    let is_other = |key: &&GroupKey| header.key_version.as_ref() != Some(&key.version);
    let next = keys.iter().skip_while(is_other).nth(1);
    !is_rgroups(sender)
        && next.is_some_and(|next| {
            next.decrypt(header, sender, &mut message.clone(), cipher::decode_on_trial).is_some()
        })
}

/// Returns whether a message must be encrypted as a whole, because a Java member receives it.
///
/// JGroups decrypts a message that is not in a batch with its current key, even if the header names
/// an earlier one. About one in 256 then has valid padding. Wrong bytes would be delivered as a
/// payload, but do not decode as a message, so a wrapped one is dropped and retransmitted.
pub(super) fn needs_wrapping(message: &wire::Message, local: Uuid, members: &[Uuid]) -> bool {
    // The transport recognizes a relayed multicast by its headers.
    let is_relayed = message.src.as_ref().is_some_and(|src| src.uuid() != Some(local));
    if is_relayed || !cipher::has_payload(message) {
        return false;
    }
    match message.dest.as_ref().and_then(wire::Address::uuid) {
        Some(dest) => !is_rgroups(dest),
        None => members.iter().any(|member| !is_rgroups(*member)),
    }
}

/// Returns whether JGroups sends this kind of message without encryption and without a header.
fn is_plain_text(kind: GmsKind) -> bool {
    matches!(
        kind,
        GmsKind::MergeReq | GmsKind::ViewAck | GmsKind::GetDigestReq | GmsKind::GetDigestRsp
    )
}

/// Returns whether this kind of message is not encrypted, and starts with public keys.
fn carries_public_keys(kind: GmsKind) -> bool {
    matches!(kind, GmsKind::JoinReq | GmsKind::JoinReqWithState | GmsKind::MergeRsp)
}

impl Protocol for AsymEncrypt {
    fn spec(&self) -> Spec {
        cipher::spec(NAME, ID)
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        let own = self
            .key_pair
            .as_ref()
            .map(|pair| MemberKey { encoded: pair.public.clone(), encrypted: None });
        self.public_keys.extend(own.map(|own| (cx.local(), own)));
    }

    fn down(&mut self, message: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let (local, dest) = (cx.local(), message.dest.as_ref().and_then(wire::Address::uuid));
        let kind = membership::gms_kind(message);
        let mut members = if kind.is_some() { self.members().to_vec() } else { Vec::new() };
        match kind {
            Some(kind) if is_plain_text(kind) => return Flow::Pass,
            Some(kind) if carries_public_keys(kind) => {
                if cx.group().view.is_none() {
                    // The group that this member joins again may have lower view numbers.
                    self.view = None;
                }
                members.push(local);
                return self.send_with_keys(message, None, &members, &[], cx);
            }
            // A rejected joiner must be able to read the reason, but must not get the group key.
            Some(GmsKind::JoinRsp) if membership::is_join_rejection(message) => {
                if let Some(key) = self.random_key() {
                    return self.send_with_keys(
                        message,
                        Some(&key),
                        dest.as_slice(),
                        dest.as_slice(),
                        cx,
                    );
                }
            }
            Some(GmsKind::View) => {
                if let Some((number, members, reunites)) = self.read_view(message, local) {
                    self.observe(number, members, reunites);
                }
                if message.is_multicast() {
                    self.renew_key(local);
                }
                members = self.members().to_vec();
            }
            Some(GmsKind::InstallMergeView) => {
                let merge =
                    membership::gms_header(message).and_then(|header| header.merge_id.clone());
                if self.merge != merge {
                    self.merge = merge;
                    self.create_key();
                }
                members = self.read_view(message, local).map_or(members, |(_, merged, _)| merged);
            }
            _ => {}
        }
        let Some(key) = self.keys.back() else {
            cx.discard(message, SendRefusal::Closed);
            return Flow::Stop;
        };
        match kind {
            Some(GmsKind::View | GmsKind::JoinRsp | GmsKind::InstallMergeView) => {
                let recipients = dest.map_or_else(|| members.clone(), |dest| vec![dest]);
                self.send_with_keys(message, Some(&key.clone()), &members, &recipients, cx)
            }
            None if needs_wrapping(message, local, self.members()) => {
                if key.encrypt_whole(ID, local, message).is_some() {
                    return Flow::Pass;
                }
                cx.discard(message, SendRefusal::Closed);
                Flow::Stop
            }
            _ => key.encrypt_down(ID, message, cx),
        }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let sender = batch.src;
        cipher::deliver(batch, cx, |message, cx| self.receive(sender, message, cx));
    }

    fn on_event(&mut self, dir: Dir, event: &Event, cx: &mut Cx<'_>) -> Flow {
        let (
            Dir::Down,
            Event::Membership(MembershipEvent::View(view) | MembershipEvent::PendingView(view))
            | Event::Flush(FlushEvent::Freeze { view, .. }),
        ) = (dir, event)
        else {
            return Flow::Pass;
        };
        self.observe(view.id.id, view.members.to_vec(), !view.reunited.is_empty());
        if self.members().len() == 1 {
            self.renew_key(cx.local());
        }
        Flow::Pass
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::WrappingOverhead(reply) => {
                reply.send(cipher::OVERHEAD + cipher::WRAPPER_OVERHEAD)
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("group_keys_created", self.keys_created);
    }
}
