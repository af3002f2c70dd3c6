//! Compares two stacks and identifies the differences that prevent their members from
//! interoperating.

use crate::failure::Failure;
use crate::output;
use rgroups::{Config, Setting};
use serde_json::json;

/// Attributes that must be equal on all members, and the consequence if they differ.
const MUST_MATCH: [(&str, &str, &str); 6] = [
    ("UDP", "mcast_addr", "members do not receive each other's multicasts"),
    ("UDP", "mcast_port", "members do not receive each other's multicasts"),
    ("UDP", "ip_mcast", "members of one side do not find those of the other"),
    ("FD_SOCK2", "offset", "members monitor each other on the wrong ports"),
    ("FD_SOCK2", "min_port", "members monitor each other on the wrong ports"),
    ("FD_SOCK2", "max_port", "members monitor each other on the wrong ports"),
];

/// Like [`MUST_MATCH`], for the major and minor number of the transport's `wire_version`.
const OTHER_MINOR_VERSION: (&str, &str, &str) =
    ("", "wire_version", "members drop each other's packets");

/// Attributes that may differ between members, and the consequence if they do.
const SHOULD_MATCH: [(&str, &str, &str); 1] =
    [("GMS", "view_synchrony", "views with members of both sides lack view synchrony")];

/// Protocols that some members may lack, and the consequence if they do.
const OPTIONAL: [(&str, &str); 14] = [
    ("FORK", "fork channels reach only one side"),
    ("MERGE3", "only one side detects partitions"),
    ("STABLE", "messages of the other side become stable later"),
    ("VERIFY_SUSPECT2", "suspects of one side are excluded without verification"),
    ("RSVP", "the other side never acknowledges synchronous sends"),
    ("BARRIER", "not visible to other members"),
    ("STATE_TRANSFER", "the other side cannot provide state"),
    ("STATE", "the other side cannot provide state"),
    ("STATE_SOCK", "the other side cannot provide state"),
    ("DISCARD", "needs no support from other members"),
    ("DELAY", "needs no support from other members"),
    ("DROP", "needs no support from other members"),
    ("DUPL", "needs no support from other members"),
    ("SHUFFLE", "needs no support from other members"),
];

/// A difference between two stacks.
struct Difference {
    /// Whether the difference prevents interoperation.
    breaks: bool,
    subject: String,
    a: String,
    b: String,
    consequence: String,
}

/// Runs the command.
pub(super) fn run(a: (&str, &Config), b: (&str, &Config), json: bool) -> Result<u8, Failure> {
    let mut all = protocols(a.1, b.1);
    all.extend(signature(a, b));
    all.extend(order(a.1, b.1));
    all.extend(values(a.1, b.1));
    // List incompatibilities first.
    all.sort_by_key(|d| !d.breaks);
    let breaks = all.iter().any(|d| d.breaks);
    if json {
        let list: Vec<_> = all
            .iter()
            .map(|d| {
                json!({
                    "breaks": d.breaks, "what": d.subject, "a": d.a, "b": d.b, "why": d.consequence,
                })
            })
            .collect();
        let object =
            json!({"schema": 1, "a": a.0, "b": b.0, "works": !breaks, "differences": list});
        output::line(&object.to_string());
    } else {
        for d in &all {
            let kind = if d.breaks { "breaks" } else { "differs" };
            let consequence = if d.consequence.is_empty() {
                String::new()
            } else {
                format!("  ({})", d.consequence)
            };
            output::line(&format!("{kind:<8} {:<32} {} | {}{consequence}", d.subject, d.a, d.b));
        }
        output::line(match (breaks, all.is_empty()) {
            (true, _) => "members of these stacks do not work together",
            (false, true) => "no difference",
            (false, false) => "members of these stacks work together",
        });
    }
    Ok(if breaks { 6 } else { 0 })
}

