//! The attribute `id`, which replaces the protocol id under which a protocol sends its headers.
//!
//! The ids are replaced where messages leave and enter the stack. That does not
//! reach a header inside a message that another protocol has wrapped in its payload.

use super::{PlanProblem, ProtocolConfig, StackPlan};
use crate::types::attributes::AttrError;
use crate::wire::ProtId;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The protocols that may encode a message of the layers above as a payload.
const WRAPPING: [&str; 7] =
    ["SEQUENCER", "FRAG2", "FRAG3", "FRAG4", "COMPRESS", "SYM_ENCRYPT", "ASYM_ENCRYPT"];

/// The protocols whose id is part of an encoding, or selects the class of their header.
const FIXED: [ProtId; 8] = [
    ProtId::TP,
    ProtId::NAKACK2,
    ProtId::NAKACK4,
    ProtId::UNICAST3,
    ProtId::VERIFY_SUSPECT,
    ProtId::FD_SOCK2,
    ProtId::SEQUENCER,
    ProtId::FORK,
];

impl ProtocolConfig {
    /// Returns whether `attribute` is `id`, which every protocol has besides those that it lists.
    #[must_use]
    pub fn is_id(&self, attribute: &str) -> bool {
        attribute == "id" && self.show(attribute).is_none()
    }

    /// Returns the value of the attribute `id`, if it is set.
    #[must_use]
    pub fn id(&self) -> Option<ProtId> {
        self.id
    }

    /// Sets the attribute `id` from text.
    ///
    /// # Errors
    ///
    /// Fails unless `value` is a number from 1 to 32767.
    pub fn set_id(&mut self, value: &str) -> Result<(), AttrError> {
        let id = value.trim().parse().ok().filter(|id| *id > 0);
        let expected = "a number from 1 to 32767";
        let error = || AttrError::BadValue { name: "id", value: value.into(), expected };
        self.id = Some(ProtId(id.ok_or_else(error)?));
        Ok(())
    }
}

impl StackPlan {
    /// Returns each protocol whose configured id differs from its default id, with these two.
    pub(crate) fn changed_ids(&self) -> impl Iterator<Item = (&ProtocolConfig, ProtId, ProtId)> {
        self.protocols.iter().filter_map(|config| {
            let (id, default) = (config.id?, config.build().spec().id?);
            (id != default).then_some((config, default, id))
        })
    }

    /// Returns why `config` cannot use `id` instead of `default`.
    fn id_obstacle(&self, config: &ProtocolConfig, default: ProtId, id: ProtId) -> Option<String> {
        let name = config.name();
        if FIXED.contains(&default) || config.transport().is_some() {
            return Some(format!("rgroups supports only the default id of {name}, {}", default.0));
        }
        if let Some(wrapper) = WRAPPING.iter().find(|wrapper| self.is_below(wrapper, name)) {
            return Some(format!("rgroups supports another id only for protocols below {wrapper}"));
        }
        let uses_id = |p: &&ProtocolConfig| {
            p.name() != name && [p.id, p.build().spec().id].contains(&Some(id))
        };
        let implicit = [ProtId::TP, ProtId::REQUEST_CORRELATOR, ProtId::ENVELOPE, ProtId::FORK];
        let owner = self.protocols.iter().find(uses_id).map(ProtocolConfig::name);
        let owner = owner.or(id.name().filter(|_| implicit.contains(&id)))?;
        Some(format!("{owner} uses this id; choose one above 512"))
    }
}

pub(super) fn check(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    for (config, default, id) in plan.changed_ids() {
        if let Some(why) = plan.id_obstacle(config, default, id) {
            let what = format!("{}.id={}: {why}", config.name(), id.0);
            problems.push(PlanProblem::error(&[(config.name(), "id")], what));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn unsupported_ids_are_rejected_with_the_reason() {
        let problems = |protocol, id| {
            let plan = StackPlan::udp().with("MERGE3", "id", "900").with(protocol, "id", id);
            plan.validate().iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
        };
        for (protocol, id) in
            [("PING", "1025"), ("GMS", "600"), ("FRAG2", "600"), ("NAKACK2", "41")]
        {
            assert_eq!(problems(protocol, id), "");
        }
        for (protocol, id, reason) in [
            ("PING", "0", "expected a number from 1 to 32767"),
            ("PING", "12", "PING.id=12: GMS uses this id"),
            ("PING", "900", "PING.id=900: MERGE3 uses this id"),
            ("PING", "200", "REQUEST_CORRELATOR uses this id"),
            ("NAKACK2", "600", "only the default id of NAKACK2, 41"),
            ("UDP", "600", "only the default id of UDP"),
            ("RSVP", "600", "only for protocols below FRAG2"),
        ] {
            assert!(problems(protocol, id).contains(reason), "{}", problems(protocol, id));
        }
    }
}
