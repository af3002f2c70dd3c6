//! Resolves protocol names: implemented protocols, their aliases, and JGroups protocols that
//! rgroups does not implement.

use rgroups_core::plan::{ProtocolConfig, Registry};
use rgroups_core::types::attributes::nearest;

/// The result of resolving a protocol name.
#[derive(Clone, Debug)]
pub(super) enum Resolution {
    /// The protocol is implemented.
    Implemented(ProtocolConfig),
    /// An implemented protocol has the same function and wire format.
    Alias {
        /// The substitute.
        config: ProtocolConfig,
        /// Why the protocols are interchangeable.
        why: &'static str,
    },
    /// The legacy FC protocol, which was split into MFC and UFC.
    FlowControl,
    /// A protocol that sends no messages and can safely be omitted.
    Passive {
        /// The function of the protocol in JGroups.
        why: &'static str,
    },
    /// A JGroups protocol that this build cannot run, for a specific reason.
    Unsupported {
        /// The reason and the alternative.
        why: &'static str,
    },
    /// A JGroups protocol that rgroups does not implement.
    Unimplemented {
        /// An implemented protocol with the same purpose but a different wire format.
        instead: Option<&'static str>,
    },
    /// Neither rgroups nor JGroups has this protocol.
    Unknown {
        /// The most similar known name.
        nearest: Option<String>,
    },
}

/// Aliases, as (name, substitute, reason).
const ALIASES: [(&str, &str, &str); 2] = [
    ("TCP_NIO2", "TCP", "both use the same framing, and sockets are always non-blocking"),
    ("LOCAL_PING", "SHARED_LOOPBACK_PING", "both discover members in the same process"),
];

/// Protocols that can be omitted, with their function in JGroups.
const PASSIVE: [(&str, &str); 4] = [
    (
        "NON_BLOCKING_SENDS",
        "keeps receiver threads from blocking in sends; sends of rgroups block no thread",
    ),
    ("RED", "randomly drops unicasts before the send queue fills; rgroups bounds its queues"),
    ("STATS", "counts messages; rgroups always collects statistics"),
    ("TIME", "only measures the time that messages spend in the stack"),
];

/// Unimplemented JGroups protocols, each with an optional alternative.
const UNIMPLEMENTED: &[(&str, Option<&str>)] = &[
    ("AZURE_PING", None),
    ("BATCH", None),
    ("BATCH2", None),
    ("BPING", Some("PING")),
    ("CENTRAL_LOCK", None),
    ("CENTRAL_LOCK2", None),
    ("CLEAR_FLAGS", None),
    ("CLIENT", None),
    ("COUNTER", None),
    ("DAISYCHAIN", None),
    ("DISCARD_PAYLOAD", Some("DISCARD")),
    ("ELECTION", None),
    ("ENCRYPT", None),
    ("EXAMPLE", None),
    ("FD", Some("FD_ALL3")),
    ("FD_ALL2", Some("FD_ALL3")),
    ("FD_HOST", None),
    ("FLUSH", None),
    ("FRAG", Some("FRAG2")),
    ("GOOGLE_PING2", None),
    ("HDRS", None),
    ("INJECT_VIEW", None),
    ("JDBC_PING", Some("JDBC_PING2")),
    ("MAKE_BATCH", None),
    ("MERGE2", Some("MERGE3")),
    ("MFC_NB", Some("MFC")),
    ("MONGO_PING", None),
    ("NAKACK", Some("NAKACK2")),
    ("NAKACK3", Some("NAKACK2")),
    ("NO_DUPES", None),
    ("OPEN_TELEMETRY", None),
    ("PDC", None),
    ("PERF", None),
    ("RACKSPACE_PING", None),
    ("RAFT", None),
    ("RATE", None),
    ("RATE_LIMITER", Some("MFC")),
    ("RATE_LIMITER2", Some("MFC")),
    ("REDIRECT", None),
    ("RELAY2", None),
    ("RELAY3", None),
    ("REVERSE", None),
    ("REVERSE2", None),
    ("SASL", None),
    ("SEQUENCER2", None),
    ("SERIALIZE", None),
    ("SIZE", None),
    ("SIZE2", None),
    ("SNIFF", None),
    ("SOS", None),
    ("STOMP", None),
    ("SWIFT_PING", None),
    ("TCPGOSSIP", None),
    ("THREAD_COUNT", None),
    ("TRACE", None),
    ("TUNNEL", None),
    ("UFC_NB", Some("UFC")),
];

/// JGroups package prefixes that may precede a protocol name.
const PACKAGES: &[&str] =
    &["aws.", "google.", "kubernetes.", "pbcast.", "relay.", "dns.", "raft.", "azure.", "mongo."];

