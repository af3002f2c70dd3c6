//! The primary status of a view.

use rgroups_core as core;
use std::fmt;

/// Whether this member's view is the primary view. Requires PRIMARY in the stack; see
/// <https://github.com/rgroups/rgroups/blob/main/docs/guide/partitions.md>.
///
/// At most one view is primary at any time. A member that loses contact with too many others
/// changes to [`PrimaryStatus::Unknown`] before they can continue without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PrimaryStatus {
    /// The members have not agreed yet, or this member has lost contact with too many of them.
    Unknown,
    /// The view is primary.
    Yes,
    /// The view is not primary and will not become primary.
    No,
}

impl From<core::PrimaryStatus> for PrimaryStatus {
    fn from(p: core::PrimaryStatus) -> Self {
        match p {
            core::PrimaryStatus::Unknown => PrimaryStatus::Unknown,
            core::PrimaryStatus::Yes => PrimaryStatus::Yes,
            core::PrimaryStatus::No => PrimaryStatus::No,
        }
    }
}

impl fmt::Display for PrimaryStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PrimaryStatus::Unknown => "unknown",
            PrimaryStatus::Yes => "yes",
            PrimaryStatus::No => "no",
        })
    }
}
