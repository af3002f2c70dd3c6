//! TLS with the certificates that the `tls.*` attributes of TCP name (JGroups `TLS`).

use super::expiry::{ExpiryWarnings, Validity};
use super::names::AllowedNames;
use super::session::UNTRUSTED;
use super::trust::{Leaf, Trust};
use super::{Configs, Side, TlsContext};
use crate::Rejected;
use crate::keystore::{self, Identity, Keystore};
use rgroups_core::protocols::transport::{ClientAuth, TcpConfig};
use rgroups_core::types::secret::Secret;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{default_provider, sign};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, ServerConfig};
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

/// The result of [`TlsContext::self_test`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SelfTest {
    /// The certificate is accepted on both sides of a connection.
    Accepted,
    /// The member's own truststore does not cover its certificate. Those of its peers still may.
    Untrusted,
    /// The handshake fails for another reason.
    Rejected(Rejected),
}

impl TlsContext {
    /// Reads the keystore and the truststore of `config`, and follows their changes. New connections
    /// use the new files, and existing ones stay open. An overdue renewal is logged as `RG0537`.
    ///
    /// # Errors
    ///
    /// Returns a sentence that names the attribute, the file and the problem.
    pub fn with_certificates(config: &TcpConfig) -> Result<Self, String> {
        let keystore = config.tls_keystore_path.as_deref().map(keystore::resolve);
        let keystore = keystore.ok_or("TCP.tls.keystore_path is not set")?;
        let truststore = config.tls_truststore_path.as_deref().map(keystore::resolve);
        let paths = truststore.iter().chain([&keystore]).cloned().collect();
        let files = Files { config: config.clone(), keystore, truststore };
        let mut own = files.credentials()?;
        let configs = Arc::new(RwLock::new(files.configs(&own)?));
        let mut check_expiry = expiry_check(files.keystore.clone());
        check_expiry(&configs);
        let reload = move |configs: Arc<RwLock<Configs>>| {
            // An unusable keystore must not delay the removal of a trusted certificate.
            let renewed = files.credentials().map(|loaded| own = loaded);
            let loaded = files.configs(&own)?;
            *configs.write().unwrap_or_else(PoisonError::into_inner) = loaded;
            renewed
        };
        crate::reload::watch(paths, Arc::downgrade(&configs), reload, check_expiry)
            .map_err(|e| e.to_string())?;
        Ok(Self { configs, keyring: None })
    }

    /// Runs a handshake in memory with this context on both sides. A member both opens and accepts
    /// connections, so a certificate that is valid for only one side is unusable.
    pub fn self_test(&self) -> SelfTest {
        match self.connect_to_self() {
            Ok(()) => SelfTest::Accepted,
            Err(rejected) if rejected.detail == UNTRUSTED => SelfTest::Untrusted,
            Err(rejected) => SelfTest::Rejected(rejected),
        }
    }

    fn connect_to_self(&self) -> Result<(), Rejected> {
        let (mut sender, mut receiver) = (self.session(Side::Client)?, self.session(Side::Server)?);
        while sender.wants_write() {
            let mut flight = Vec::new();
            while sender.wants_write() && sender.write_to(&mut flight).is_ok() {}
            receiver.decrypt(&flight, &mut bytes::BytesMut::new())?;
            std::mem::swap(&mut sender, &mut receiver);
        }
        Ok(())
    }
}

/// Returns a function that logs the warning about the expiry whenever one is due.
fn expiry_check(keystore: PathBuf) -> impl FnMut(&RwLock<Configs>) {
    let mut warnings = ExpiryWarnings::default();
    move |configs| {
        let validity = configs.read().unwrap_or_else(PoisonError::into_inner).validity;
        if let Some(warning) = validity.and_then(|v| warnings.poll(v, SystemTime::now())) {
            tracing::warn!(
                code = "RG0537",
                "the certificate in {keystore:?} {warning}; renew it, because every new \
                 connection needs a valid one"
            );
        }
    }
}

struct Files {
    config: TcpConfig,
    keystore: PathBuf,
    truststore: Option<PathBuf>,
}

/// The content of a keystore.
struct Credentials {
    own: Arc<SingleCertAndKey>,
    validity: Option<Validity>,
    /// The certificates that are trusted if there is no truststore.
    trusted: Vec<CertificateDer<'static>>,
}

