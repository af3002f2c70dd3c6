//! Stack signatures: the protocols that all members of a group must have in common.
//!
//! A member's *signature* has two parts. The built-in protocols are capability bits of its UUID, and
//! each custom protocol is an entry of its [extension](super::extension). A member without the bit
//! [`SIGNED`], such as a JGroups member, has no signature and is compatible with every stack.
//!
//! A *voter* takes part in the decisions of a replicated store. It either requires a quorum or
//! accepts split brain, and the two kinds cannot share a group.

use super::capabilities::{QUORUM_VOTER, SPLIT_BRAIN_VOTER, capabilities};
use super::extension::Extension;
use crate::Uuid;
use crate::wire::ProtId;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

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
pub(crate) const WITHOUT_BIT: [ProtId; 4] =
    [ProtId::FRAG3, ProtId::FRAG4, ProtId::FD_ALL, ProtId::COMPRESS];

/// The key of a custom protocol's entry is this prefix and the protocol id. The value is its name.
pub(crate) const CUSTOM_PREFIX: &str = "rgroups.protocol.";

/// A member and the extension of its address.
pub(crate) type Member<'a> = (Uuid, Option<&'a Extension>);

/// Describes why `member` cannot be in a group with `group`, or returns `None` if it can. `subject`
/// and `other` are the names of `member` and `group` in the description.
///
/// The group's signature is that of its first member that has one. Later members can differ from it
/// only briefly, after a JGroups coordinator has admitted them and before they have left again.
pub(crate) fn difference<'a>(
    (subject, member): (&str, Member<'_>),
    (other, mut group): (&str, impl Iterator<Item = Member<'a>> + Clone),
) -> Option<String> {
    let has = |m: &Member<'_>, bit: u32| capabilities(m.0) & bit != 0;
    let reference = group.clone().find(|m| has(m, SIGNED)).filter(|_| has(&member, SIGNED));
    let (ours, theirs) = reference.map(|r| (protocols(member), protocols(r))).unwrap_or_default();
    let only_in = |a: &BTreeMap<i16, &str>, b: &BTreeMap<i16, &str>| {
        let names = a.iter().filter(|(id, _)| !b.contains_key(id)).map(|(_, name)| name);
        names.map(|name| name.escape_debug().collect()).collect::<Vec<String>>().join(", ")
    };
    match (only_in(&theirs, &ours).as_str(), only_in(&ours, &theirs).as_str()) {
        ("", "") => {}
        (missing, "") => return Some(format!("{other} runs {missing}, but {subject} does not")),
        ("", extra) => return Some(format!("{subject} runs {extra}, but {other} does not")),
        (missing, extra) => {
            return Some(format!("{other} runs {missing}, but {subject} runs {extra} instead"));
        }
    }
    if has(&member, SPLIT_BRAIN_VOTER) && group.clone().any(|m| has(&m, QUORUM_VOTER)) {
        return Some(format!("{other} requires a quorum, but {subject} accepts split brain"));
    }
    (has(&member, QUORUM_VOTER) && group.any(|m| has(&m, SPLIT_BRAIN_VOTER)))
        .then(|| format!("{other} accepts split brain, but {subject} requires a quorum"))
}

/// Returns the names of the protocols in the signature of a member, by protocol id.
fn protocols((uuid, extension): Member<'_>) -> BTreeMap<i16, &str> {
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
