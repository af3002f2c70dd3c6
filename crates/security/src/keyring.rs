//! The set of cluster keys that a member accepts, which can change while the member runs.

use crate::{ClusterKey, KeyError, KeyId, key_file, reload};
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

/// The cluster keys of a member. The *primary* key encrypts, and every key decrypts.
///
/// Clones share their keys, and a change takes effect immediately in all members that use one of
/// them. To rotate the key, complete each of these steps on all members before the next:
/// [`add`](Keyring::add) the new key, [`use_key`](Keyring::use_key), and
/// [`remove`](Keyring::remove) the old key. The model is the keyring of HashiCorp's Serf.
#[derive(Clone)]
pub struct Keyring(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Increases with every change, so that readers need no lock to detect one.
    version: AtomicU64,
}

struct State {
    /// The primary key comes first. The list is never empty.
    keys: Arc<[ClusterKey]>,
    subscribers: Vec<Weak<Waker>>,
}

impl Keyring {
    /// The maximum number of keys.
    pub const MAX_KEYS: usize = 16;

    /// Creates a keyring with one key.
    pub fn new(key: ClusterKey) -> Self {
        let state = State { keys: Arc::new([key]), subscribers: Vec::new() };
        Self(Arc::new(Shared { state: Mutex::new(state), version: AtomicU64::new(0) }))
    }

