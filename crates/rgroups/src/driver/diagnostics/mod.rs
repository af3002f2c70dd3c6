//! What a member tells its operator: reports, warnings and timings. Nothing here affects delivery.

pub(crate) mod address_check;
pub(super) mod blocked_warnings;
pub(super) mod budget;
pub(super) mod history;
pub(super) mod report;
pub(super) mod reporter;
pub(super) mod socket_errors;
pub(crate) mod timings;
pub(super) mod warnings;
