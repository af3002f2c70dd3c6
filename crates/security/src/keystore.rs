//! Reads private keys, certificates and secret keys from PEM, PKCS#12 and JKS files.

use p12_keystore::{KeyStoreEntry, Pkcs12ImportPolicy};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const JKS_MAGIC: &[u8] = b"\xfe\xed\xfe\xed";
const JCEKS_MAGIC: &[u8] = b"\xce\xce\xce\xce";

/// A private key with its certificate chain, which starts with its own certificate.
pub(crate) struct Identity {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

enum Entry {
    Identity(Identity),
    Trusted(CertificateDer<'static>),
    #[cfg_attr(not(feature = "encrypt"), expect(dead_code))]
    Secret(Zeroizing<Vec<u8>>),
}

/// The entries of a file. Those of a PEM file have no alias.
pub(crate) struct Keystore {
    path: PathBuf,
    entries: Vec<(Option<String>, Entry)>,
}

/// Returns the file that a JGroups attribute names. rgroups has no class path, so such a resource is
/// looked up in the working directory.
pub(crate) fn resolve(path: &str) -> PathBuf {
    let path = path.strip_prefix("classpath:").unwrap_or(path);
    std::path::absolute(path).unwrap_or_else(|_| path.into())
}

impl Keystore {
    /// Reads a file, whose format is detected from its content. `key_password` decrypts the private
    /// keys of a JKS file; without it, only their certificates are read.
    pub(crate) fn read(
        path: &Path,
        password: &str,
        key_password: Option<&str>,
    ) -> Result<Self, String> {
        if crate::key_file::is_key(path) && !path.exists() {
            return Err("no such file; the value looks like a key instead of a path".into());
        }
        let bytes =
            crate::reload::read(path).map_err(|e| format!("failed to read {path:?}: {e}"))?;
        let entries = if bytes.starts_with(JCEKS_MAGIC) {
            Err(format!(
                "JCEKS is not supported; convert the file with `keytool -importkeystore -srckeystore {} \
                 -srcstoretype JCEKS -destkeystore keystore.p12 -deststoretype PKCS12`, and set the \
                 keystore type to PKCS12",
                path.display()
            ))
        } else if bytes.starts_with(JKS_MAGIC) {
            read_jks(&bytes, password, key_password)
                .map_err(|e| format!("wrong password or damaged JKS file ({e})"))
        } else if bytes.windows(10).any(|w| w == b"-----BEGIN") {
            read_pem(&bytes)
        } else {
            read_pkcs12(&bytes, password)
        };
        Ok(Self {
            path: path.into(),
            entries: entries.map_err(|e| format!("failed to read {path:?}: {e}"))?,
        })
    }

    /// Returns the private key with this alias, or the first one.
    pub(crate) fn identity(&self, alias: Option<&str>) -> Result<&Identity, String> {
        self.find("private key", alias, |entry| match entry {
            Entry::Identity(identity) => Some(identity),
            Entry::Trusted(_) | Entry::Secret(_) => None,
        })
    }

    #[cfg(feature = "encrypt")]
    pub(crate) fn secret(&self, alias: &str) -> Result<&[u8], String> {
        self.find("secret key", Some(alias), |entry| match entry {
            Entry::Secret(secret) => Some(&secret[..]),
            Entry::Identity(_) | Entry::Trusted(_) => None,
        })
    }

    /// Returns the trusted certificates. As in Java, they include that of each private key, but not
    /// its issuers.
    pub(crate) fn trusted(&self) -> Vec<CertificateDer<'static>> {
        let certificates = self.entries.iter().filter_map(|(_, entry)| match entry {
            Entry::Identity(identity) => identity.chain.first(),
            Entry::Trusted(certificate) => Some(certificate),
            Entry::Secret(_) => None,
        });
        certificates.cloned().collect()
    }

