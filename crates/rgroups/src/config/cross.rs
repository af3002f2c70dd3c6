//! Checks protocols and attributes against each other, and reports conflicts at their source
//! locations.

use super::assemble::Assembly;
use super::order;
use super::source::{Session, Span};
use crate::types::config_report::{Diagnostic, Severity};
use rgroups_core::plan::{PlanProblem, ProtocolConfig, Setting};
use rgroups_core::wire::Version;
use rgroups_core::{Facility, VecMap};

/// Validates the whole stack.
pub(super) fn check(session: &mut Session, assembly: &Assembly) {
    super::security::check(session, assembly);
    check_handshake_acks(session, assembly);
    let problems = assembly.plan.validate();
    let mut missing: VecMap<Facility, Vec<(&'static str, bool)>> = VecMap::new();
    for problem in &problems {
        if let PlanProblem::Missing { protocol, service, below } = problem {
            missing.entry(*service).or_default().push((protocol, *below));
        } else if !is_consequence(assembly, problem, &problems) {
            report(session, assembly, problem);
        }
    }
    for (service, dependents) in missing {
        // A missing transport has its own diagnostic.
        let already_reported =
            service == Facility::Transport && assembly.plan.transport().is_none();
        if !already_reported && !assembly.incomplete {
            report_missing(session, assembly, service, &dependents);
        }
    }
}

/// Rejects `TCP.use_acks="true"` for the versions of JGroups in which it changes the handshake.
fn check_handshake_acks(session: &mut Session, assembly: &Assembly) {
    let version = assembly.plan.wire().version;
    if let Some(at) = assembly.use_acks.filter(|_| version < Version::new(5, 4, 4)) {
        let message = format!(
            "TCP.use_acks=\"true\" is not supported with wire_version {version}: it adds a \
             response to the handshake"
        );
        session
            .error("RG0114", at, message)
            .help
            .push("remove the attribute on all members".into());
    }
}

/// Returns whether `problem` is only a consequence of another problem in `all`.
fn is_consequence(assembly: &Assembly, problem: &PlanProblem, all: &[PlanProblem]) -> bool {
    let is_transport =
        |name: &str| assembly.plan.find(name).is_some_and(|p| p.transport().is_some());
    match problem {
        PlanProblem::SameHeaderId { first, second, .. } => all.iter().any(|p| {
            matches!(p, PlanProblem::DuplicateFacility { first: f, second: s, .. } if f == first && s == second)
        }),
        PlanProblem::WrongOrder { other, .. } => {
            all.contains(&PlanProblem::NoTransport) && is_transport(other)
        }
        _ => false,
    }
}

/// Reports that no protocol provides `service`. Each dependent is a protocol name and whether it
/// needs the service below (`true`) or above it.
fn report_missing(
    session: &mut Session,
    assembly: &Assembly,
    service: Facility,
    dependents: &[(&str, bool)],
) {
    let Some((protocol, below)) = dependents.first() else { return };
    let side = if *below { "below" } else { "above" };
    let message = format!("{protocol} requires {} {side} it in the stack", describe(service));
    let others: Vec<&str> = dependents[1..].iter().map(|(p, _)| *p).collect();
    let finding = error_at(session, location(assembly, protocol), "RG0104", message, None);
    if !others.is_empty() {
        finding.label = format!("also required by {}", others.join(", "));
    }
    if service == Facility::ReliableUnicast {
        finding.help.push(order::UNICAST_REASON.into());
    }
    let provides = providers(service).join(" or ");
    finding.help.push(format!("add {provides} {} <{protocol}>", file_order_word(*below)));
}

/// Reports one problem at the location of the protocol that causes it.
pub(super) fn report(session: &mut Session, assembly: &Assembly, problem: &PlanProblem) {
    match problem {
        PlanProblem::NoTransport => no_transport(session, assembly),
        PlanProblem::Duplicate { protocol } => {
            let mut protocol_spans =
                assembly.protocol_spans.iter().filter(|(n, _)| n == protocol).map(|(_, s)| *s);
            let (first, second) = (protocol_spans.next(), protocol_spans.next());
            let message = problem.to_string();
            error_at(session, second.or(first), "RG0104", message, first.map(|f| (*protocol, f)))
                .help
                .push("remove one of them".into());
        }
        PlanProblem::DuplicateFacility { service, first, second } => {
            let message = format!("{first} and {second} both provide {}", describe(*service));
            error_at(
                session,
                location(assembly, second),
                "RG0104",
                message,
                related_location(assembly, first),
            )
            .help
            .push("remove one of them".into());
        }
        PlanProblem::SameHeaderId { first, second, .. } => {
            error_at(
                session,
                location(assembly, second),
                "RG0104",
                problem.to_string(),
                related_location(assembly, first),
            );
        }
        PlanProblem::WrongOrder { protocol, other, below } => {
            let side = if *below { "below" } else { "above" };
            let message = format!("wrong protocol order: {other} must be {side} {protocol}");
            let (lower, upper) = if *below { (other, protocol) } else { (protocol, other) };
            let finding = error_at(
                session,
                location(assembly, other),
                "RG0104",
                message,
                related_location(assembly, protocol),
            );
            finding.help.extend(order::reason(&assembly.plan, lower, upper).map(String::from));
            finding.help.push(format!(
                "protocols are listed from the bottom up: move <{other}> {} <{protocol}>",
                file_order_word(*below)
            ));
        }
        PlanProblem::Unavailable { protocol, .. } => {
            error_at(session, location(assembly, protocol), "RG0105", problem.to_string(), None);
        }
        PlanProblem::Setting { causes, message, hint, is_warning } => {
            let severity = if *is_warning { Severity::Warning } else { Severity::Error };
            report_setting(session, assembly, severity, causes, message, hint.as_deref());
        }
        other => {
            error_at(session, None, "RG0104", other.to_string(), None);
        }
    }
}

/// Returns the word for a position in the file. Files list protocols from the bottom of the stack
/// up, so "below" in the stack is "before" in the file.
fn file_order_word(below: bool) -> &'static str {
    if below { "before" } else { "after" }
}