impl Files {
    fn credentials(&self) -> Result<Credentials, String> {
        let Self { config, keystore, .. } = self;
        let in_keystore = |e| format!("TCP.tls.keystore_path: {e}");
        let password = config.tls_keystore_password.as_ref().map_or("", Secret::reveal);
        let keys = Keystore::read(keystore, password, Some(password)).map_err(in_keystore)?;
        let identity = keys.identity(config.tls_keystore_alias.as_deref()).map_err(in_keystore)?;
        let own = certified_key(identity).map_err(|e| in_keystore(format!("{keystore:?}: {e}")))?;
        let chain = identity.chain.iter().filter_map(|certificate| Leaf::parse(certificate).ok());
        let periods = chain.map(|certificate| Validity {
            not_before: certificate.not_before.to_system_time(),
            not_after: certificate.not_after.to_system_time(),
        });
        let validity = periods.min_by_key(|period| period.not_after);
        Ok(Credentials {
            own: Arc::new(SingleCertAndKey::from(own)),
            validity,
            trusted: keys.trusted(),
        })
    }

    /// Reads the truststore, and combines it with the content of the keystore.
    fn configs(
        &self,
        Credentials { own, validity, trusted }: &Credentials,
    ) -> Result<Configs, String> {
        let Self { config, keystore, truststore } = self;
        let trusted = match truststore {
            Some(path) => {
                let password = config.tls_truststore_password.as_ref().map_or("", Secret::reveal);
                Keystore::read(path, password, None)
                    .map_err(|e| format!("TCP.tls.truststore_path: {e}"))?
                    .trusted()
            }
            None => trusted.clone(),
        };
        let provider = Arc::new(default_provider());
        let names = config.tls_allowed_names.as_deref().map(AllowedNames::parse).transpose()?;
        let trust =
            Trust::new(trusted, names, config.tls_client_auth == ClientAuth::Need, &provider);
        let path = truststore.as_ref().unwrap_or(keystore);
        let trust = Arc::new(
            trust.ok_or_else(|| format!("TCP.tls.truststore_path: {path:?} has no certificate"))?,
        );
        let versions = protocol_versions(config);
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|e| e.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(trust.clone())
            .with_client_cert_resolver(own.clone());
        let server = ServerConfig::builder_with_provider(Arc::new(server_provider(config)))
            .with_protocol_versions(&versions)
            .map_err(|_| "TCP.tls.cipher_suites has no supported cipher suite for tls.protocols")?;
        let server = match config.tls_client_auth {
            ClientAuth::None => server.with_no_client_auth(),
            ClientAuth::Want | ClientAuth::Need => server.with_client_cert_verifier(trust),
        };
        let mut server = server.with_cert_resolver(own.clone());
        // The extended master secret (RFC 7627) binds the keys of TLS 1.2 to the handshake.
        client.require_ems = true;
        server.require_ems = true;
        Ok(Configs { validity: *validity, ..Configs::new(client, server) })
    }
}

fn protocol_versions(config: &TcpConfig) -> Vec<&'static rustls::SupportedProtocolVersion> {
    let supported = [("TLSv1.3", &rustls::version::TLS13), ("TLSv1.2", &rustls::version::TLS12)];
    let allowed = supported.into_iter().filter(|(name, _)| config.allows_tls_version(name));
    allowed.map(|(_, version)| version).collect()
}

/// Returns the provider with the cipher suites that accepted connections may use.
fn server_provider(config: &TcpConfig) -> CryptoProvider {
    let mut provider = default_provider();
    if let Some(allowed) = &config.tls_cipher_suites {
        provider.cipher_suites.retain(|suite| {
            // rustls writes TLS13_ where IANA and Java write TLS_.
            let name = suite.suite().as_str().unwrap_or_default().replacen("TLS13_", "TLS_", 1);
            allowed.split(',').any(|allowed| allowed.trim() == name)
        });
    }
    provider
}

/// Checks that the certificate is valid now and belongs to the key.
fn certified_key(identity: &Identity) -> Result<CertifiedKey, String> {
    let certificate = identity.chain.first().ok_or("the private key has no certificate")?;
    let leaf = Leaf::parse(certificate).map_err(|_| "the certificate is not valid X.509")?;
    match leaf.check_validity(UnixTime::now()) {
        Ok(()) => {}
        Err(CertificateError::Expired) => {
            return Err(format!("the certificate expired at {}", leaf.not_after));
        }
        Err(_) => return Err("the certificate is not valid yet; check the clock".into()),
    }
    let signer = sign::any_supported_type(&identity.key)
        .map_err(|_| "the private key is not RSA with 2,048 to 8,192 bits, ECDSA or Ed25519")?;
    if signer.public_key().is_some_and(|key| key != leaf.public_key_info) {
        return Err("the private key does not match its certificate".into());
    }
    Ok(CertifiedKey::new(identity.chain.clone(), signer))
}
