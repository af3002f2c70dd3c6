//! Plan validation. The checks of layer order and dependencies follow from each protocol's
//! [`Spec`]. The checks of attribute values are written out individually.

use super::{PlanProblem, ProtocolConfig, StackPlan};
use crate::protocols::discovery::{MpingConfig, TcpPingConfig};
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::transport::{ClientAuth, TcpConfig};
use crate::protocols::transport::{TransportConfig, UdpConfig};
use crate::stack::size::HEADROOM;
use crate::types::attributes::{AttrValue, ByteSize};
use crate::types::bind_addr::BindAddr;
use crate::types::capabilities;
use crate::wire::Version;
use crate::{Facility, Spec};
use alloc::format;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::time::Duration;

pub(super) fn check(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let specs: Vec<Spec> = plan.protocols.iter().map(|p| p.build().spec()).collect();
    for (config, spec) in plan.protocols.iter().zip(&specs) {
        if spec.id.is_none() && (config.listener().is_some() || config.provider().is_some()) {
            let what = format!("{} needs a protocol id to own a listener or a provider", spec.name);
            problems.push(PlanProblem::error(&[(spec.name, "")], what));
        }
        if config.name() != spec.name {
            problems.push(PlanProblem::NameDiffers { plan: config.name(), spec: spec.name });
        }
    }
    if !specs.first().is_some_and(|s| s.provides.contains(&Facility::Transport)) {
        problems.push(PlanProblem::NoTransport);
    }
    // A layer index is a byte, and the admission and RPC layers are added on top.
    if specs.len() > 253 {
        problems.push(PlanProblem::TooManyLayers(specs.len()));
    }
    check_conflicts(&specs, problems);
    check_dependencies(&specs, problems);
    check_order(&specs, problems);
    super::ids::check(plan, problems);
    check_addresses(plan, problems);
    check_sizes(plan, problems);
    check_durations(plan, problems);
    check_tls(plan, problems);
    check_merge_detection(plan, problems);
    check_synchrony(plan, problems);
    check_overrides(plan, problems);
    check_sequencer(plan, problems);
    check_compression(plan, problems);
    check_fork(plan, problems);
    plan.protocols.iter().for_each(|config| config.check(plan, problems));
    check_windows(plan, problems);
    check_wire_version(plan, problems);
}

/// Checks that the JGroups version of the wire format has the reliable protocols of the stack.
fn check_wire_version(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let Some(transport) = plan.transport() else { return };
    let (name, version) = (transport.name(), transport.wire_version());
    for (protocol, instead) in [("NAKACK4", "NAKACK2"), ("UNICAST4", "UNICAST3")] {
        if version < Version::new(5, 4, 0) && plan.find(protocol).is_some() {
            let what = format!(
                "{name}.wire_version={version}: JGroups 5.3 has no {protocol}; use {instead}"
            );
            problems.push(PlanProblem::error(&[(name, "wire_version")], what));
        }
    }
}

/// Checks that no two layers have the same name, header id or exclusive facility.
fn check_conflicts(specs: &[Spec], problems: &mut Vec<PlanProblem>) {
    for (i, b) in specs.iter().enumerate() {
        for a in &specs[..i] {
            if a.name == b.name {
                problems.push(PlanProblem::Duplicate { protocol: a.name });
                continue;
            }
            let (first, second) = (a.name, b.name);
            if let Some(id) = a.id.filter(|_| a.id == b.id) {
                problems.push(PlanProblem::SameHeaderId { id: id.0, first, second });
            }
            let both = b.provides.iter().find(|s| a.provides.contains(s) && !may_share(**s));
            if let Some(service) = both {
                problems.push(PlanProblem::DuplicateFacility { service: *service, first, second });
            }
        }
    }
}

