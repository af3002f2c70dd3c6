//! Stack signatures: the protocols that all members of a group must have in common.
//!
//! A member's *signature* has two parts. The built-in protocols are capability bits of its UUID, and
//! each custom protocol is an entry of its [extension](super::extension). A member without the bit
//! [`SIGNED`], such as a JGroups member, has no signature and is compatible with every stack.
//!
//! Packet headers cannot distinguish all cluster names, so the extension also has an entry for a
//! name that they do not represent exactly.

use super::capabilities::capabilities;
use super::extension::Extension;
use crate::wire::ProtId;
use crate::{Uuid, VecMap};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::hash::Hasher;

/// The capability bit that marks version 1 of the signature: the bits of [`BUILT_IN`] are valid.
pub const SIGNED: u32 = 1 << 10;

/// The built-in protocols of a signature, with their capability bits. Every stack has one reliable
/// protocol of each kind, so a clear NAKACK4 or UNICAST4 bit stands for NAKACK2 or UNICAST3.
pub const BUILT_IN: [(ProtId, u32); 8] = [
    (ProtId::NAKACK4, 1 << 11),
    (ProtId::UNICAST4, 1 << 12),
    (ProtId::STABLE, 1 << 13),
    (ProtId::MFC, 1 << 14),
    (ProtId::UFC, 1 << 15),
    (ProtId::SEQUENCER, 1 << 16),
    (ProtId::FRAG2, 1 << 17),
    (ProtId::FD_ALL3, 1 << 18),
];

/// The built-in protocols of a signature that have an entry instead of a bit, like custom ones.
pub(crate) const WITHOUT_BIT: [ProtId; 6] = [
    ProtId::FRAG3,
    ProtId::FRAG4,
    ProtId::FD_ALL,
    ProtId::COMPRESS,
    ProtId::SYM_ENCRYPT,
    ProtId::ASYM_ENCRYPT,
];

/// The key of a custom protocol's entry is this prefix and the protocol id. The value is its name.
pub(crate) const CUSTOM_PREFIX: &str = "rgroups.protocol.";

/// The key of the entry that identifies the cluster name.
const CLUSTER_KEY: &str = "rgroups.cluster";

/// The maximum number of bytes of a cluster name that its entry contains.
const MAX_CLUSTER_BYTES: usize = 64;

/// Returns `extension` with an entry for `cluster`, unless packet headers represent that name
/// exactly. They have only the low byte of each UTF-16 code unit.
pub(crate) fn with_cluster(extension: Option<Extension>, cluster: &str) -> Option<Extension> {
    if cluster.chars().all(|c| u8::try_from(c).is_ok()) {
        return extension;
    }
    let fits = |(at, c): &(usize, char)| at + c.len_utf8() <= MAX_CLUSTER_BYTES;
    let mut value: String = cluster.char_indices().take_while(fits).map(|(_, c)| c).collect();
    if value.len() < cluster.len() {
        value += &format!("...{:016x}", fnv1a(cluster.as_bytes()));
    }
    let entries = extension.iter().flat_map(Extension::text_entries);
    Extension::of(entries.chain([(CLUSTER_KEY, value.as_str())]))
}

/// Returns the 64-bit FNV-1a hash of `bytes`, which is the same on every platform.
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

/// A member and the extension of its address.
pub(crate) type Member<'a> = (Uuid, Option<&'a Extension>);