fn protocols(a: &Config, b: &Config) -> Vec<Difference> {
    let (in_a, in_b) = (a.protocols(), b.protocols());
    let only = |x: &[&'static str], y: &[&'static str]| -> Vec<&'static str> {
        x.iter().filter(|p| !y.contains(p)).copied().collect()
    };
    let difference = |p: &'static str, a: &str, b: &str| {
        let optional = OPTIONAL.iter().find(|(name, _)| *name == p);
        Difference {
            breaks: optional.is_none(),
            subject: p.to_owned(),
            a: a.to_owned(),
            b: b.to_owned(),
            consequence: optional
                .map_or("required on all members or on none", |(_, consequence)| consequence)
                .to_owned(),
        }
    };
    let mut all: Vec<Difference> =
        only(&in_a, &in_b).into_iter().map(|p| difference(p, "yes", "no")).collect();
    all.extend(only(&in_b, &in_a).into_iter().map(|p| difference(p, "no", "yes")));
    for protocol in in_a.iter().filter(|p| in_b.contains(p)) {
        let id = |config: &Config| {
            let config = config.plan().find(protocol)?;
            Some(config.id().or(config.build().spec().id)?.0.to_string())
        };
        if let Some((a, b)) = id(a).zip(id(b)).filter(|(a, b)| a != b) {
            let consequence = "members do not recognize each other's headers".to_owned();
            all.push(Difference {
                breaks: true,
                subject: format!("{protocol}.id"),
                a,
                b,
                consequence,
            });
        }
    }
    all
}

/// Compares the stacks as a coordinator does at a join.
fn signature(a: (&str, &Config), b: (&str, &Config)) -> Option<Difference> {
    let difference = a.1.plan().signature_difference("the first", ("the second", b.1.plan()))?;
    Some(Difference {
        breaks: true,
        subject: "signature".to_owned(),
        a: a.0.to_owned(),
        b: b.0.to_owned(),
        consequence: format!("joins are rejected: {difference}"),
    })
}

/// Compares the order of the protocols, which affects the messages each one sees. An order that
/// changes the wire format is part of the signature.
fn order(a: &Config, b: &Config) -> Option<Difference> {
    let common = |x: &Config, y: &Config| -> Vec<&'static str> {
        let other = y.protocols();
        x.protocols().into_iter().filter(|p| other.contains(p)).collect()
    };
    let (a, b) = (common(a, b), common(b, a));
    let at = (0..a.len()).find(|i| a[*i] != b[*i])?;
    Some(Difference {
        breaks: false,
        subject: "order".to_owned(),
        a: a[at..].join(" "),
        b: b[at..].join(" "),
        consequence: "from the bottom up".to_owned(),
    })
}

fn values(a: &Config, b: &Config) -> Vec<Difference> {
    let b = b.explain();
    let counterpart = |s: &Setting| {
        b.iter().find(|t| t.protocol == s.protocol && t.attribute == s.attribute).cloned()
    };
    let differing = |s: Setting| {
        let t = counterpart(&s).filter(|t| effective_value(t) != effective_value(&s))?;
        let is_same_attribute =
            |(p, a, _): &&(&str, &str, &str)| *p == s.protocol && *a == s.attribute;
        let minor = |s: &Setting| s.value.rsplit_once('.').map(|(minor, _)| minor.to_owned());
        let other_minor = s.attribute == "wire_version" && minor(&s) != minor(&t);
        let must_match = MUST_MATCH
            .iter()
            .find(is_same_attribute)
            .or(other_minor.then_some(&OTHER_MINOR_VERSION));
        let should_match = SHOULD_MATCH.iter().find(is_same_attribute);
        Some(Difference {
            breaks: must_match.is_some(),
            subject: format!("{}.{}", s.protocol, s.attribute),
            a: s.value,
            b: t.value,
            consequence: must_match
                .or(should_match)
                .map_or("", |(.., consequence)| consequence)
                .to_owned(),
        })
    };
    a.explain().into_iter().filter_map(differing).collect()
}

/// Returns the effective value, substituting the built-in default for an empty one.
fn effective_value(s: &Setting) -> &str {
    match (s.protocol.as_str(), s.attribute.as_str(), s.value.as_str()) {
        ("UDP", "mcast_addr", "") => "239.8.8.8",
        (_, _, value) => value,
    }
}
