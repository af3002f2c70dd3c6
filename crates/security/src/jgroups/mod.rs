//! The JGroups protocols SYM_ENCRYPT, ASYM_ENCRYPT and AUTH, for groups with Java members.
//!
//! They do not authenticate messages, and leave all headers in plain text, so they do not protect
//! against an attacker that can send packets. Prefer a cluster key or TLS.

mod asym_encrypt;
mod auth;
mod cipher;
mod key_list;
mod membership;
mod rsa;
mod sym_encrypt;
mod tokens;

pub use asym_encrypt::AsymEncryptConfig;
pub use auth::{AuthPeer, Authenticator, auth_protocol};
pub use cipher::CipherMode;
pub use sym_encrypt::SymEncryptConfig;
pub use tokens::AuthConfig;

#[cfg(test)]
mod tests;
