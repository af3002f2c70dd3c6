#![forbid(unsafe_code)]
//! The security of rgroups. Applications use it through `rgroups::security`.
//!
//! | module | protects | with |
//! |---|---|---|
//! | [`datagram`] | whole datagrams | a cluster key from a [`Keyring`] |
//! | [`stream`] | TCP connections | TLS 1.3 with a cluster key; TLS 1.3 or 1.2 with certificates |
//! | `jgroups` (cargo feature `encrypt`) | payloads and joins | SYM_ENCRYPT, ASYM_ENCRYPT and AUTH |
//!
//! This crate implements no cryptographic primitive, and takes all randomness from the operating
//! system. It opens no socket. SECURITY.md in the repository has the threat model.

pub mod datagram;
mod error;
#[doc(hidden)]
pub mod fuzzing;
#[cfg(feature = "encrypt")]
pub mod jgroups;
mod key;
pub mod key_file;
mod keyring;
#[cfg(feature = "tls")]
mod keystore;
mod reload;
mod service;
pub mod stream;

pub use error::{KEY_ERROR_CODE, KEY_ERROR_HINT, KeyError, Rejected};
pub use key::{ClusterKey, KeyId};
pub use keyring::Keyring;
pub use service::Service;