/// Describes why `member` cannot be in a group with `group`, or returns `None` if it can. `subject`
/// and `other` are the names of `member` and `group` in the description.
///
/// The group's signature is that of its first member that has one. Later members can differ from it
/// only briefly, after a JGroups coordinator has admitted them and before they have left again.
pub(crate) fn difference<'a>(
    (subject, member): (&str, Member<'_>),
    (other, mut group): (&str, impl Iterator<Item = Member<'a>>),
) -> Option<String> {
    let has = |m: &Member<'_>, bit: u32| capabilities(m.0) & bit != 0;
    let reference = group.find(|m| has(m, SIGNED)).filter(|_| has(&member, SIGNED));
    if let Some(theirs) = reference.map(cluster).filter(|theirs| *theirs != cluster(member)) {
        let describe = |name: Option<&str>| match name {
            Some(name) => format!("cluster {}", name.escape_debug()),
            None => "another cluster".into(),
        };
        return Some(format!(
            "{other} belongs to {}, but {subject} to {}; packet headers cannot distinguish the two \
             names, so rename one",
            describe(theirs),
            describe(cluster(member))
        ));
    }
    let (ours, theirs) = reference.map(|r| (protocols(member), protocols(r))).unwrap_or_default();
    let only_in = |a: &VecMap<i16, &str>, b: &VecMap<i16, &str>| {
        let names = a.iter().filter(|(id, _)| !b.contains_key(id)).map(|(_, name)| name);
        names.map(|name| name.escape_debug().collect()).collect::<Vec<String>>().join(", ")
    };
    match (only_in(&theirs, &ours).as_str(), only_in(&ours, &theirs).as_str()) {
        ("", "") => None,
        (missing, "") => Some(format!("{other} runs {missing}, but {subject} does not")),
        ("", extra) => Some(format!("{subject} runs {extra}, but {other} does not")),
        (missing, extra) => {
            Some(format!("{other} runs {missing}, but {subject} runs {extra} instead"))
        }
    }
}

/// Returns the entry for the cluster name of a member, if it has one.
fn cluster((_, extension): Member<'_>) -> Option<&str> {
    extension?.text_entries().find(|(key, _)| *key == CLUSTER_KEY).map(|(_, name)| name)
}

/// Returns the names of the protocols in the signature of a member, by protocol id.
fn protocols((uuid, extension): Member<'_>) -> VecMap<i16, &str> {
    let built_in = BUILT_IN.iter().filter_map(|(id, bit)| match *id {
        id if capabilities(uuid) & bit != 0 => Some(id),
        ProtId::NAKACK4 => Some(ProtId::NAKACK2),
        ProtId::UNICAST4 => Some(ProtId::UNICAST3),
        _ => None,
    });
    let entries = extension.into_iter().flat_map(Extension::text_entries);
    let custom = entries
        .filter_map(|(key, name)| Some((key.strip_prefix(CUSTOM_PREFIX)?.parse().ok()?, name)));
    built_in.filter_map(|id| Some((id.0, id.name()?))).chain(custom).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::capabilities::tagged;

    fn compare(ours: &str, theirs: &str, their_capabilities: u32) -> Option<String> {
        let (ours, theirs) = (with_cluster(None, ours), with_cluster(None, theirs));
        let group = [(tagged(2, 2, their_capabilities), theirs.as_ref())];
        difference(("A", (tagged(1, 1, SIGNED), ours.as_ref())), ("B", group.into_iter()))
    }

    #[test]
    fn signature_matches_its_vector() {
        let entries = Extension::of([("rgroups.protocol.600", "CUSTOM")]);
        let has = |bits, name| {
            protocols((tagged(1, 1, bits), entries.as_ref()))
                .into_values()
                .any(|other| other == name)
        };
        let names =
            ["NAKACK4", "UNICAST4", "STABLE", "MFC", "UFC", "SEQUENCER", "FRAG2", "FD_ALL3"];
        for (bit, name) in (11..).zip(names) {
            assert!(has(1 << bit, name) && !has(!(1 << bit), name), "{name}");
        }
        assert!(has(0, "CUSTOM"));
        assert!(compare("一", "言", 1024).is_some());
        let shortened = "言".repeat(21) + "...22e254e0334ae9fd";
        let expected = Extension::of([("rgroups.cluster", shortened.as_str())]);
        assert_eq!(with_cluster(None, &"言".repeat(30)), expected);
    }

    #[test]
    fn cluster_names_with_the_same_header_are_distinguished() {
        let long = |last| format!("{}{last}", "言".repeat(100));
        for (a, b) in [("shop-\u{430}", "shop-0"), ("一", "言"), (&long('一'), &long('言'))] {
            assert!(compare(a, b, SIGNED).is_some() && compare(b, a, SIGNED).is_some(), "{a}");
            assert_eq!(compare(a, a, SIGNED), None);
            assert_eq!(compare(a, "", 0), None, "a JGroups member has no entry");
        }
        assert_eq!(with_cluster(None, "café"), None);
    }
}