/// Returns whether several layers of one stack may provide this facility.
fn may_share(service: Facility) -> bool {
    match service {
        Facility::FailureDetection | Facility::Faults | Facility::Discovery => true,
        // Any discovery layer can send the response to an observer.
        Facility::Service(id) => id == crate::protocols::observer::REPORTS,
        Facility::Transport
        | Facility::MergeDetection
        | Facility::Verification
        | Facility::ReliableMulticast
        | Facility::ReliableUnicast
        | Facility::Stability
        | Facility::Membership
        | Facility::MulticastCredits
        | Facility::UnicastCredits
        | Facility::Fragmentation
        | Facility::SyncSends
        | Facility::Barrier
        | Facility::StateTransfer
        | Facility::TotalOrder
        | Facility::Admission => false,
    }
}

/// Warns about flow control settings that other settings override.
fn check_overrides(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let multicast = plan.config().map(MfcConfig::overridden).unwrap_or_default();
    let unicast = plan.config().map(UfcConfig::overridden).unwrap_or_default();
    for (protocol, overridden) in [("MFC", multicast), ("UFC", unicast)] {
        for what in overridden {
            problems.push(PlanProblem::warning(&[(protocol, "")], format!("{protocol}: {what}")));
        }
    }
}

/// Checks that each required facility is provided, on the required side.
fn check_dependencies(specs: &[Spec], problems: &mut Vec<PlanProblem>) {
    for (i, spec) in specs.iter().enumerate() {
        let sides = [
            (spec.needs_below, true, &specs[..i], &specs[i + 1..]),
            (spec.needs_above, false, &specs[i + 1..], &specs[..i]),
        ];
        for (needs, below, right_side, wrong_side) in sides {
            for need in needs {
                let offers = |s: &&Spec| s.provides.contains(need);
                if right_side.iter().any(|s| offers(&s)) {
                    continue;
                }
                let protocol = spec.name;
                let is_absent = !wrong_side.iter().any(|s| offers(&s));
                if *need == Facility::FailureDetection && is_absent {
                    let what = format!("{protocol} has no effect without a failure detector");
                    problems.push(PlanProblem::warning(&[(protocol, "")], what));
                    continue;
                }
                problems.push(match wrong_side.iter().find(offers) {
                    Some(s) => PlanProblem::WrongOrder { protocol, other: s.name, below },
                    None => PlanProblem::Missing { protocol, service: *need, below },
                });
            }
        }
    }
}

