//! The arguments of `key`.

use clap::Subcommand;
use rgroups::security::KeyId;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyAction {
    /// Show the ids of the keys. The keys themselves are never printed.
    List {
        /// The key file.
        file: PathBuf,
    },
    /// Add a key, which members then accept, and print its id.
    Add {
        /// The key file.
        file: PathBuf,
        /// Add the primary key of this key file (default: generate a key).
        #[arg(long, value_name = "FILE")]
        from: Option<PathBuf>,
    },
    /// Make a key the primary key, with which members encrypt.
    Use {
        /// The key file.
        file: PathBuf,
        /// The id of the key.
        id: KeyId,
    },
    /// Remove a key, which members then reject.
    Remove {
        /// The key file.
        file: PathBuf,
        /// The id of the key.
        id: KeyId,
    },
}
