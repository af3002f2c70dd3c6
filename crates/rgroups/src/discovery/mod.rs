//! Sources of member addresses.
//!
//! [`Config::discovery`](crate::Config::discovery) selects a built-in one by URL, and this module has
//! their configurations.
//!
//! A custom backend implements [`DiscoveryProvider`]. Its configuration implements
//! [`ProtocolFactory`](crate::protocol::ProtocolFactory), builds the layer with
//! [`Discovery::with_provider`], and is registered with
//! [`ConfigLoader::register`](crate::ConfigLoader::register). The example `custom_discovery` is a
//! complete backend.
//!
//! Each provider runs on a dedicated thread. Its errors are logged with code `RG0310`, and
//! discovery continues with the addresses from the last successful lookup.

mod worker;

pub use rgroups_core::protocols::discovery::Discovery;
pub use rgroups_core::stack::provider::{
    DiscoveryProvider, MemberRecord, PeerRecord, ProviderError, UnknownName,
};
pub use rgroups_discovery::{
    DatabaseUrl, DnsPingConfig, FilePingConfig, JdbcPing2Config, KubePingConfig, RecordType,
    S3PingConfig,
};
pub(crate) use worker::{Worker, look_up_before_binding, resolve};
