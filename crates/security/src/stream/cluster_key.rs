//! Mutual TLS authentication with a cluster key.
//!
//! Each cluster key determines one Ed25519 key pair for each [`Service`]. Both sides present that of
//! their primary key as a raw public key (RFC 7250), and accept those of all keys in their keyring.

use super::Configs;
use crate::{ClusterKey, Keyring, Service};
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The PKCS#8 encoding of an Ed25519 private key, up to the key itself (RFC 8410, section 10.3).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

pub(super) fn configs(keyring: &Keyring, service: Service) -> Configs {
    const SUPPORTED: &str = "the provider should support TLS 1.3";
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let keys =
        Arc::new(Authenticator { keyring: keyring.clone(), label: service.label(), algorithms });
    let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect(SUPPORTED)
        .dangerous()
        .with_custom_certificate_verifier(keys.clone())
        .with_client_cert_resolver(keys.clone());
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect(SUPPORTED)
        .with_client_cert_verifier(keys.clone())
        .with_cert_resolver(keys);
    client.alpn_protocols = vec![service.label()];
    server.alpn_protocols = vec![service.label()];
    Configs::new(client, server)
}

/// Returns the key pair of a cluster key for the service with this label.
fn identity(key: &ClusterKey, label: &[u8]) -> Option<CertifiedKey> {
    let pkcs8 =
        Zeroizing::new([PKCS8_PREFIX, &*key.derive::<32>(&[b"tls identity", label])].concat());
    let signer =
        rustls::crypto::aws_lc_rs::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(&pkcs8[..]))
            .ok()?;
    let public_key = CertificateDer::from(signer.public_key()?.to_vec());
    Some(CertifiedKey::new(vec![public_key], signer))
}

/// Returns the key of `keys` that has this public key.
pub(super) fn find<'a>(
    keys: &'a [ClusterKey],
    label: &[u8],
    public_key: &CertificateDer<'_>,
) -> Option<&'a ClusterKey> {
    keys.iter()
        .find(|key| identity(key, label).is_some_and(|pair| pair.cert.first() == Some(public_key)))
}

/// Presents and verifies public keys, on both sides.
#[derive(Debug)]
struct Authenticator {
    keyring: Keyring,
    /// The label of the service.
    label: Vec<u8>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Authenticator {
    fn primary(&self) -> Option<Arc<CertifiedKey>> {
        identity(&self.keyring.keys()[0], &self.label).map(Arc::new)
    }

    fn check(&self, public_key: &CertificateDer<'_>) -> Result<(), Error> {
        let unknown = CertificateError::ApplicationVerificationFailure.into();
        find(&self.keyring.keys(), &self.label, public_key).map(drop).ok_or(unknown)
    }

    fn verify(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &key.as_ref().into(),
            signature,
            &self.algorithms,
        )
    }
}

fn reject_tls12(
    _: &[u8],
    _: &CertificateDer<'_>,
    _: &DigitallySignedStruct,
    _: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    Err(rustls::PeerIncompatible::Tls12NotOffered.into())
}

/// Implements the methods that the verifier traits of both sides have in common. The type must have
/// a method `verify` for TLS 1.3 signatures. The argument verifies those of TLS 1.2.
macro_rules! signature_methods {
    ($verify_tls12:expr) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $verify_tls12(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verify(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}
#[cfg(feature = "tls")]
pub(super) use signature_methods;

impl ServerCertVerifier for Authenticator {
    signature_methods!(reject_tls12);

    fn verify_server_cert(
        &self,
        public_key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(public_key).map(|()| ServerCertVerified::assertion())
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for Authenticator {
    signature_methods!(reject_tls12);

    fn verify_client_cert(
        &self,
        public_key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(public_key).map(|()| ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ResolvesClientCert for Authenticator {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.primary()
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Authenticator {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.primary()
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}
