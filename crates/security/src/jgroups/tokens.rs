//! The configuration of AUTH, and the token types that JGroups ships.

use super::auth::{Auth, AuthPeer, Scheme};
use super::rsa::{self, KeyPair};
use crate::keystore::{self, Keystore};
use bytes::Bytes;
use regex_lite::Regex;
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use rgroups_core::types::secret::{CredentialPath, Secret};
use rgroups_core::wire::header::AuthToken;
use rgroups_core::{Protocol, attributes};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use zeroize::Zeroizing;

attributes! {
    /// Admits only members with a valid token (JGroups `AUTH`).
    pub struct AuthConfig for "AUTH" {
        /// The token class in org.jgroups.auth: FixedMembershipToken, RegexMembership or X509Token.
        /// Required.
        auth_class: String = String::new(),
        /// Whether a joining or merging member also authenticates the coordinator. Default true.
        auth_coord: bool = true,
        /// For FixedMembershipToken, the allowed hosts, each with an optional port: `host1,host2/7800`.
        fixed_members_value as "auth_token.fixed_members_value": String = String::new(),
        /// For FixedMembershipToken, the characters that separate the hosts. Default ",".
        fixed_members_separator as "auth_token.fixed_members_seperator": String = String::from(","),
        /// For RegexMembership, the regular expression that the whole address or name must match.
        match_string as "auth_token.match_string": Option<String> = None,
        /// For RegexMembership, whether `ip:port` is matched. Default true.
        match_ip_address as "auth_token.match_ip_address": bool = true,
        /// For RegexMembership, whether the logical name is matched. Default false.
        match_logical_name as "auth_token.match_logical_name": bool = false,
        /// For X509Token, the shared value that is encrypted with the certificate. Case is ignored.
        auth_value as "auth_token.auth_value": Option<Secret> = None,
        /// For X509Token, the JKS, PKCS#12 or PEM file with the RSA key that all members share.
        keystore_path as "auth_token.keystore_path": Option<CredentialPath> = None,
        /// For X509Token, the format of the keystore, for JGroups. rgroups detects it from the content.
        keystore_type as "auth_token.keystore_type": Option<String> = None,
        /// For X509Token, the password of the keystore.
        keystore_password as "auth_token.keystore_password": Option<Secret> = None,
        /// For X509Token, the alias of the key. Default none: the first private key.
        cert_alias as "auth_token.cert_alias": Option<String> = None,
        /// For X509Token, the password of the key in a JKS file. Default: that of the keystore.
        cert_password as "auth_token.cert_password": Option<Secret> = None,
    }
}

enum Class {
    FixedMembership,
    Regex,
    X509,
}

impl AuthConfig {
    /// Returns the token class if its required attributes are set.
    fn class(&self) -> Result<Class, String> {
        let require = |class, is_set: bool, attributes: &str| match is_set {
            true => Ok(class),
            false => Err(format!("AUTH.auth_class={} requires {attributes}", self.auth_class)),
        };
        match self.auth_class.strip_prefix("org.jgroups.auth.") {
            Some("FixedMembershipToken") => {
                require(Class::FixedMembership, !self.fixed_members_value.trim().is_empty(), "auth_token.fixed_members_value")
            }
            Some("RegexMembership") => {
                let is_set = self.match_string.is_some() && (self.match_ip_address || self.match_logical_name);
                require(Class::Regex, is_set, "auth_token.match_string, and match_ip_address or match_logical_name")
            }
            Some("X509Token") => {
                let is_set = self.auth_value.as_ref().is_some_and(|value| !value.reveal().is_empty()) && self.keystore_path.is_some();
                require(Class::X509, is_set, "auth_token.auth_value and auth_token.keystore_path")
            }
            Some("Krb5Token") => Err("AUTH.auth_class=org.jgroups.auth.Krb5Token: Kerberos is not supported; use TLS or X509Token".into()),
            _ => Err(format!(
                "AUTH.auth_class={:?}: expected org.jgroups.auth.FixedMembershipToken, RegexMembership or \
                 X509Token; for a custom token, implement rgroups::security::Authenticator",
                self.auth_class
            )),
        }
    }

