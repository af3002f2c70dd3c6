//! A cluster key, and the derivation of all other keys from it (HKDF-SHA-256, RFC 5869).

use crate::KeyError;
use aws_lc_rs::hkdf;
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::fmt;
use std::str::FromStr;
use zeroize::Zeroizing;

/// The salt of HKDF, which separates these keys from any other use of the same secret.
const SALT: &[u8] = b"rgroups cluster key v1";

/// The public identifier of a [`ClusterKey`], shown as 8 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub(crate) [u8; 4]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyId {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let id = u32::from_str_radix(text, 16).ok().filter(|_| text.len() == 8);
        id.map(|id| KeyId(id.to_be_bytes())).ok_or(KeyError::InvalidId)
    }
}

/// A secret of 32 random bytes that all members of a cluster share.
///
/// Its text form is Base64, as in a key file. Parsing refuses a key of all zeros. `Debug` shows
/// only the [`KeyId`].
#[derive(Clone)]
pub struct ClusterKey {
    secret: Zeroizing<[u8; 32]>,
    prk: hkdf::Prk,
    id: KeyId,
}

impl ClusterKey {
    /// Generates a key with the random number generator of the operating system.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::System`] if that generator is unavailable.
    pub fn generate() -> Result<Self, KeyError> {
        random().map(Self::from_bytes)
    }

    /// Creates a key from uniformly random bytes. A password is not suitable.
    pub fn from_bytes(secret: [u8; 32]) -> Self {
        let secret = Zeroizing::new(secret);
        let prk = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(&*secret);
        let mut key = Self { secret, prk, id: KeyId([0; 4]) };
        key.id = KeyId(*key.derive(&[b"key id"]));
        key
    }

    /// Returns the identifier, which is derived from the key and reveals nothing about it.
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Returns the secret in Base64, which [`str::parse`] accepts.
    pub fn reveal(&self) -> String {
        BASE64_STANDARD.encode(self.secret.as_slice())
    }

    /// Derives `N` bytes for the purpose that the concatenation of `info` names.
    pub(crate) fn derive<const N: usize>(&self, info: &[&[u8]]) -> Zeroizing<[u8; N]> {
        struct Length(usize);
        impl hkdf::KeyType for Length {
            fn len(&self) -> usize {
                self.0
            }
        }
        let mut output = Zeroizing::new([0; N]);
        let filled = self.prk.expand(info, Length(N)).and_then(|okm| okm.fill(&mut *output));
        filled.expect("HKDF should provide up to 8,160 bytes");
        output
    }

    /// Compares two local keys. It is not constant-time, so neither may come from a peer.
    pub(crate) fn is_same(&self, other: &ClusterKey) -> bool {
        self.secret == other.secret
    }
}

impl FromStr for ClusterKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let bytes = BASE64_STANDARD.decode(text.trim()).map_err(|_| KeyError::InvalidKey)?;
        let secret = Zeroizing::new(bytes).as_slice().try_into();
        let key = secret.map(Self::from_bytes).map_err(|_| KeyError::InvalidKey)?;
        if *key.secret == [0; 32] {
            return Err(KeyError::ZeroKey);
        }
        Ok(key)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey({})", self.id)
    }
}

/// Returns random bytes from the operating system.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], KeyError> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| KeyError::System("get random bytes from the operating system".into()))?;
    Ok(bytes)
}
