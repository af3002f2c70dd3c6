//! Checks the keys and certificates of this host.

use super::finding::{Finding, Kind};
use crate::output::printable;
use rgroups::Config;

/// Returns whether the transport is encrypted, so that members ignore plain discovery requests.
pub(super) fn is_encrypted(config: &Config) -> bool {
    config.keyring().is_some()
        || config.plan().get("TCP", "tls.enabled").is_ok_and(|on| on == "true")
}

/// Describes the security settings, and loads the keystores of the stack's protocols.
pub(super) fn settings(config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(keyring) = config.keyring() {
        let ids: Vec<String> = keyring.keys().iter().map(|key| key.id().to_string()).collect();
        let text = format!(
            "loaded cluster key {}, which encrypts; accepted keys: {}",
            keyring.primary(),
            ids.join(", ")
        );
        findings.push(Finding::new(Kind::Ok, "crypto", text));
    } else if config.is_loopback_only() {
        let text = "there is no cluster key or mutual TLS, so members stay on loopback, where other hosts cannot reach them";
        let remedy = "create a key with `rgroups keygen` and use --key-file, or pass --insecure";
        findings.push(Finding::new(Kind::Note, "crypto", text).remedy(remedy));
    } else if !config.has_security() {
        let text =
            "the stack has no encryption or authentication: any host can join and read messages";
        findings.push(
            Finding::new(Kind::Note, "crypto", text)
                .remedy("create a key with `rgroups keygen`, and use --key-file"),
        );
    }
    #[cfg(feature = "tls")]
    findings.extend(certificate(config));
    if config.plan().validate().iter().all(|problem| problem.is_warning()) {
        let problems = config.plan().build().err().unwrap_or_default();
        findings.extend(
            problems.iter().map(|p| Finding::new(Kind::Fail, "crypto", printable(&p.to_string()))),
        );
    }
    findings
}

/// Tests the certificate on both sides of a connection, because an observer is only a client.
#[cfg(feature = "tls")]
fn certificate(config: &Config) -> Option<Finding> {
    use rgroups_core::protocols::transport::TcpConfig;
    use rgroups_security::stream::{SelfTest, TlsContext};

    let tcp = config.plan().config::<TcpConfig>().filter(|tcp| tcp.tls_enabled)?;
    // The observer has reported any file that cannot be loaded.
    Some(match TlsContext::with_certificates(tcp).ok()?.self_test() {
        SelfTest::Accepted => {
            let text = "the local truststore accepts this certificate in both directions";
            Finding::new(Kind::Ok, "crypto", text)
        }
        SelfTest::Untrusted => {
            let text = "not tested: incoming connections, because the local truststore does not cover this certificate";
            Finding::new(Kind::Skip, "crypto", text)
                .remedy("the truststores of all other members must cover it")
        }
        SelfTest::Rejected(rejected) => {
            let text = format!("other members would reject this certificate: {}", rejected.detail);
            Finding::new(Kind::Fail, "crypto", text)
                .remedy("reissue the certificate: every member both opens and accepts connections")
        }
    })
}

/// Reports a peer whose security settings differ.
pub(super) fn mismatch(kind: Kind, from: &str, detail: &str) -> Finding {
    Finding::new(kind, "crypto", format!("{from}: {detail}")).remedy(
        "all members need the same cluster key (--key-file), or certificates that they trust",
    )
}
