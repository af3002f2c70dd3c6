//! The errors and warnings that plan validation reports.

use crate::Facility;
use crate::types::attributes::{AttrError, Attributes, nearest};
use alloc::string::String;
use core::fmt;

/// An error in a plan, or a warning about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlanProblem {
    /// The plan has no protocol of this name.
    NoSuchProtocol {
        /// The requested name.
        name: String,
        /// The most similar name in the plan, if any is close.
        nearest: Option<&'static str>,
    },
    /// An attribute does not exist, or its value is invalid.
    Attribute {
        /// The protocol.
        protocol: &'static str,
        /// The error.
        error: AttrError,
    },
    /// The plan has no transport at its bottom.
    NoTransport,
    /// The plan has more protocols than a stack supports.
    TooManyLayers(usize),
    /// A protocol occurs twice.
    Duplicate {
        /// The protocol.
        protocol: &'static str,
    },
    /// Two protocols provide the same facility.
    DuplicateFacility {
        /// The facility.
        service: Facility,
        /// The lower protocol.
        first: &'static str,
        /// The upper protocol.
        second: &'static str,
    },
    /// Two protocols use the same header id.
    SameHeaderId {
        /// The header id.
        id: i16,
        /// The lower protocol.
        first: &'static str,
        /// The upper protocol.
        second: &'static str,
    },
    /// A protocol requires a facility that no protocol provides.
    Missing {
        /// The protocol that requires it.
        protocol: &'static str,
        /// The facility.
        service: Facility,
        /// Whether it is required below the protocol, rather than above.
        below: bool,
    },
    /// Two protocols are in the wrong order.
    WrongOrder {
        /// The protocol that has the requirement.
        protocol: &'static str,
        /// The protocol that is on the wrong side of it.
        other: &'static str,
        /// Whether `other` must be below `protocol`, rather than above.
        below: bool,
    },
    /// The name in a custom protocol's [`Spec`](crate::Spec) differs from its name in the plan.
    NameDiffers {
        /// The name in the plan.
        plan: &'static str,
        /// The name in the spec.
        spec: &'static str,
    },
    /// A value is invalid, or two values conflict.
    BadSetting {
        /// One sentence that describes the problem and its fix.
        what: String,
    },
    /// This build cannot run a protocol with its settings.
    Unavailable {
        /// The protocol.
        protocol: &'static str,
        /// The reason, such as a missing cargo feature.
        why: String,
    },
    /// A warning: the configuration works, but probably not as intended.
    Warning {
        /// One sentence that describes the problem.
        what: String,
    },
}

impl PlanProblem {
    /// Returns whether the stack can be built despite this problem.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        matches!(self, PlanProblem::Warning { .. })
    }

    pub(super) fn no_such_attribute(
        protocol: &'static str,
        attribute: &str,
        of: Option<&dyn Attributes>,
    ) -> Self {
        let names = of.map_or(&[][..], Attributes::list).iter().map(|a| a.name);
        let nearest = nearest(attribute, names);
        PlanProblem::Attribute {
            protocol,
            error: AttrError::Unknown { name: attribute.into(), nearest },
        }
    }
}

impl fmt::Display for PlanProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = |below: &bool| if *below { "below" } else { "above" };
        match self {
            PlanProblem::NoSuchProtocol { name, nearest: Some(n) } => {
                write!(f, "the stack has no protocol {name:?}; did you mean {n}?")
            }
            PlanProblem::NoSuchProtocol { name, nearest: None } => {
                write!(f, "the stack has no protocol {name:?}")
            }
            PlanProblem::Attribute { protocol, error } => write!(f, "{protocol}: {error}"),
            PlanProblem::NoTransport => {
                write!(f, "the lowest protocol must be a transport: UDP, TCP or SHARED_LOOPBACK")
            }
            PlanProblem::TooManyLayers(n) => {
                write!(f, "too many protocols: {n} (the maximum is 253)")
            }
            PlanProblem::Duplicate { protocol } => write!(f, "{protocol} is in the stack twice"),
            PlanProblem::DuplicateFacility { service, first, second } => {
                write!(f, "{first} and {second} both provide {service:?}; remove one")
            }
            PlanProblem::SameHeaderId { id, first, second } => {
                write!(f, "{first} and {second} both use header id {id}")
            }
            PlanProblem::Missing { protocol, service, below } => {
                write!(
                    f,
                    "{protocol} needs a protocol that provides {service:?} {} it",
                    side(below)
                )
            }
            PlanProblem::WrongOrder { protocol, other, below } => {
                write!(f, "{other} must be {} {protocol}", side(below))
            }
            PlanProblem::NameDiffers { plan, spec } => {
                write!(f, "protocol {plan} has a different name in its spec: {spec}")
            }
            PlanProblem::Unavailable { protocol, why } => {
                write!(f, "{protocol} is not available: {why}")
            }
            PlanProblem::BadSetting { what } | PlanProblem::Warning { what } => f.write_str(what),
        }
    }
}

impl core::error::Error for PlanProblem {}
