//! The errors of key management, and the description of rejected traffic.

use crate::KeyId;
use rgroups_core::Rejection;
use std::io;
use std::path::PathBuf;

/// An error of a [`Keyring`](crate::Keyring) or a key file. Its text never contains a key.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// A key file could not be read or written.
    #[error("failed to {operation} key file {path:?}: {source}")]
    Io {
        /// The operation, such as "read".
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The content of a key file is invalid.
    #[error("invalid key file {path:?}: {reason}")]
    InvalidFile {
        /// The file.
        path: PathBuf,
        /// The problem and its line.
        reason: String,
    },
    /// The text is not a key.
    #[error("a cluster key must be 32 bytes in Base64 (44 characters)")]
    InvalidKey,
    /// The key consists of zeros, so it is a placeholder rather than a secret.
    #[error("a cluster key must be random, but this one is all zeros")]
    ZeroKey,
    /// The text is not a key id.
    #[error("a key id must be 8 hexadecimal digits")]
    InvalidId,
    /// The keyring has no key with this id.
    #[error("the keyring has no key {0}")]
    UnknownKey(KeyId),
    /// The primary key cannot be removed.
    #[error("cannot remove key {0}, which is the primary key: use another key first")]
    PrimaryKey(KeyId),
    /// The keyring has a different key with the same id. Generate another key.
    #[error("the keyring has a different key with the id {0}")]
    DuplicateId(KeyId),
    /// The keyring has [`Keyring::MAX_KEYS`](crate::Keyring::MAX_KEYS) keys already.
    #[error("a keyring holds at most {} keys: remove one first", crate::Keyring::MAX_KEYS)]
    TooManyKeys,
    /// The operating system did not provide random bytes or a thread.
    #[error("failed to {0}")]
    System(String),
}

/// The error code of a [`KeyError`].
pub const KEY_ERROR_CODE: &str = "RG0501";
/// The hint of a [`KeyError`].
pub const KEY_ERROR_HINT: &str =
    "`rgroups keygen FILE` creates a key file, and `rgroups key` edits one";

/// Formats the error as the crate `rgroups` formats its own, for a `main` that returns it.
impl std::fmt::Debug for KeyError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self} [{KEY_ERROR_CODE}]\n  hint: {KEY_ERROR_HINT}")
    }
}

/// The reason why a datagram or a connection was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct Rejected {
    /// The category.
    pub why: Rejection,
    /// A description, which contains no secret and no unescaped text of the peer.
    pub detail: String,
}

impl Rejected {
    pub(crate) fn new(why: Rejection, detail: impl Into<String>) -> Self {
        Self { why, detail: detail.into() }
    }
}
