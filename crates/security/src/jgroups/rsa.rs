//! RSA encryption with PKCS#1 v1.5 padding, which is the meaning of the cipher "RSA" in Java.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{
    KeySize, Pkcs1PrivateDecryptingKey, Pkcs1PublicEncryptingKey, PrivateDecryptingKey,
    PublicEncryptingKey,
};
use bytes::Bytes;
use zeroize::Zeroizing;

/// Returns the size of a key with this many bits, if it can be generated.
pub(super) fn key_size(bits: u32) -> Option<KeySize> {
    let sizes = [KeySize::Rsa2048, KeySize::Rsa3072, KeySize::Rsa4096, KeySize::Rsa8192];
    sizes.into_iter().find(|size| size.len() * 8 == bits as usize)
}

/// Encrypts for an X.509 `SubjectPublicKeyInfo`. Returns `None` if that is not an RSA key of 2,048 to
/// 8,192 bits, or `plaintext` is too long for it.
pub(super) fn encrypt(public_key: &[u8], plaintext: &[u8]) -> Option<Bytes> {
    let key =
        Pkcs1PublicEncryptingKey::new(PublicEncryptingKey::from_der(public_key).ok()?).ok()?;
    let mut buffer = vec![0; key.ciphertext_size()];
    key.encrypt(plaintext, &mut buffer).ok().map(|ciphertext| Bytes::copy_from_slice(ciphertext))
}

pub(super) struct KeyPair {
    private: Pkcs1PrivateDecryptingKey,
    /// The X.509 `SubjectPublicKeyInfo`.
    pub(super) public: Bytes,
}

impl KeyPair {
    pub(super) fn generate(bits: u32) -> Option<Self> {
        Self::new(PrivateDecryptingKey::generate(key_size(bits)?).ok()?)
    }

    pub(super) fn from_pkcs8(der: &[u8]) -> Option<Self> {
        Self::new(PrivateDecryptingKey::from_pkcs8(der).ok()?)
    }

    fn new(private: PrivateDecryptingKey) -> Option<Self> {
        let public = Bytes::copy_from_slice(private.public_key().as_der().ok()?.as_ref());
        Some(Self { private: Pkcs1PrivateDecryptingKey::new(private).ok()?, public })
    }

    /// Returns no bytes if the padding is invalid. The caller must treat that like any other wrong
    /// value, so that a peer cannot tell the two apart (Bleichenbacher's attack).
    pub(super) fn decrypt(&self, ciphertext: &[u8]) -> Zeroizing<Vec<u8>> {
        let mut buffer = Zeroizing::new(vec![0; self.private.min_output_size()]);
        let length =
            self.private.decrypt(ciphertext, &mut buffer).map_or(0, |plaintext| plaintext.len());
        buffer.truncate(length);
        buffer
    }
}