    /// Reads a key file, as `rgroups keygen` writes it, and follows its changes.
    ///
    /// The file has one Base64 key per line, the primary key first. A thread reads it every
    /// 800 ms until the last clone is dropped. A changed file replaces all keys; an invalid or
    /// missing one is logged as `RG0501` and changes nothing.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::Io`] or [`KeyError::InvalidFile`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, KeyError> {
        // An absolute path survives a change of the working directory. Links stay unresolved,
        // because Kubernetes updates a Secret by replacing one.
        let path = path.as_ref();
        let absolute = std::path::absolute(path).ok().filter(|_| !key_file::is_key(path));
        let path = absolute.unwrap_or_else(|| path.to_owned());
        let keyring = key_file::read(&path)?;
        key_file::warn_if_public(&path);
        let reloaded = path.clone();
        let reload = move |shared| {
            let keys = key_file::read(&reloaded).map_err(|e| e.to_string())?.keys();
            let replace = |current: &mut Vec<ClusterKey>| {
                *current = keys.to_vec();
                Ok(())
            };
            Keyring(shared).edit(replace).map_err(|e| e.to_string())
        };
        reload::watch(vec![path], Arc::downgrade(&keyring.0), reload, |_| {})?;
        Ok(keyring)
    }

    /// Adds a key for decryption, and returns its id. Adding a key twice has no effect.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::TooManyKeys`] or [`KeyError::DuplicateId`].
    pub fn add(&self, key: ClusterKey) -> Result<KeyId, KeyError> {
        let id = key.id();
        self.edit(|keys| match keys.iter().find(|known| known.id() == id) {
            Some(known) if known.is_same(&key) => Ok(()),
            Some(_) => Err(KeyError::DuplicateId(id)),
            None if keys.len() == Self::MAX_KEYS => Err(KeyError::TooManyKeys),
            None => {
                keys.push(key);
                Ok(())
            }
        })?;
        Ok(id)
    }

    /// Makes a key the primary one. Members that lack it can no longer read this member.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::UnknownKey`] if the key has not been added.
    pub fn use_key(&self, id: KeyId) -> Result<(), KeyError> {
        self.edit(|keys| {
            let index = position(keys, id)?;
            keys[..=index].rotate_right(1);
            Ok(())
        })
    }

    /// Removes a key, and closes the connections of peers that have no other key of this keyring.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::PrimaryKey`] or [`KeyError::UnknownKey`].
    pub fn remove(&self, id: KeyId) -> Result<(), KeyError> {
        self.edit(|keys| match position(keys, id)? {
            0 => Err(KeyError::PrimaryKey(id)),
            index => {
                keys.remove(index);
                Ok(())
            }
        })
    }

    /// Returns the id of the primary key.
    pub fn primary(&self) -> KeyId {
        self.keys()[0].id()
    }

    /// Returns the keys, the primary key first.
    pub fn keys(&self) -> Arc<[ClusterKey]> {
        Arc::clone(&self.lock().keys)
    }

    /// Wakes `waker` after every change, for as long as it exists.
    pub(crate) fn subscribe(&self, waker: &Arc<Waker>) {
        let mut state = self.lock();
        state.subscribers.retain(|s| s.strong_count() > 0);
        state.subscribers.push(Arc::downgrade(waker));
    }

    /// Returns a number that increases with every change.
    pub(crate) fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        // If a change falls between these two reads, the next refresh repeats it.
        let version = self.version();
        Snapshot { keyring: self.clone(), version, keys: self.keys() }
    }

    fn edit(
        &self,
        change: impl FnOnce(&mut Vec<ClusterKey>) -> Result<(), KeyError>,
    ) -> Result<(), KeyError> {
        let mut state = self.lock();
        let mut keys = state.keys.to_vec();
        change(&mut keys)?;
        state.keys = keys.into();
        self.0.version.fetch_add(1, Ordering::Release);
        state.subscribers.iter().filter_map(Weak::upgrade).for_each(|w| w.wake_by_ref());
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn position(keys: &[ClusterKey], id: KeyId) -> Result<usize, KeyError> {
    keys.iter().position(|key| key.id() == id).ok_or(KeyError::UnknownKey(id))
}

impl From<ClusterKey> for Keyring {
    fn from(key: ClusterKey) -> Self {
        Self::new(key)
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keyring").field(&self.keys()).finish()
    }
}

/// A copy of the keys of a keyring, which is read without a lock.
#[derive(Debug)]
pub(crate) struct Snapshot {
    keyring: Keyring,
    version: u64,
    /// The primary key comes first.
    pub(crate) keys: Arc<[ClusterKey]>,
}

impl Snapshot {
    pub(crate) fn is_stale(&self) -> bool {
        self.keyring.version() != self.version
    }

    /// Updates the copy. Returns whether the keyring has changed.
    pub(crate) fn refresh(&mut self) -> bool {
        let changed = self.is_stale();
        if changed {
            *self = self.keyring.snapshot();
        }
        changed
    }

    pub(crate) fn find(&self, id: KeyId) -> Option<&ClusterKey> {
        self.keys.iter().find(|key| key.id() == id)
    }

    /// Lists the key ids, for a log message.
    pub(crate) fn ids(&self) -> String {
        self.keys.iter().map(|key| key.id().to_string()).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u8) -> ClusterKey {
        ClusterKey::from_bytes([n; 32])
    }

    #[test]
    fn rotation_keeps_a_primary_key() {
        let keyring = Keyring::new(key(0));
        let (old, new) = (key(0).id(), key(1).id());
        assert!(matches!(keyring.use_key(new), Err(KeyError::UnknownKey(_))));
        assert_eq!([keyring.add(key(1)).unwrap(), keyring.add(key(1)).unwrap()], [new; 2]);
        assert_eq!((keyring.primary(), keyring.keys().len()), (old, 2));
        assert!(matches!(keyring.remove(old), Err(KeyError::PrimaryKey(_))));
        keyring.use_key(new).unwrap();
        keyring.remove(old).unwrap();
        assert_eq!(format!("{keyring:?}"), format!("Keyring([ClusterKey({new})])"));
    }

    #[test]
    fn all_zero_key_is_not_parsed() {
        assert!(matches!(key(0).reveal().parse::<ClusterKey>(), Err(KeyError::ZeroKey)));
        assert_eq!(key(1).reveal().parse::<ClusterKey>().unwrap().id(), key(1).id());
    }

    #[test]
    fn number_of_keys_is_bounded() {
        let keyring = Keyring::new(key(0));
        assert!((1..16).all(|n| keyring.add(key(n)).is_ok()));
        assert!(matches!(keyring.add(key(16)), Err(KeyError::TooManyKeys)));
    }
}
