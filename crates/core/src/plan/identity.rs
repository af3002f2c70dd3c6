//! The parts of a member's address that its plan determines: the
//! [stack signature](crate::types::signature) and the [address extension](crate::types::extension).

use super::{ProtocolConfig, StackPlan};
use crate::types::capabilities;
use crate::types::extension::Extension;
use crate::types::metadata::Metadata;
use crate::types::signature::{self, BUILT_IN, CUSTOM_PREFIX, SIGNED, WITHOUT_BIT};
use crate::wire::ProtId;
use crate::{Facility, View};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

impl StackPlan {
    /// Describes why a member with this stack is rejected by a group with the stack `group`, or
    /// returns `None` if the signatures match. Each stack comes with its name in the description.
    #[must_use]
    pub fn signature_difference(&self, name: &str, group: (&str, &StackPlan)) -> Option<String> {
        let uuid = |plan: &StackPlan| capabilities::tagged(0, 0, plan.capabilities());
        let (ours, theirs) = (self.extension(), group.1.extension());
        let members = [(uuid(group.1), theirs.as_ref())].into_iter();
        signature::difference((name, (uuid(self), ours.as_ref())), (group.0, members))
    }

    /// Describes why the group of `cluster` with this `view` rejects a member with this stack, or
    /// returns `None` if the signatures match.
    #[must_use]
    pub fn join_difference(&self, cluster: &str, view: &View) -> Option<String> {
        let extension = signature::with_cluster(self.extension(), cluster);
        let joiner = (capabilities::tagged(0, 0, self.capabilities()), extension.as_ref());
        signature::difference(
            ("this member", joiner),
            ("the group", view.members_with_extensions()),
        )
    }

    /// Returns the capability bits that hold the built-in protocols of the signature.
    pub(super) fn signature_bits(&self) -> u32 {
        let runs = |id: ProtId| id.name().is_some_and(|name| self.find(name).is_some());
        // NAKACK4 purges messages by acknowledgements, and so does not depend on STABLE.
        let matters = |id| id != ProtId::STABLE || !runs(ProtId::NAKACK4);
        let present = BUILT_IN.iter().filter(|(id, _)| runs(*id) && matters(*id));
        present.fold(SIGNED, |all, (_, bit)| all | bit)
    }

    /// Returns the extension of a member with this stack: its metadata, and an entry for each
    /// protocol of the signature that is custom, is one of `WITHOUT_BIT` or has another id than its
    /// default. Discovery protocols and services have no entry, because their headers are only on
    /// their own messages.
    #[must_use]
    pub fn extension(&self) -> Option<Extension> {
        let is_optional = |f: &Facility| matches!(f, Facility::Discovery | Facility::Service(_));
        let entry = |config: &ProtocolConfig| {
            let spec = config.build().spec();
            let default = spec.id.filter(|_| !spec.provides.iter().any(is_optional))?;
            let (id, name) = match config.id().filter(|id| *id != default) {
                Some(id) => (id, format!("{} with id {}", spec.name, id.0)),
                None if default.name().is_none() || WITHOUT_BIT.contains(&default) => {
                    (default, spec.name.into())
                }
                None => return None,
            };
            let name = name.get(..Metadata::MAX_FIELD_BYTES).unwrap_or(&name);
            Some((format!("{CUSTOM_PREFIX}{}", id.0), name.into()))
        };
        let mut custom: Vec<(String, String)> = self.protocols.iter().filter_map(entry).collect();
        // The two orders of SEQUENCER and fragmentation differ on the wire.
        if self.is_below(self.fragmentation(), "SEQUENCER") {
            // No protocol has a negative id.
            let key = format!("{CUSTOM_PREFIX}-{}", ProtId::SEQUENCER.0);
            custom.push((key, "SEQUENCER above fragmentation".into()));
        }
        let custom = custom.iter().map(|(key, name)| (key.as_str(), name.as_str()));
        Extension::of(custom.chain(self.metadata.iter()))
    }
}
