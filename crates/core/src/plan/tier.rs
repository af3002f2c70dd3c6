//! The support tier of a stack, which determines the guarantees that apply.

use super::StackPlan;
use crate::protocols::reliable::Nakack2Config;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The level of guarantees that a stack provides.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display,
)]
#[display("{}", self.name())]
pub enum Tier {
    /// The protocols of the `udp` and `tcp` presets, with FIFO, view-synchronous, total or uniform
    /// delivery. All guarantees apply.
    #[default]
    Native,
    /// Any other stack, such as JGroups' `udp-new.xml`. It promises the behaviour of JGroups, and
    /// truthful acknowledgements.
    Compatible,
}

impl Tier {
    /// Both tiers.
    pub const ALL: [Tier; 2] = [Tier::Native, Tier::Compatible];

    /// Returns `native` or `compatible`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Tier::Native => "native",
            Tier::Compatible => "compatible",
        }
    }
}

/// The protocols of the compatible tier, each with its native counterpart.
const VARIANTS: [(&str, &str); 8] = [
    ("FD_SOCK", "FD_SOCK2"),
    ("FD_ALL", "FD_ALL3"),
    ("VERIFY_SUSPECT", "VERIFY_SUSPECT2"),
    ("NAKACK4", "NAKACK2"),
    ("UNICAST4", "UNICAST3"),
    ("FRAG3", "FRAG2"),
    ("FRAG4", "FRAG2"),
    ("STATE_SOCK", "STATE"),
];

/// The protocols on which the native guarantees depend, each with the variants that replace it.
const REQUIRED: [(&str, &[&str]); 10] = [
    ("MERGE3", &[]),
    ("FD_ALL3", &["FD_ALL"]),
    ("VERIFY_SUSPECT2", &["VERIFY_SUSPECT"]),
    ("NAKACK2", &["NAKACK4"]),
    ("UNICAST3", &["UNICAST4"]),
    ("STABLE", &["NAKACK4"]),
    ("GMS", &[]),
    ("MFC", &["NAKACK4"]),
    ("UFC", &["UNICAST4"]),
    ("FRAG2", &["FRAG3", "FRAG4"]),
];

impl StackPlan {
    /// Returns the support tier of this stack.
    #[must_use]
    pub fn tier(&self) -> Tier {
        if self.tier_reasons().is_empty() { Tier::Native } else { Tier::Compatible }
    }

    /// Describes each difference that makes this stack [`Tier::Compatible`], for display. The list
    /// is empty for a native stack.
    #[must_use]
    pub fn tier_reasons(&self) -> Vec<String> {
        let has = |protocol: &str| self.find(protocol).is_some();
        let mut reasons = Vec::new();
        for (variant, native) in VARIANTS {
            if has(variant) {
                reasons.push(format!("the stack has {variant}; the native protocol is {native}"));
            }
        }
        for (required, variants) in REQUIRED {
            if !has(required) && !variants.iter().copied().any(has) {
                reasons.push(format!("the stack has no {required}"));
            }
        }
        if self.config::<Nakack2Config>().is_some_and(|c| c.discard_delivered_msgs) {
            reasons.push("NAKACK2.discard_delivered_msgs=true disables tail repair".into());
        }
        let fragmentation = self.fragmentation();
        if self.is_below(fragmentation, "SEQUENCER") {
            reasons.push(format!("SEQUENCER is above {fragmentation} instead of below it"));
        }
        reasons
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::sequencer::SequencerConfig;
    use crate::protocols::state::StateSockConfig;

    #[test]
    fn presets_are_native_in_every_delivery_mode() {
        for fifo in [StackPlan::udp(), StackPlan::tcp_mping(), StackPlan::in_process()] {
            let synchronous = fifo.clone().with("GMS", "view_synchrony", "true");
            let total = fifo.clone().insert_below("FRAG2", SequencerConfig::default());
            let uniform = total.clone().with("SEQUENCER", "uniform", "true");
            for plan in [fifo, synchronous, total, uniform] {
                assert_eq!(plan.tier(), Tier::Native, "{:?}", plan.tier_reasons());
            }
        }
    }

    #[test]
    fn compatible_stack_names_each_reason() {
        let udp = StackPlan::udp;
        let stateless = udp().without("STATE_TRANSFER");
        let cases: [(StackPlan, &[&str]); 5] = [
            (StackPlan::udp_new(), &["has NAKACK4", "has UNICAST4"]),
            (udp().insert_above("FRAG2", SequencerConfig::default()), &["above FRAG2"]),
            (stateless.insert_above("RSVP", StateSockConfig::default()), &["has STATE_SOCK"]),
            (udp().with("NAKACK2", "discard_delivered_msgs", "true"), &["tail repair"]),
            (udp().without("MFC"), &["has no MFC"]),
        ];
        for (plan, expected) in cases {
            let reasons = plan.tier_reasons();
            assert_eq!(plan.tier(), Tier::Compatible);
            assert_eq!(reasons.len(), expected.len(), "{reasons:?}");
            assert!(reasons.iter().zip(expected).all(|(r, e)| r.contains(e)), "{reasons:?}");
        }
    }
}
