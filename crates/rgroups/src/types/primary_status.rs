//! Whether a view is the primary one of its group.

use rgroups_core as core;
use std::fmt;

/// What this member says of its view, where the stack has PRIMARY (docs/guide/partitions.md).
///
/// There is never more than one primary view at a time. A member that loses contact with too many
/// others says [`PrimaryStatus::Unknown`] before they can go on without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PrimaryStatus {
    /// The members have not agreed yet, or this one has no contact with enough of them.
    Unknown,
    /// It is the primary view.
    Yes,
    /// It is not, and will not become it.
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