/// Strips the Java package from a protocol name.
pub(super) fn strip_package(name: &str) -> &str {
    let name = name.strip_prefix("org.jgroups.protocols.").unwrap_or(name);
    PACKAGES.iter().find_map(|p| name.strip_prefix(p)).unwrap_or(name)
}

/// Returns the protocol name as it appears in JGroups' files.
#[cfg(feature = "unstable")]
pub(super) fn jgroups_name(name: &str) -> String {
    match name {
        "NAKACK2" | "GMS" | "STABLE" | "STATE_TRANSFER" | "STATE" | "STATE_SOCK" => {
            format!("pbcast.{name}")
        }
        "DNS_PING" => format!("dns.{name}"),
        "KUBE_PING" => format!("kubernetes.{name}"),
        "S3_PING" => format!("aws.{name}"),
        _ => name.to_owned(),
    }
}

/// Resolves a protocol name. Names are case-sensitive, as in JGroups.
pub(super) fn resolve(registry: &Registry, name: &str) -> Resolution {
    let lookup = |name| registry.get(name).filter(|c| c.name() == name);
    let name = strip_package(name);
    if let Some(config) = lookup(name) {
        return Resolution::Implemented(config);
    }
    if let Some((_, other, why)) = ALIASES.iter().find(|(n, ..)| *n == name)
        && let Some(config) = lookup(other)
    {
        return Resolution::Alias { config, why };
    }
    if super::security::PROTOCOLS.contains(&name) {
        let why = "it requires the cargo feature `encrypt` of rgroups (`standard` for the command)";
        return Resolution::Unsupported { why };
    }
    if name == "COUNTER" {
        let why = "it requires the cargo feature `jgroups-objects`";
        return Resolution::Unsupported { why };
    }
    if ["DH_KEY_EXCHANGE", "SSL_KEY_EXCHANGE"].contains(&name) {
        let why = "external key exchange is not supported; use TLS, or ASYM_ENCRYPT with AUTH, on all members";
        return Resolution::Unsupported { why };
    }
    if name == "FC" {
        return Resolution::FlowControl;
    }
    if let Some((_, why)) = PASSIVE.iter().find(|(n, _)| *n == name) {
        return Resolution::Passive { why };
    }
    if let Some((_, instead)) = UNIMPLEMENTED.iter().find(|(n, _)| *n == name) {
        return Resolution::Unimplemented { instead: *instead };
    }
    Resolution::Unknown { nearest: nearest_known(registry, name) }
}

fn nearest_known(registry: &Registry, name: &str) -> Option<String> {
    let known = registry.iter().map(ProtocolConfig::name);
    let known = known
        .chain(ALIASES.iter().map(|(n, ..)| *n))
        .chain(PASSIVE.iter().map(|(n, _)| *n))
        .chain(UNIMPLEMENTED.iter().map(|(n, _)| *n));
    nearest(&name.to_uppercase(), known).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_without_its_feature_names_the_feature() {
        let resolution = resolve(&Registry::default(), "COUNTER");
        assert!(
            matches!(resolution, Resolution::Unsupported { why } if why.contains("jgroups-objects"))
        );
    }

    #[test]
    fn package_prefixes_are_ignored() {
        for name in ["GMS", "pbcast.GMS", "org.jgroups.protocols.pbcast.GMS"] {
            assert!(
                matches!(resolve(&crate::config::registry(), name), Resolution::Implemented(c) if c.name() == "GMS"),
                "{name}"
            );
        }
        assert_eq!(strip_package("relay.RELAY3"), "RELAY3");
    }

    #[test]
    fn unimplemented_protocol_differs_from_typo() {
        assert!(matches!(
            resolve(&crate::config::registry(), "FD_ALL2"),
            Resolution::Unimplemented { instead: Some("FD_ALL3") }
        ));
        let typos = [("PNIG", "PING"), ("ping", "PING"), ("FD_SOK2", "FD_SOCK2")];
        for (typo, intended) in typos {
            let Resolution::Unknown { nearest } = resolve(&crate::config::registry(), typo) else {
                panic!("{typo} is unknown")
            };
            assert_eq!(nearest.as_deref(), Some(intended));
        }
    }

    #[test]
    fn aliases_and_alternatives_are_implemented() {
        for (name, ..) in ALIASES {
            assert!(
                matches!(resolve(&crate::config::registry(), name), Resolution::Alias { .. }),
                "{name}"
            );
        }
        for (_, instead) in UNIMPLEMENTED {
            assert!(
                instead.is_none_or(|i| crate::config::registry().get(i).is_some()),
                "{instead:?}"
            );
        }
    }
}