/// Checks the order of protocols that interact, although neither needs the other.
fn check_order(specs: &[Spec], problems: &mut Vec<PlanProblem>) {
    use Facility::*;
    let rules: [(Facility, &[Facility], bool); 5] = [
        // GMS buffers the messages of a non-member until a view includes their sender. Flow control
        // must count them only when GMS releases them.
        (MulticastCredits, &[Membership], true),
        (UnicastCredits, &[Membership], true),
        // A state is fragmented and flow-controlled like any other message, and only the layers
        // above BARRIER can use it.
        (
            StateTransfer,
            &[Fragmentation, MulticastCredits, UnicastCredits, SyncSends, Barrier],
            true,
        ),
        // A message waits for credit both when it is forwarded to the sequencer and when the
        // sequencer multicasts it.
        (TotalOrder, &[MulticastCredits, UnicastCredits], true),
        // RSVP and state transfer must see the ordered messages.
        (TotalOrder, &[SyncSends, StateTransfer], false),
    ];
    for (facility, others, below) in rules {
        let Some(at) = specs.iter().position(|s| s.provides.contains(&facility)) else { continue };
        let wrong_side = if below { &specs[at..] } else { &specs[..at] };
        for s in wrong_side.iter().filter(|s| s.provides.iter().any(|p| others.contains(p))) {
            let problem =
                PlanProblem::WrongOrder { protocol: specs[at].name, other: s.name, below };
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
    }
}

/// Checks that the address which a member advertises is reachable by others, and that all addresses
/// use the same IP version.
fn check_addresses(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let (name, bind, external) = match plan.transport() {
        Some(TransportConfig::Udp(c)) => {
            let group = c.mcast_addr.filter(|_| c.ip_mcast);
            check_multicast_addr("UDP", group, problems);
            check_ip_version("UDP", c.bind_addr.as_ref(), ("UDP", "mcast_addr"), group, problems);
            ("UDP", c.bind_addr, c.external_addr)
        }
        Some(TransportConfig::Tcp(c)) => ("TCP", c.bind_addr, c.external_addr),
        Some(TransportConfig::InProcess(_)) | None => return,
    };
    if let Some(c) = plan.config::<MpingConfig>() {
        check_multicast_addr("MPING", c.mcast_addr, problems);
        let own = c.bind_addr.as_ref().or(bind.as_ref());
        check_ip_version(name, own, ("MPING", "mcast_addr"), c.mcast_addr, problems);
    }
    for host in plan.config::<TcpPingConfig>().iter().flat_map(|c| &c.initial_hosts) {
        let ip = host.addr().map(|at| at.ip());
        check_ip_version(name, bind.as_ref(), ("TCPPING", "initial_hosts"), ip, problems);
    }
    let attribute = if external.is_some() { "external_addr" } else { "bind_addr" };
    let own = external.or(bind).as_ref().and_then(BindAddr::literal);
    if let Some(addr) = own.filter(IpAddr::is_unspecified) {
        let what = format!(
            "{name}.{attribute}={addr}: the address is advertised to other members, so it must be \
             that of a specific interface"
        );
        let hint = "use a rule such as site_local, match-interface:eth0 or loopback";
        problems.push(PlanProblem::error(&[(name, attribute)], what).with_hint(hint));
    }
}

/// Checks the `tls.*` attributes of TCP, without reading the files that they name.
fn check_tls(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let Some(c) = plan.config::<TcpConfig>() else { return };
    let mut error =
        |attribute, what| problems.push(PlanProblem::error(&[("TCP", attribute)], what));
    match (c.tls_enabled, &c.tls_keystore_path) {
        (false, None) => return,
        (false, Some(_)) => {
            let what = "TCP.tls.keystore_path is set, but TCP.tls.enabled is not: connections are \
                        not encrypted";
            return problems.push(PlanProblem::warning(&[("TCP", "tls.keystore_path")], what));
        }
        (true, None) => error("tls.enabled", "TCP.tls.enabled=true requires tls.keystore_path"),
        (true, Some(_)) => {}
    }
    if !c.allows_tls_version("TLSv1.3") && !c.allows_tls_version("TLSv1.2") {
        error("tls.protocols", "TCP.tls.protocols must include TLSv1.3 or TLSv1.2");
    }
    if c.tls_allowed_names.is_some() && c.tls_client_auth != ClientAuth::Need {
        error("tls.allowed_names", "TCP.tls.allowed_names requires tls.client_auth=NEED");
    }
    if c.tls_client_auth != ClientAuth::Need {
        let what = "TCP.tls.client_auth is not NEED: a process without a certificate can join the \
                    group and read its messages";
        problems.push(PlanProblem::warning(&[("TCP", "tls.client_auth")], what));
    }
}

fn check_multicast_addr(
    protocol: &'static str,
    group: Option<IpAddr>,
    problems: &mut Vec<PlanProblem>,
) {
    if let Some(addr) = group.filter(|g| !g.is_multicast()) {
        let what = format!(
            "{protocol}.mcast_addr={addr}: not a multicast address; use one in 239.0.0.0/8, or a \
             protocol without multicast"
        );
        problems.push(PlanProblem::error(&[(protocol, "mcast_addr")], what));
    }
}

/// Checks that two addresses have the same IP version. The driver checks a `bind_addr` that has to
/// be resolved first.
fn check_ip_version(
    transport: &'static str,
    bind: Option<&BindAddr>,
    (protocol, attribute): super::Setting,
    other: Option<IpAddr>,
    problems: &mut Vec<PlanProblem>,
) {
    let (Some(own), Some(other)) = (bind.and_then(BindAddr::literal), other) else { return };
    if own.is_ipv4() != other.is_ipv4() {
        let what = format!(
            "{transport}.bind_addr={own} and {protocol}.{attribute}={other}: all members of a group \
             must use one version of IP, either IPv4 or IPv6"
        );
        let causes = [(transport, "bind_addr"), (protocol, attribute)];
        problems.push(PlanProblem::error(&causes, what));
    }
}

fn check_sizes(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let fragmentation = plan.fragmentation();
    let frag = value::<ByteSize>(plan, fragmentation, "frag_size").map(|b| b.0);
    if let Some(frag_size) = frag {
        for fc in ["MFC", "UFC"] {
            let credits = value::<ByteSize>(plan, fc, "max_credits").map(|b| b.0);
            if let Some(max) = credits.filter(|max| frag_size >= *max) {
                let what = format!(
                    "{fragmentation}.frag_size={frag_size} is not below {fc}.max_credits={max}: each \
                     fragment must wait for the previous one's credit"
                );
                let hint = format!("lower {fragmentation}.frag_size or raise {fc}.max_credits");
                let causes = [(fragmentation, "frag_size"), (fc, "max_credits")];
                problems.push(PlanProblem::warning(&causes, what).with_hint(hint));
            }
        }
    }
    let Some(transport) = plan.transport() else { return };
    let max_size = transport.max_size() as u64;
    if max_size < HEADROOM {
        let what = format!("max_size={max_size}: a frame must hold at least {HEADROOM} bytes");
        problems.push(PlanProblem::error(&[(transport.name(), "max_size")], what));
    }
    let udp = transport.packet_limit().is_some();
    let limit = UdpConfig::MAX_DATAGRAM as u64;
    if udp && max_size > limit {
        let what = format!("UDP.max_size={max_size}: a datagram holds at most {limit} bytes");
        problems.push(PlanProblem::error(&[("UDP", "max_size")], what));
    }
    if let Some(max_frame) =
        transport.frame_limit().filter(|max_frame| !udp && max_size > *max_frame)
    {
        let what = format!(
            "TCP.max_size={max_size}: max_length and send_queue_bytes limit frames to {max_frame} bytes"
        );
        problems.push(PlanProblem::error(&[("TCP", "max_size")], what));
    }
    let unfragmented =
        plan.protocols.iter().map(ProtocolConfig::name).take_while(|name| *name != fragmentation);
    for name in unfragmented.filter(|name| udp && *name == "COUNTER") {
        let what = format!(
            "no {fragmentation} below {name}: it stalls once the names of all counters in use \
             exceed one datagram"
        );
        problems.push(PlanProblem::warning(&[(fragmentation, ""), (name, "")], what));
    }
    match frag {
        Some(size) if udp && size + HEADROOM > limit => {
            let what = format!(
                "{fragmentation}.frag_size={size}: with its headers a fragment must fit in a datagram; use \
                 at most {}",
                limit - HEADROOM
            );
            problems.push(PlanProblem::error(&[(fragmentation, "frag_size")], what));
        }
        Some(size) if size + HEADROOM > max_size => {
            let what = format!(
                "{fragmentation}.frag_size={size} leaves no space for headers in frames of max_size={max_size}"
            );
            problems.push(PlanProblem::warning(&[(fragmentation, "frag_size")], what));
        }
        None if udp => {
            let what = "no FRAG2 above UDP: messages that do not fit in a datagram are refused";
            problems.push(PlanProblem::warning(&[("UDP", "")], what));
        }
        None if plan.find("TCP").is_some() && plan.find("DATAGRAM").is_some() => {
            let what = "no FRAG2 above TCP: nothing can overtake a message that is being written, so \
                        a large one delays the store and can end leases";
            problems.push(PlanProblem::warning(&[("TCP", "")], what));
        }
        Some(_) | None => {}
    }
}

/// Checks that MERGE3 is configured to multicast only if the transport's multicasts also reach
/// members outside the current view. Otherwise partitions would never find each other.
fn check_merge_detection(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let Some(transport) = plan.transport() else { return };
    let multicast = value::<bool>(plan, "MERGE3", "multicast");
    if multicast == Some(true) && !transport.multicasts() {
        let what = format!(
            "MERGE3.multicast=true, but {} multicasts only within the current view: partitions \
             would not find each other; set it to false",
            transport.name()
        );
        problems.push(PlanProblem::error(&[("MERGE3", "multicast")], what));
    }
}

/// Checks that the windows of NAKACK4 and UNICAST4 have a non-zero capacity, and that their other
/// settings fit together. STABLE is redundant with NAKACK4, but causes only a warning, because
/// JGroups accepts the combination.
fn check_windows(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    for protocol in ["NAKACK4", "UNICAST4"] {
        let Some(capacity) = value::<u32>(plan, protocol, "capacity") else { continue };
        let threshold = value::<u32>(plan, protocol, "ack_threshold").unwrap_or_default();
        if capacity == 0 {
            let what = format!("{protocol}.capacity=0: no message could be sent");
            problems.push(PlanProblem::error(&[(protocol, "capacity")], what));
        } else if threshold > capacity {
            let what = format!(
                "{protocol}.ack_threshold={threshold} is above {protocol}.capacity={capacity}: \
                 acknowledgements are sent only once per xmit_interval"
            );
            let causes = [(protocol, "ack_threshold"), (protocol, "capacity")];
            problems.push(PlanProblem::warning(&causes, what));
        }
    }
    if plan.find("NAKACK4").is_some() && plan.find("STABLE").is_some() {
        let what =
            "STABLE has no effect above NAKACK4, which purges acknowledged messages; remove it";
        problems.push(PlanProblem::warning(&[("STABLE", "")], what));
    }
    if value::<bool>(plan, "NAKACK4", "dynamic_buffers") == Some(true) && plan.find("MFC").is_none()
    {
        let what = "NAKACK4.dynamic_buffers=true without MFC: the send window is unbounded";
        problems.push(PlanProblem::warning(&[("NAKACK4", "dynamic_buffers")], what));
    }
}

fn check_durations(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    // With a zero interval, every turn would send a heartbeat and every heartbeat would cause a
    // turn.
    let intervals = [
        ("FD_ALL3", "interval", "heartbeats would be sent"),
        ("FD_ALL", "interval", "heartbeats would be sent"),
        ("FD_ALL", "timeout_check_interval", "the timeout would be checked"),
    ];
    for (protocol, attribute, action) in intervals {
        if value::<Duration>(plan, protocol, attribute) == Some(Duration::ZERO) {
            let what = format!("{protocol}.{attribute}=0: {action} continuously");
            problems.push(PlanProblem::error(&[(protocol, attribute)], what));
        }
    }
    // A joining member waits for discovery for at most twice `join_timeout`, then considers it
    // finished. With a longer `join_wait`, it would proceed before discovery has reported its
    // results.
    let join_timeout = value::<Duration>(plan, "GMS", "join_timeout");
    for discovery in plan.protocols.iter().map(ProtocolConfig::name) {
        let wait = value::<Duration>(plan, discovery, "join_wait");
        let (Some(wait), Some(join_timeout)) = (wait, join_timeout) else { continue };
        if wait > join_timeout * 2 {
            let (wait, join_timeout) = (wait.show(), join_timeout.show());
            let what = format!(
                "{discovery}.join_wait={wait} is more than twice GMS.join_timeout={join_timeout}: \
                 joining members would not wait for discovery responses; make them equal"
            );
            let causes = [(discovery, "join_wait"), ("GMS", "join_timeout")];
            problems.push(PlanProblem::error(&causes, what));
        }
    }
    let pairs = [
        ("FD_ALL3", "timeout", "interval", "live members are suspected between heartbeats"),
        ("FD_ALL", "timeout", "interval", "live members are suspected between heartbeats"),
        ("MERGE3", "max_interval", "min_interval", "the range of intervals is empty"),
        ("FD_SOCK", "suspect_msg_interval", "sock_conn_timeout", "connection attempts overlap"),
        ("FD_SOCK2", "suspect_msg_interval", "connect_timeout", "connection attempts overlap"),
    ];
    for (protocol, longer, shorter, consequence) in pairs {
        let long = value::<Duration>(plan, protocol, longer);
        let short = value::<Duration>(plan, protocol, shorter);
        let (Some(long), Some(short)) = (long, short) else { continue };
        if long < short {
            let (long, short) = (long.show(), short.show());
            let what = format!(
                "{protocol}.{longer}={long} is below {protocol}.{shorter}={short}: {consequence}"
            );
            let hint = format!("raise {protocol}.{longer} or lower {protocol}.{shorter}");
            let causes = [(protocol, longer), (protocol, shorter)];
            problems.push(PlanProblem::error(&causes, what).with_hint(hint));
        }
    }
}

/// Checks that members retain delivered messages, which view synchrony needs for retransmission.
fn check_synchrony(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let wanted = value::<bool>(plan, "GMS", "view_synchrony") == Some(true);
    if wanted && plan.capabilities() & capabilities::VIEW_SYNCHRONY == 0 {
        let what = "GMS.view_synchrony=true needs NAKACK2 with discard_delivered_msgs=false: \
                    members must retain messages to retransmit them to each other";
        problems.push(PlanProblem::error(&[("GMS", "view_synchrony")], what));
    }
}

/// Checks that members retain delivered messages, without which total order does not survive a
/// change of sequencer.
fn check_sequencer(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    const RISK: &str =
        "when the sequencer changes, members can lose or reorder the messages of live senders";
    if plan.find("SEQUENCER").is_none() {
        return;
    }
    if plan.find("NAKACK4").is_some() {
        let what = format!("SEQUENCER with NAKACK4 is not supported: {RISK}");
        let hint = "replace NAKACK4 with NAKACK2, STABLE and MFC on all members, as in udp.xml and \
                    tcp.xml, or remove SEQUENCER";
        let causes = [("SEQUENCER", ""), ("NAKACK4", "")];
        problems.push(PlanProblem::error(&causes, what).with_hint(hint));
    } else if value::<bool>(plan, "NAKACK2", "discard_delivered_msgs") == Some(true) {
        // This is only a warning, because many existing stack files set the attribute.
        let what =
            format!("SEQUENCER with NAKACK2.discard_delivered_msgs=true: {RISK}; set it to false");
        let causes = [("SEQUENCER", ""), ("NAKACK2", "discard_delivered_msgs")];
        problems.push(PlanProblem::warning(&causes, what));
    }
}

/// Checks the level and the position of COMPRESS.
fn check_compression(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    if let Some(level @ 10..) = value::<u16>(plan, "COMPRESS", "compression_level") {
        let what = format!("COMPRESS.compression_level={level}: the level must be from 0 to 9");
        problems.push(PlanProblem::error(&[("COMPRESS", "compression_level")], what));
    }
    if plan.is_below("NAKACK2", "COMPRESS") && plan.is_below("COMPRESS", "SEQUENCER") {
        let what = "COMPRESS is between NAKACK2 and SEQUENCER, but NAKACK2 must read the messages \
                    that SEQUENCER wraps; move COMPRESS above SEQUENCER on all members";
        problems.push(PlanProblem::error(&[("COMPRESS", "")], what));
    }
}

/// Checks that the FORK of JGroups members does not change the format of states.
fn check_fork(plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
    let process_state_events = value(plan, "FORK", "process_state_events") == Some(true);
    let state = plan.first_of(&["STATE", "STATE_SOCK"]);
    if process_state_events && plan.is_below(state, "FORK") {
        let what = format!(
            "FORK.process_state_events=true above {state}: Java members add the names of their \
             channels to a state, and rgroups members do not; set it to false to transfer states \
             between them"
        );
        problems.push(PlanProblem::warning(&[("FORK", "process_state_events")], what));
    }
}

/// Returns the value of an attribute, if the plan has the protocol and the protocol has the
/// attribute.
fn value<T: AttrValue>(plan: &StackPlan, protocol: &str, attribute: &str) -> Option<T> {
    T::parse(&plan.settings(protocol)?.show(attribute)?)
}
