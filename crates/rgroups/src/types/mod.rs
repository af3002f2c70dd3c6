//! The values and errors of the public API.

pub(crate) mod address;
pub(crate) mod carriers;
pub mod codes;
pub(crate) mod config_report;
pub(crate) mod cursor;
pub(crate) mod diagnose;
pub(crate) mod error;
pub(crate) mod eviction;
pub(crate) mod gap;
pub(crate) mod headers;
pub(crate) mod member_report;
pub(crate) mod message;
pub(crate) mod names;
mod serialization;
pub(crate) mod state_error;
pub(crate) mod stats;
#[cfg(feature = "opentelemetry")]
mod trace_context;
pub(crate) mod view;
