//! `keygen` and `key`: create and edit key files.

use crate::args::KeyAction;
use crate::failure::Failure;
use crate::output;
use rgroups::security::{ClusterKey, KeyError, KeyId, Keyring, key_file};
use serde_json::json;
use std::path::Path;

/// Runs `keygen`.
pub(crate) fn generate(file: &Path, json: bool) -> Result<u8, Failure> {
    let keyring = Keyring::new(ClusterKey::generate().map_err(failure)?);
    key_file::create(file, &keyring).map_err(failure)?;
    print(keyring.primary(), "created", json);
    if !json {
        output::note(&format!(
            "copy {file:?} to all hosts, and pass it with --key-file or RGROUPS_KEY_FILE"
        ));
    }
    Ok(0)
}

/// Runs `key`.
pub(crate) fn run(action: &KeyAction, json: bool) -> Result<u8, Failure> {
    perform(action, json).map(|()| 0).map_err(failure)
}

fn perform(action: &KeyAction, json: bool) -> Result<(), KeyError> {
    match action {
        KeyAction::List { file } => {
            for (index, key) in key_file::read(file)?.keys().iter().enumerate() {
                print(key.id(), if index == 0 { "primary" } else { "accepted" }, json);
            }
        }
        KeyAction::Add { file, from } => {
            let key = match from {
                Some(source) => key_file::read(source)?.keys()[0].clone(),
                None => ClusterKey::generate()?,
            };
            print(key_file::edit(file, |keyring| keyring.add(key))?, "added", json);
        }
        KeyAction::Use { file, id } => {
            key_file::edit(file, |keyring| keyring.use_key(*id))?;
            print(*id, "primary", json);
        }
        KeyAction::Remove { file, id } => {
            key_file::edit(file, |keyring| keyring.remove(*id))?;
            print(*id, "removed", json);
        }
    }
    Ok(())
}

fn print(id: KeyId, state: &str, json: bool) {
    match json {
        true => output::object("key", json!({"id": id.to_string(), "state": state})),
        false => output::line(&format!("{id} {state}")),
    }
}

/// Opens the key file of `--key-file`, if there is one.
pub(crate) fn open(file: Option<&Path>) -> Result<Option<Keyring>, Failure> {
    let hint = "create a key file with: rgroups keygen FILE";
    file.map(Keyring::from_file).transpose().map_err(|e| failure(e).hint(hint))
}

fn failure(error: KeyError) -> Failure {
    Failure::config(error.to_string()).coded("RG0501")
}
