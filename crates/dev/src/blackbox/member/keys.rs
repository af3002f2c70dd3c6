//! Rotates the cluster key of a member every second.
//!
//! The keys are not secret. They follow from the host's clock, so they reach every member without
//! the network, also during a partition.

use rgroups::security::{ClusterKey, KeyError, Keyring};
use std::time::{Duration, SystemTime};

fn key(second: u64) -> ClusterKey {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&second.to_be_bytes());
    ClusterKey::from_bytes(bytes)
}

/// Adds the key of the current second at its start, uses it after a third, and removes all other keys
/// after two thirds.
fn apply_schedule(keyring: &Keyring) -> Result<(), KeyError> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let (old, new) = (key(now.as_secs() - 1), key(now.as_secs()));
    let wanted = match now.subsec_millis() {
        0..333 => vec![old, new],
        333..666 => vec![new, old],
        _ => vec![new],
    };
    let ids = |keys: &[ClusterKey]| keys.iter().map(ClusterKey::id).collect::<Vec<_>>();
    let (current, wanted_ids) = (ids(&keyring.keys()), ids(&wanted));
    if current == wanted_ids {
        return Ok(());
    }
    wanted.into_iter().try_for_each(|key| keyring.add(key).map(drop))?;
    keyring.use_key(wanted_ids[0])?;
    current.into_iter().filter(|id| !wanted_ids.contains(id)).try_for_each(|id| keyring.remove(id))
}

/// Returns a keyring that a thread keeps on the schedule until the process exits.
pub(super) fn rotating() -> Result<Keyring, KeyError> {
    let keyring = Keyring::new(key(0));
    apply_schedule(&keyring)?;
    let rotated = keyring.clone();
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(Duration::from_millis(20));
            apply_schedule(&rotated).expect("the schedule should be valid");
        }
    });
    Ok(keyring)
}
