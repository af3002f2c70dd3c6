//! Discovery of rgroups members through files, DNS, SQL databases, Kubernetes and S3.
//!
//! Each protocol is a [`DiscoveryProvider`](rgroups_core::stack::provider::DiscoveryProvider) with
//! the attributes, protocol id and data format of its JGroups counterpart. A provider only supplies
//! candidate addresses. The discovery layer then asks each of them for its identity and role, so
//! a stale entry never misleads a member.
//!
//! Every build knows the attributes of all five protocols. The clients of the servers are behind
//! cargo features, and the validation of a stack names the feature that it lacks.

#[cfg(any(
    feature = "dns",
    feature = "postgres",
    feature = "mysql",
    feature = "sqlite",
    feature = "kubernetes",
    feature = "s3"
))]
mod blocking;
mod dns;
mod file;
mod kubernetes;
pub mod listener;
mod s3;
mod settings;
mod sql;
pub mod store;
mod subdirectory;
mod url;

pub use dns::{DnsPingConfig, RecordType, resolve_host};
pub use file::FilePingConfig;
pub use kubernetes::KubePingConfig;
pub use s3::S3PingConfig;
pub use sql::{DatabaseUrl, JdbcPing2Config};
pub use url::from_url;

/// Adds the five protocols to `registry`.
pub fn register(registry: &mut rgroups_core::plan::Registry) {
    registry.register(FilePingConfig::default());
    registry.register(DnsPingConfig::default());
    registry.register(JdbcPing2Config::default());
    registry.register(KubePingConfig::default());
    registry.register(S3PingConfig::default());
}