    fn regex(&self) -> Result<RegexMembership, String> {
        let pattern = self.match_string.as_deref().unwrap_or_default();
        // The pattern is compiled alone first, so that it cannot close the group around it.
        let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!(r"\A(?:{pattern})\z")));
        let regex = regex.map_err(|e| format!("AUTH.auth_token.match_string is invalid: {e}"))?;
        Ok(RegexMembership {
            regex,
            addresses: self.match_ip_address,
            names: self.match_logical_name,
        })
    }

    fn fixed_membership(&self) -> Result<FixedMembership, String> {
        let entries = self.fixed_members_value.split(|c| self.fixed_members_separator.contains(c));
        let mut allowed = Vec::new();
        for entry in entries.map(str::trim).filter(|entry| !entry.is_empty()) {
            let invalid = |e: &dyn std::fmt::Display| {
                format!("AUTH.auth_token.fixed_members_value: {entry:?}: {e}")
            };
            let (host, port) = entry.rsplit_once('/').unwrap_or((entry, "0"));
            let port: u16 = port.parse().map_err(|e| invalid(&e))?;
            allowed.extend((host, port).to_socket_addrs().map_err(|e| invalid(&e))?);
        }
        Ok(FixedMembership(allowed))
    }

    fn x509(&self) -> Result<X509, String> {
        let path = keystore::resolve(self.keystore_path.as_deref().unwrap_or_default());
        let password = self.keystore_password.as_ref().map_or("", Secret::reveal);
        let key_password = self.cert_password.as_ref().map_or(password, Secret::reveal);
        let store = Keystore::read(&path, password, Some(key_password))?;
        let der = store.identity(self.cert_alias.as_deref())?.key.secret_der();
        let key = KeyPair::from_pkcs8(der).ok_or_else(|| {
            format!("the key in {path:?} is not a PKCS#8 RSA key of at least 2,048 bits")
        })?;
        let value = self.auth_value.as_ref().map_or("", Secret::reveal);
        let token = rsa::encrypt(&key.public, value.as_bytes())
            .ok_or("auth_token.auth_value is too long for the key")?;
        Ok(X509 { key, token, expected: digest(value.as_bytes()) })
    }
}

impl ProtocolFactory for AuthConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(Auth { scheme: None, checks_responses: self.auth_coord })
    }

    fn open(&self) -> Result<Box<dyn Protocol>, String> {
        let scheme: Arc<dyn Scheme> = match self.class()? {
            Class::FixedMembership => Arc::new(self.fixed_membership()?),
            Class::Regex => Arc::new(self.regex()?),
            Class::X509 => {
                Arc::new(self.x509().map_err(|e| format!("AUTH.auth_token.keystore_path: {e}"))?)
            }
        };
        Ok(Box::new(Auth { scheme: Some(scheme), checks_responses: self.auth_coord }))
    }

    fn check(&self, _plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        if let Err(what) = self.class() {
            problems.push(PlanProblem::error(&[("AUTH", "auth_class")], what));
        } else if let Err(what) = self.regex() {
            problems.push(PlanProblem::error(&[("AUTH", "auth_token.match_string")], what));
        }
    }
}

/// The allowed addresses. Port 0 allows any port.
struct FixedMembership(Vec<SocketAddr>);

impl Scheme for FixedMembership {
    fn token(&self) -> AuthToken {
        AuthToken::FixedMembership(Some("emptyToken".into()))
    }

    fn verify(&self, token: &AuthToken, peer: AuthPeer<'_>) -> Option<bool> {
        let at = peer.address?;
        let is_listed =
            self.0.iter().any(|a| a.ip() == at.ip() && [0, at.port()].contains(&a.port()));
        Some(is_listed && matches!(token, AuthToken::FixedMembership(_)))
    }
}

struct RegexMembership {
    regex: Regex,
    addresses: bool,
    names: bool,
}

impl Scheme for RegexMembership {
    fn token(&self) -> AuthToken {
        AuthToken::Regex
    }

    fn verify(&self, _token: &AuthToken, peer: AuthPeer<'_>) -> Option<bool> {
        // Java writes all eight groups of an IPv6 address, without brackets.
        let address = peer.address.map(|at| match at {
            SocketAddr::V4(at) => at.to_string(),
            SocketAddr::V6(at) => {
                format!("{}:{}", at.ip().segments().map(|s| format!("{s:x}")).join(":"), at.port())
            }
        });
        let by_address = self.addresses && self.regex.is_match(&address?);
        Some(by_address || self.names && self.regex.is_match(peer.name?))
    }
}

struct X509 {
    key: KeyPair,
    token: Bytes,
    /// The [`digest`] of `auth_value`.
    expected: Vec<u8>,
}

/// Hashes a value in lower case, so that the time of a comparison reveals nothing about it.
fn digest(value: &[u8]) -> Vec<u8> {
    let value = Zeroizing::new(String::from_utf8_lossy(value).to_lowercase());
    aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, value.as_bytes()).as_ref().to_vec()
}

impl Scheme for X509 {
    fn token(&self) -> AuthToken {
        AuthToken::X509(Some(self.token.clone()))
    }

    fn verify(&self, token: &AuthToken, _peer: AuthPeer<'_>) -> Option<bool> {
        let AuthToken::X509(Some(encrypted)) = token else { return Some(false) };
        Some(digest(&self.key.decrypt(encrypted)) == self.expected)
    }
}
