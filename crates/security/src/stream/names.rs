//! The list of allowed peer names (`tls.allowed_names`).

use rustls::{CertificateError, OtherError};
use std::sync::Arc;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

#[derive(Debug, thiserror::Error)]
#[error("the peer's certificate has none of TCP.tls.allowed_names; its names are {0:?}")]
struct NameNotAllowed(Vec<String>);

#[derive(Debug)]
enum Pattern {
    Uri(String),
    Dns(String),
    /// One label, followed by this domain.
    Subdomain(String),
}

impl Pattern {
    fn matches(&self, name: &GeneralName) -> bool {
        match (self, name) {
            (Self::Uri(uri), GeneralName::UniformResourceIdentifier(name)) => uri == name.as_str(),
            (Self::Dns(dns), GeneralName::DnsName(name)) => dns.eq_ignore_ascii_case(name.as_str()),
            (Self::Subdomain(domain), GeneralName::DnsName(name)) => {
                let parts = name.as_str().split_once('.');
                parts.is_some_and(|(label, parent)| {
                    !label.is_empty() && domain.eq_ignore_ascii_case(parent)
                })
            }
            _ => false,
        }
    }
}

/// The subject alternative names of which a peer needs one. A wildcard in a certificate is not
/// expanded, so the certificate of a whole domain does not stand for each service in it.
#[derive(Debug)]
pub(super) struct AllowedNames(Vec<Pattern>);

impl AllowedNames {
    pub(super) fn parse(list: &str) -> Result<Self, String> {
        let mut patterns = Vec::new();
        for entry in list.split(',').map(str::trim) {
            let domain = entry.strip_prefix("*.");
            let literal = domain.unwrap_or(entry);
            if literal.is_empty() || literal.contains(['*', ' ']) {
                return Err(format!("TCP.tls.allowed_names: {entry:?} is not a DNS name or a URI"));
            }
            patterns.push(match domain {
                Some(domain) => Pattern::Subdomain(domain.into()),
                None if entry.contains(':') => Pattern::Uri(entry.into()),
                None => Pattern::Dns(entry.into()),
            });
        }
        Ok(Self(patterns))
    }

    pub(super) fn check(&self, certificate: &[u8]) -> Result<(), CertificateError> {
        let extension = x509_cert::Certificate::from_der(certificate)
            .and_then(|parsed| parsed.tbs_certificate().get_extension::<SubjectAltName>())
            .map_err(|_| CertificateError::BadEncoding)?;
        let names = extension.map(|(_, names)| names.0).unwrap_or_default();
        if names.iter().any(|name| self.0.iter().any(|pattern| pattern.matches(name))) {
            return Ok(());
        }
        let shown = names.iter().filter_map(|name| match name {
            GeneralName::DnsName(name) | GeneralName::UniformResourceIdentifier(name) => {
                Some(format!("{:.255}", name.as_str()))
            }
            _ => None,
        });
        Err(CertificateError::Other(OtherError(Arc::new(NameNotAllowed(shown.take(4).collect())))))
    }
}