fn no_transport(session: &mut Session, assembly: &Assembly) {
    let transport = assembly.plan.protocols.iter().find(|p| p.transport().is_some());
    let first = assembly.protocol_spans.first().copied();
    if assembly.incomplete && transport.is_none() {
        return;
    }
    let message = "the first protocol must be a transport";
    match (transport, first) {
        (Some(t), Some((other, _))) => {
            error_at(
                session,
                location(assembly, t.name()),
                "RG0104",
                message.into(),
                related_location(assembly, other),
            )
            .help
            .push(format!("move <{}> before all other protocols", t.name()));
        }
        (_, first) => {
            error_at(session, first.map(|(_, s)| s), "RG0104", message.into(), None)
                .help
                .push("add <UDP/> or <TCP/> before all other protocols".into());
        }
    }
}

/// Reports an error at an optional location, with a reference to a related location.
fn error_at<'a>(
    session: &'a mut Session,
    location: Option<Span>,
    code: &'static str,
    message: String,
    other: Option<(&str, Span)>,
) -> &'a mut Diagnostic {
    let related_location = match (location, other) {
        (Some(p), Some((name, o))) => session.related_location(name, o, p),
        _ => String::new(),
    };
    let finding = session.report(Severity::Error, code, location, message);
    finding.related_location = related_location;
    finding
}

fn location(assembly: &Assembly, protocol: &str) -> Option<Span> {
    assembly.protocol_spans.iter().find(|(n, _)| *n == protocol).map(|(_, s)| *s)
}

/// Returns a protocol and its location, for use as the related location of a diagnostic.
fn related_location<'a>(assembly: &Assembly, protocol: &'a str) -> Option<(&'a str, Span)> {
    location(assembly, protocol).map(|s| (protocol, s))
}

/// Reports a problem with attribute values at the first of its `causes` that the file sets.
fn report_setting(
    session: &mut Session,
    assembly: &Assembly,
    severity: Severity,
    causes: &[Setting],
    message: &str,
    hint: Option<&str>,
) {
    let mut named: Vec<(String, Span)> = Vec::new();
    for &(protocol, attribute) in causes {
        let mut value_spans = assembly.value_spans.iter();
        if let Some((_, span)) = value_spans.find(|((p, a), _)| *p == protocol && a == attribute) {
            named.push((format!("{protocol}.{attribute}"), *span));
        }
    }
    if assembly.incomplete && named.is_empty() && severity == Severity::Warning {
        return;
    }
    // If the file sets none of the attributes among the causes, the problem is with a default
    // value, which has no location. Point at the protocol's element instead.
    let by_protocol = || causes.iter().find_map(|(protocol, _)| location(assembly, protocol));
    let first = named.first().map(|(_, s)| *s).or_else(by_protocol);
    let related_location = match (named.first(), named.get(1)) {
        (Some((_, a)), Some((name, b))) => session.related_location(name, *b, *a),
        _ => String::new(),
    };
    let finding = session.report(severity, "RG0109", first, message.to_owned());
    finding.related_location = related_location;
    finding.help.extend(hint.map(Into::into));
}

/// Returns the protocols that provide `service`.
fn providers(service: Facility) -> Vec<&'static str> {
    let all = crate::config::registry();
    let provides = |p: &&ProtocolConfig| p.build().spec().provides.contains(&service);
    all.iter().filter(provides).map(ProtocolConfig::name).collect()
}

fn describe(service: Facility) -> String {
    let name = match service {
        Facility::Transport => "a transport",
        Facility::Discovery => "discovery",
        Facility::MergeDetection => "partition detection",
        Facility::FailureDetection => "failure detection",
        Facility::Verification => "suspect verification",
        Facility::ReliableMulticast => "reliable multicast",
        Facility::ReliableUnicast => "reliable unicast",
        Facility::Stability => "message stability",
        Facility::Membership => "membership",
        Facility::MulticastCredits => "multicast flow control",
        Facility::UnicastCredits => "unicast flow control",
        Facility::Fragmentation => "fragmentation",
        Facility::SyncSends => "synchronous sends",
        Facility::Faults => "fault injection",
        Facility::Barrier => "a barrier",
        Facility::StateTransfer => "state transfer",
        Facility::TotalOrder => "total order",
        // Fallback for facilities that have no description yet.
        #[allow(unreachable_patterns)]
        other => return format!("{other:?}"),
    };
    name.to_owned()
}
