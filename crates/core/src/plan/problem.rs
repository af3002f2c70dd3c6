//! The errors and warnings that plan validation reports.

use crate::Facility;
use crate::types::attributes::AttrError;
use alloc::string::String;
use alloc::vec::Vec;

/// An error in a plan, or a warning about it.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[non_exhaustive]
pub enum PlanProblem {
    /// The plan has no protocol of this name.
    #[display("the stack has no protocol {name:?}{}", suggestion(*nearest))]
    NoSuchProtocol {
        /// The requested name.
        name: String,
        /// The most similar name in the plan, if any is close.
        nearest: Option<&'static str>,
    },
    /// An attribute does not exist, or its value is invalid.
    #[display("{protocol}: {error}")]
    Attribute {
        /// The protocol.
        protocol: &'static str,
        /// The error.
        error: AttrError,
    },
    /// The plan has no transport at its bottom.
    #[display("the lowest protocol must be a transport: UDP, TCP or SHARED_LOOPBACK")]
    NoTransport,
    /// The plan has more protocols than a stack supports.
    #[display("too many protocols: {_0} (the maximum is 253)")]
    TooManyLayers(usize),
    /// A protocol occurs twice.
    #[display("{protocol} is in the stack twice")]
    Duplicate {
        /// The protocol.
        protocol: &'static str,
    },
    /// Two protocols provide the same facility.
    #[display("{first} and {second} both provide {service:?}; remove one")]
    DuplicateFacility {
        /// The facility.
        service: Facility,
        /// The lower protocol.
        first: &'static str,
        /// The upper protocol.
        second: &'static str,
    },
    /// Two protocols use the same header id.
    #[display("{first} and {second} both use header id {id}")]
    SameHeaderId {
        /// The header id.
        id: i16,
        /// The lower protocol.
        first: &'static str,
        /// The upper protocol.
        second: &'static str,
    },
    /// A protocol requires a facility that no protocol provides.
    #[display("{protocol} needs a protocol that provides {service:?} {} it", side(*below))]
    Missing {
        /// The protocol that requires it.
        protocol: &'static str,
        /// The facility.
        service: Facility,
        /// Whether it is required below the protocol, rather than above.
        below: bool,
    },
    /// Two protocols are in the wrong order.
    #[display("{other} must be {} {protocol}", side(*below))]
    WrongOrder {
        /// The protocol that has the requirement.
        protocol: &'static str,
        /// The protocol that is on the wrong side of it.
        other: &'static str,
        /// Whether `other` must be below `protocol`, rather than above.
        below: bool,
    },
    /// The name in a custom protocol's [`Spec`](crate::Spec) differs from its name in the plan.
    #[display("protocol {plan} has a different name in its spec: {spec}")]
    NameDiffers {
        /// The name in the plan.
        plan: &'static str,
        /// The name in the spec.
        spec: &'static str,
    },
    /// A value is invalid or unwise, or two values conflict.
    #[display("{message}")]
    Setting {
        /// The settings that cause the problem, the most relevant first.
        causes: Vec<Setting>,
        /// One sentence that describes the problem.
        message: String,
        /// A fix that the message does not mention.
        hint: Option<String>,
        /// Whether the configuration works, though probably not as intended.
        is_warning: bool,
    },
    /// This build cannot run a protocol with its settings.
    #[display("{protocol} is not available: {why}")]
    Unavailable {
        /// The protocol.
        protocol: &'static str,
        /// The reason, such as a missing cargo feature.
        why: String,
    },
}

/// The names of a protocol and one of its attributes. An empty attribute name refers to the
/// protocol as a whole.
pub type Setting = (&'static str, &'static str);

impl PlanProblem {
    /// Creates a problem with settings that prevents the stack from being built.
    pub fn error(causes: &[Setting], message: impl Into<String>) -> Self {
        let (causes, message) = (causes.to_vec(), message.into());
        Self::Setting { causes, message, hint: None, is_warning: false }
    }

    /// Creates a problem with settings that work, though probably not as intended.
    pub fn warning(causes: &[Setting], message: impl Into<String>) -> Self {
        let (causes, message) = (causes.to_vec(), message.into());
        Self::Setting { causes, message, hint: None, is_warning: true }
    }

    pub(super) fn with_hint(mut self, text: impl Into<String>) -> Self {
        if let Self::Setting { hint, .. } = &mut self {
            *hint = Some(text.into());
        }
        self
    }

    /// Returns whether the stack can be built despite this problem.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        matches!(self, Self::Setting { is_warning: true, .. })
    }
}

impl core::error::Error for PlanProblem {}

fn side(below: bool) -> &'static str {
    if below { "below" } else { "above" }
}

fn suggestion(nearest: Option<&str>) -> String {
    nearest.map(|name| alloc::format!("; did you mean {name}?")).unwrap_or_default()
}
