//! Decides whether the certificate of a peer is trusted, by the rules of JGroups.
//!
//! A certificate is trusted if it is in the truststore itself (*pinned*), or if it chains to one that
//! is. Host names are not checked, because members are addressed by IP and may share a certificate.
//! If there are [`AllowedNames`], the certificate must also have one of them.

use super::cluster_key::signature_methods;
use super::names::AllowedNames;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;
use x509_cert::der::{Decode as _, Encode as _};

/// The fields of a certificate that are used without a chain. webpki cannot supply them, because it
/// rejects X.509 version 1, which Keycloak generates.
pub(super) struct Leaf {
    pub(super) public_key_info: SubjectPublicKeyInfoDer<'static>,
    /// Whether it has version 1 and is not self-issued.
    is_issued_version1: bool,
    pub(super) not_before: x509_cert::time::Time,
    pub(super) not_after: x509_cert::time::Time,
}

impl Leaf {
    pub(super) fn parse(certificate: &CertificateDer<'_>) -> Result<Self, CertificateError> {
        let certificate = x509_cert::Certificate::from_der(certificate)
            .map_err(|_| CertificateError::BadEncoding)?;
        let (info, validity) = (
            certificate.tbs_certificate().subject_public_key_info(),
            certificate.tbs_certificate().validity(),
        );
        let fields = certificate.tbs_certificate();
        Ok(Self {
            is_issued_version1: fields.version() == x509_cert::Version::V1
                && fields.issuer() != fields.subject(),
            public_key_info: info.to_der().map_err(|_| CertificateError::BadEncoding)?.into(),
            not_before: validity.not_before,
            not_after: validity.not_after,
        })
    }

    pub(super) fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        if now.as_secs() < self.not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet);
        }
        if now.as_secs() > self.not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired);
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the peer's certificate has X.509 version 1, which is trusted only if it is in the truststore \
     itself; reissue it as version 3"
)]
struct IssuedVersion1;

/// Verifies the certificates of servers and of clients.
#[derive(Debug)]
pub(super) struct Trust {
    pinned: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    /// Verifies the chains of clients, which need another key usage than those of servers.
    clients: Arc<dyn ClientCertVerifier>,
    allowed_names: Option<AllowedNames>,
    requires_client_certificate: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Returns `None` if `trusted` has no valid certificate.
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        allowed_names: Option<AllowedNames>,
        requires_client_certificate: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let roots = Arc::new(roots);
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        let algorithms = provider.signature_verification_algorithms;
        Some(Self {
            pinned: trusted,
            roots,
            clients: clients.build().ok()?,
            allowed_names,
            requires_client_certificate,
            algorithms,
        })
    }

    fn check_names(&self, certificate: &CertificateDer<'_>) -> Result<(), CertificateError> {
        self.allowed_names.as_ref().map_or(Ok(()), |names| names.check(certificate))
    }

    /// Checks the dates of a pinned certificate, and leaves any other to `check_chain`.
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        check_chain: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let leaf = Leaf::parse(certificate)?;
        leaf.check_validity(now)?;
        if self.pinned.iter().any(|pinned| pinned == certificate) {
            return Ok(());
        }
        if leaf.is_issued_version1 {
            return Err(CertificateError::Other(OtherError(Arc::new(IssuedVersion1))).into());
        }
        check_chain().map_err(|error| match error {
            Error::InvalidCertificate(
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::InvalidPurpose
                | CertificateError::InvalidPurposeContext { .. },
            ) => error,
            // A self-signed certificate that is not pinned causes many other errors: it may have the
            // name of a pinned one, be marked as an authority, or have version 1.
            _ => CertificateError::UnknownIssuer.into(),
        })
    }

    fn verify(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = Leaf::parse(certificate)?.public_key_info;
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }
}

/// Verifies a handshake signature of TLS 1.2. The function of rustls rejects X.509 version 1.
fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Leaf::parse(certificate)?.public_key_info;
    let key =
        webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    // A scheme of TLS 1.2 does not determine the curve, so it can stand for several algorithms.
    let schemes = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
    for algorithm in schemes.flat_map(|(_, candidates)| *candidates) {
        if key.verify_signature(*algorithm, message, signature.signature()).is_ok() {
            return Ok(HandshakeSignatureValid::assertion());
        }
    }
    Err(CertificateError::BadSignature.into())
}

impl ServerCertVerifier for Trust {
    signature_methods!(verify_tls12);

    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(certificate, now, || {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )
        })?;
        self.check_names(certificate)?;
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for Trust {
    signature_methods!(verify_tls12);

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(certificate, now, || {
            self.clients.verify_client_cert(certificate, intermediates, now).map(drop)
        })?;
        self.check_names(certificate)?;
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.requires_client_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }
}