    /// Finds an entry. Aliases ignore case, as in Java.
    fn find<'a, T>(
        &'a self,
        kind: &str,
        alias: Option<&str>,
        select: impl Fn(&'a Entry) -> Option<T>,
    ) -> Result<T, String> {
        let matches = |name: &Option<String>| {
            name.as_ref().zip(alias).is_none_or(|(a, b)| a.eq_ignore_ascii_case(b))
        };
        let found = self
            .entries
            .iter()
            .filter(|(name, _)| matches(name))
            .find_map(|(_, entry)| select(entry));
        found.ok_or_else(|| {
            let wanted =
                alias.map(|alias| format!(" with the alias {alias:?}")).unwrap_or_default();
            let aliases: Vec<_> =
                self.entries.iter().filter_map(|(name, _)| name.as_ref()).collect();
            let present =
                if aliases.is_empty() { String::new() } else { format!("; it has {aliases:?}") };
            format!("{:?} has no {kind}{wanted}{present}", self.path)
        })
    }
}

type Entries = Vec<(Option<String>, Entry)>;

fn read_pem(bytes: &[u8]) -> Result<Entries, String> {
    // The errors of the parser are not shown, because they may quote a line of a key.
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
    let chain = chain.map_err(|_| "the PEM data is invalid")?;
    match PrivateKeyDer::from_pem_slice(bytes) {
        Ok(_) if chain.is_empty() => {
            Err("the file has no certificate; append it to the key".into())
        }
        Ok(key) => Ok(vec![(None, Entry::Identity(Identity { key, chain }))]),
        Err(_) if bytes.windows(9).any(|w| w == b"ENCRYPTED") => {
            Err("encrypted PEM keys are not supported; use a PKCS#12 file".into())
        }
        Err(_) => Ok(chain.into_iter().map(|c| (None, Entry::Trusted(c))).collect()),
    }
}

fn read_pkcs12(bytes: &[u8], password: &str) -> Result<Entries, String> {
    let read = |policy| {
        p12_keystore::KeyStore::from_pkcs12(bytes, password, policy).map_err(|e| match e {
            p12_keystore::error::Error::MacError(_) => "the password is wrong".to_owned(),
            e => format!("it is not a valid PEM, PKCS#12 or JKS file ({e})"),
        })
    };
    let mut store = read(Pkcs12ImportPolicy::Strict)?;
    if store.entries_len() == 0 {
        // OpenSSL does not mark the certificates of a truststore as trusted.
        store = read(Pkcs12ImportPolicy::Raw)?;
    }
    let der = |certificate: &p12_keystore::Certificate| {
        CertificateDer::from(certificate.as_der().to_vec())
    };
    let entries = store.entries().map(|(alias, entry)| {
        let entry = match entry {
            KeyStoreEntry::PrivateKeyChain(pair) => Entry::Identity(Identity {
                key: PrivateKeyDer::Pkcs8(pair.key().as_der().to_vec().into()),
                chain: pair.certs().iter().map(der).collect(),
            }),
            KeyStoreEntry::Certificate(certificate) => Entry::Trusted(der(certificate)),
            KeyStoreEntry::Secret(secret) => Entry::Secret(secret.key().to_vec().into()),
        };
        (Some(alias.clone()), entry)
    });
    Ok(entries.collect())
}

fn read_jks(
    bytes: &[u8],
    password: &str,
    key_password: Option<&str>,
) -> Result<Entries, jks::KeyStoreError> {
    let mut store = jks::KeyStore::new();
    store.load(bytes, password.as_bytes())?;
    let (mut aliases, mut entries) = (store.aliases(), Vec::new());
    aliases.sort();
    for alias in aliases {
        let entry = match (store.is_private_key_entry(&alias), key_password) {
            (true, Some(password)) => {
                let pair = store.get_private_key_entry(&alias, password.as_bytes())?;
                let chain =
                    pair.certificate_chain.iter().map(|c| c.content.clone().into()).collect();
                Some(Entry::Identity(Identity {
                    key: PrivateKeyDer::Pkcs8(pair.private_key.clone().into()),
                    chain,
                }))
            }
            (true, None) => {
                let chain = store.get_private_key_entry_certificate_chain(&alias)?;
                chain.first().map(|c| Entry::Trusted(c.content.clone().into()))
            }
            (false, _) => Some(Entry::Trusted(
                store.get_trusted_certificate_entry(&alias)?.certificate.content.into(),
            )),
        };
        entries.extend(entry.map(|entry| (Some(alias), entry)));
    }
    Ok(entries)
}
