//! Authentication and encryption.
//!
//! | mode | enabled by | Java members | protects |
//! |---|---|---|---|
//! | cluster key | [`ChannelBuilder::cluster_key`](crate::ChannelBuilder::cluster_key) | no | every socket |
//! | TLS with certificates | the `tls.*` attributes of TCP (cargo feature `tls`) | yes | the transport and STATE_SOCK |
//! | SYM_ENCRYPT, ASYM_ENCRYPT, AUTH | the stack (cargo feature `encrypt`) | yes | payloads, against eavesdropping only |
//!
//! ```
//! use rgroups::security::{ClusterKey, Keyring};
//! use rgroups::{Channel, Config};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
//! // In a service: Keyring::from_file("/etc/shop/cluster.key")?
//! let keyring = Keyring::new(ClusterKey::generate()?);
//! let channel = Channel::builder(Config::in_process()).cluster_key(keyring).join("shop").await?;
//! # Ok(()) }) }
//! ```
//!
//! See <https://github.com/rgroups/rgroups/blob/main/docs/guide/security.md>, and
//! <https://github.com/rgroups/rgroups/blob/main/SECURITY.md> for the threat model.

#[cfg(feature = "unstable")]
pub use rgroups_core::Rejection;
#[cfg(all(feature = "encrypt", feature = "unstable"))]
pub use rgroups_security::jgroups::{AuthPeer, Authenticator, auth_protocol};
#[cfg(feature = "unstable")]
pub use rgroups_security::key_file;
pub use rgroups_security::{ClusterKey, KeyError, KeyId, Keyring};
