//! Tests of FD_SOCK2, both on full nodes over a network with delays and in isolation.

use super::*;
use crate::node::Port;
use crate::node::tests::pipe::{Net, monitor};
use crate::protocols::failure::{VerifySuspect2, VerifySuspect2Config};
use crate::testing::test_stack::{TestStack, id, view};
use crate::{DiscoveryEvent, FailureEvent, Group, MembershipEvent, Protocol};

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn layer() -> Box<dyn Protocol> {
    Box::new(FdSock2::new(FdSock2Config::default()))
}

/// Returns a stack with only FD_SOCK2.
fn alone() -> Vec<Box<dyn Protocol>> {
    [layer()].into()
}

/// Returns a stack with FD_SOCK2 and VERIFY_SUSPECT2.
fn verified() -> Vec<Box<dyn Protocol>> {
    let config = VerifySuspect2Config { timeout: ms(1500), ..VerifySuspect2Config::default() };
    [layer(), Box::new(VerifySuspect2::new(config)) as _].into()
}

/// Returns `n` members in one view that watch each other.
fn ring(n: usize, seed: u64, layers: fn() -> Vec<Box<dyn Protocol>>) -> Net {
    let mut net = Net::new(n, seed, layers);
    net.install(1, &(0..n).collect::<Vec<_>>());
    net.run(ms(3_000));
    net
}

/// Returns each traced suspicion as the accuser's index and the suspect.
fn accused(net: &Net) -> Vec<(usize, Uuid)> {
    let of = |(accuser, _, t): &(usize, Time, Trace)| match t {
        Trace::UnverifiedSuspicion { member, .. } => Some((*accuser, *member)),
        _ => None,
    };
    net.traces.iter().filter_map(of).collect()
}

/// Returns how often a monitor port was traced as unreachable.
fn unreachable_count(net: &Net) -> usize {
    let is = |t: &Trace| matches!(t, Trace::MonitorUnreachable { .. });
    net.traces.iter().filter(|(_, _, t)| is(t)).count()
}

#[test]
fn each_member_watches_its_right_neighbour() {
    let net = ring(4, 1, alone);
    assert!((0..4).all(|i| net.gauge(i, "connected") == 1));
    let pairs = [(0, 1), (1, 2), (2, 3), (3, 0)];
    assert!(pairs.iter().all(|(a, b)| net.streams_between(Port::MONITOR, *a, *b) == 1));
    assert!(accused(&net).is_empty());
}

#[test]
fn simultaneous_monitors_share_one_connection() {
    for seed in 0..300 {
        let mut net = Net::new(2, seed, alone);
        net.install_at(0, 1, &[0, 1]);
        net.run(Duration::from_micros(seed * 41 % 5_000));
        net.install_at(1, 1, &[0, 1]);
        net.run(ms(900));
        assert_eq!((net.gauge(0, "connected"), net.gauge(1, "connected")), (1, 1), "seed {seed}");
        net.run(ms(3_000));
        assert_eq!(net.streams_between(Port::MONITOR, 0, 1), 1, "seed {seed}");
        assert!(accused(&net).is_empty(), "seed {seed}");
    }
}

#[test]
fn left_neighbour_accuses_and_coordinator_reports() {
    let mut net = ring(4, 2, alone);
    let dead = net.member(2);
    net.kill(2, false);
    net.run(ms(20));
    assert_eq!(accused(&net), [(1, dead)]);
    assert_eq!(net.suspected(0), [dead]);
    assert!(net.suspected(1).is_empty() && net.suspected(3).is_empty());
    net.run(ms(100));
    assert_eq!(net.streams_between(Port::MONITOR, 1, 3), 1, "the next one is watched");
}

#[test]
fn successor_reports_killed_coordinator() {
    let mut net = ring(3, 2, alone);
    let dead = net.member(0);
    net.kill(0, false);
    net.run(ms(20));
    assert_eq!((net.suspected(1), net.suspected(2)), ([dead].into(), Vec::new()));
}

#[test]
fn crash_is_verified_despite_overlapping_ports() {
    for seed in 0..50 {
        let mut net = ring(4, seed, verified);
        let dead = net.member(1);
        net.kill(1, false);
        net.run(ms(150));
        assert_eq!(net.suspected(0), [dead], "seed {seed}");
    }
}

#[test]
fn coordinator_crash_is_verified_despite_overlapping_ports() {
    for seed in 0..50 {
        let mut net = ring(3, seed, verified);
        let dead = net.member(0);
        net.kill(0, false);
        net.run(ms(150));
        assert_eq!(net.suspected(1), [dead], "seed {seed}");
    }
}

#[test]
fn members_that_die_together_are_reported_together() {
    let mut net = ring(5, 7, verified);
    let dead = [net.member(2), net.member(3)];
    net.kill(2, false);
    net.kill(3, false);
    // The only member that had connected to the second one is the first, so its refusal could come
    // from a firewall, and verification takes its full time.
    net.run(ms(1_400));
    assert_eq!(net.suspected(0), []);
    net.run(ms(350));
    assert_eq!(net.suspected(0), dead);
}

#[test]
fn new_incarnation_does_not_clear_suspicion() {
    let mut net = ring(3, 4, verified);
    let dead = net.member(1);
    net.kill(1, false);
    net.start(1);
    net.run(ms(150));
    assert_eq!(net.suspected(0), [dead]);
}

#[test]
fn filtered_port_causes_no_suspicion() {
    let mut net = Net::new(3, 5, alone);
    net.filtered = (0..8).map(monitor).collect();
    net.install(1, &[0, 1, 2]);
    net.run(ms(4_100));
    assert_eq!(unreachable_count(&net), 3);
    net.run(ms(60_000));
    assert!(accused(&net).is_empty());
    net.filtered.clear();
    net.run(ms(10_000));
    assert!((0..3).all(|i| net.gauge(i, "connected") == 1));
}

#[test]
fn paused_member_is_not_suspected_until_it_dies() {
    let mut net = Net::new(2, 5, verified);
    net.frozen[1] = true;
    net.install(1, &[0, 1]);
    net.run(ms(20_000));
    assert!(accused(&net).is_empty());
    net.kill(1, false);
    net.run(ms(6_000));
    assert_eq!(net.suspected(0), [net.member(1)]);
}

#[test]
fn leave_causes_no_suspicion() {
    for seed in 0..50 {
        let mut net = ring(3, seed, alone);
        net.leave(1);
        net.run(ms(500));
        net.install_at(0, 2, &[0, 2]);
        net.install_at(2, 2, &[0, 2]);
        net.run(ms(10_000));
        assert!(accused(&net).is_empty(), "seed {seed}");
        assert_eq!(net.streams_between(Port::MONITOR, 0, 2), 1, "seed {seed}");
    }
}

#[test]
fn leaver_still_in_view_is_suspected_after_grace() {
    let mut net = ring(3, 6, alone);
    net.leave(1);
    net.run(ms(1_900));
    assert!(accused(&net).is_empty());
    net.run(ms(300));
    assert_eq!(accused(&net), [(0, net.member(1))]);
}

#[test]
fn suspicions_are_repeated_until_the_view_changes() {
    let mut net = ring(4, 2, alone);
    net.kill(2, false);
    // The delay doubles from 500 ms to 5 s.
    for (elapsed, announcements) in
        [(400, 1), (200, 2), (1_000, 3), (6_000, 5), (4_800, 5), (200, 6)]
    {
        net.run(ms(elapsed));
        assert_eq!(net.suspected(0).len(), announcements);
    }
    for i in [0, 1, 3] {
        net.install_at(i, 2, &[0, 1, 3]);
    }
    net.run(ms(20_000));
    assert_eq!(net.suspected(0).len(), 6);
}

#[test]
fn an_idle_ring_has_no_timers() {
    let net = ring(4, 2, verified);
    assert_eq!(net.nodes.iter().flatten().filter_map(crate::node::Node::poll_deadline).min(), None);
}

#[test]
fn churn_of_views_ends_in_a_watched_ring() {
    for seed in 0..50 {
        let mut net = Net::new(5, seed, alone);
        for (n, members) in
            [[0, 1, 2, 3, 4].as_slice(), &[0, 2, 4], &[4, 3, 0, 1], &[2, 1, 0, 3, 4]]
                .into_iter()
                .enumerate()
        {
            for i in members {
                net.install_at(*i, n as u64 + 1, members);
                net.run(Duration::from_micros(300 * seed));
            }
        }
        net.run(ms(8_000));
        assert!((0..5).all(|i| net.gauge(i, "connected") == 1), "seed {seed}");
        assert!(accused(&net).is_empty(), "seed {seed}");
    }
}

/// Returns member 1 in a view with the given members.
fn member(of: &[u64]) -> TestStack {
    let mut s = TestStack::new(1, alone());
    for m in of {
        let physical = Some(([127, 0, 0, 1], 7000 + *m as u16).into());
        s.stack.inject_change(crate::GroupChange::Learn { member: id(*m), name: None, physical });
    }
    s.install(view(1, of));
    s
}

fn suspect(kind: FdSock2Kind, members: &[u64]) -> WireMessage {
    let members = members.iter().map(|m| id(*m).into()).collect();
    let header = FdSock2Header { kind, members, cluster: None, server: None };
    WireMessage::multicast(Body::Empty)
        .with_header(ProtId::FD_SOCK2, Header::FdSock2(Box::new(header)))
}

/// Returns the suspects that were passed up the stack.
fn above(s: &TestStack) -> Vec<Uuid> {
    let seen = s.above.lock().expect("lock is not poisoned");
    let lists = seen.iter().filter_map(|(_, e)| match e {
        Event::Failure(FailureEvent::Suspect(l)) => {
            Some(l.iter().map(|s| s.member).collect::<Vec<_>>())
        }
        _ => None,
    });
    lists.flatten().collect()
}

/// Completes the member's connection to `m`, including the response from `m`.
fn connect(s: &mut TestStack, m: u64) -> ConnId {
    let Some(NetOp::Stream(_, StreamOp::Connect { conn, to })) = next_stream_op(s) else {
        panic!("expected a connection attempt")
    };
    assert_eq!(u64::from(to.port()), 7100 + m);
    s.stack.receive(s.now, NetEvent::Stream(ProtId::FD_SOCK2, StreamEvent::Connected { conn }));
    assert!(matches!(next_stream_op(s), Some(NetOp::Stream(_, StreamOp::Send { .. }))));
    let header = FdSock2Header {
        kind: FdSock2Kind::ConnectResponse,
        members: Vec::new(),
        cluster: Some(
            alloc::string::String::from_utf8_lossy(&s.stack.group().cluster).into_owned(),
        ),
        server: Some(id(m).into()),
    };
    s.stack.receive(
        s.now,
        NetEvent::Stream(
            ProtId::FD_SOCK2,
            StreamEvent::Frame {
                peer: to,
                frame: FdSock2Frame { src: Some(id(m).into()), header }.to_bytes(),
            },
        ),
    );
    conn
}

fn next_stream_op(s: &mut TestStack) -> Option<NetOp> {
    core::iter::from_fn(|| s.stack.poll_net()).find(|op| matches!(op, NetOp::Stream(..)))
}

/// Refuses every connection attempt. Returns the messages sent in the meantime.
fn refuse_all(s: &mut TestStack) -> Vec<WireMessage> {
    let mut sent = Vec::new();
    loop {
        let ops: Vec<NetOp> = core::iter::from_fn(|| s.stack.poll_net()).collect();
        if ops.is_empty() {
            return sent;
        }
        for op in ops {
            match op {
                NetOp::Stream(_, StreamOp::Connect { conn, .. }) => {
                    s.stack.receive(
                        s.now,
                        NetEvent::Stream(
                            ProtId::FD_SOCK2,
                            StreamEvent::Failed { conn, refused: true },
                        ),
                    );
                }
                NetOp::Frame(f) => sent.extend(f.messages.into_iter().map(|m| m.wire)),
                NetOp::Run(_)
                | NetOp::Stream(..)
                | NetOp::Provider(..)
                | NetOp::RetainPeers(_)
                | NetOp::ClearBackoffs
                | NetOp::Discovery(_)
                | NetOp::Shutdown => {}
            }
        }
    }
}

#[test]
fn refusal_on_all_ports_causes_suspicion() {
    let mut s = member(&[1, 2, 3]);
    let mut ports = Vec::new();
    for _ in 0..4 {
        let Some(NetOp::Stream(_, StreamOp::Connect { conn, to })) = s.stack.poll_net() else {
            panic!("expected a connection attempt")
        };
        assert!(above(&s).is_empty());
        ports.push(to.port());
        s.stack.receive(
            s.now,
            NetEvent::Stream(ProtId::FD_SOCK2, StreamEvent::Failed { conn, refused: true }),
        );
    }
    assert_eq!(ports, [7102, 7103, 7104, 7105]);
    assert_eq!(above(&s), [id(2)]);
}

/// Returns whether `sent` has a SUSPECT message.
fn has_suspicion(sent: &[WireMessage]) -> bool {
    sent.iter().any(|m| {
        matches!(m.headers.get(ProtId::FD_SOCK2), Some(Header::FdSock2(h)) if h.kind == FdSock2Kind::Suspect)
    })
}

#[test]
fn port_that_refuses_for_a_live_member_is_reported_once() {
    let mut s = member(&[1, 2]);
    let mut suspicions = 0;
    for _ in 0..3_000 {
        if has_suspicion(&refuse_all(&mut s)) {
            suspicions += 1;
            s.event_down(Event::Failure(FailureEvent::Unsuspect([id(2)].into())));
        }
        s.run(ms(30));
    }
    assert_eq!(suspicions, 1);
}

#[test]
fn refusal_shortens_verification_only_after_a_connection() {
    for (was_connected, is_trusted) in [(false, true), (true, true), (true, false)] {
        let mut s = member(&[1, 2]);
        s.stack.inner.group.has_untrusted_sockets = !is_trusted;
        if was_connected {
            let closed = StreamEvent::Closed { conn: connect(&mut s, 2), graceful: false };
            s.stack.receive(s.now, NetEvent::Stream(ProtId::FD_SOCK2, closed));
        }
        refuse_all(&mut s);
        s.event_down(Event::Failure(FailureEvent::Verify([id(2)].into())));
        refuse_all(&mut s);
        let seen = s.above.lock().expect("lock is not poisoned");
        let is_refusal = |e: &Event| matches!(e, Event::Failure(FailureEvent::AllPortsRefused(_)));
        assert_eq!(seen.iter().any(|(_, e)| is_refusal(e)), was_connected && is_trusted);
    }
}

#[test]
fn false_suspicions_back_off() {
    let mut s = member(&[1, 2]);
    let mut suspicions = Vec::new();
    for wait in [0, 500, 1_000, 900] {
        s.run(ms(wait));
        let closed = StreamEvent::Closed { conn: connect(&mut s, 2), graceful: false };
        s.stack.receive(s.now, NetEvent::Stream(ProtId::FD_SOCK2, closed));
        let suspected = has_suspicion(&refuse_all(&mut s));
        suspicions.push(suspected);
        if suspected {
            s.event_down(Event::Failure(FailureEvent::Unsuspect([id(2)].into())));
        }
    }
    assert_eq!(suspicions, [true, false, true, false]);
}

#[test]
fn cleared_member_is_announced_and_watched_again() {
    let mut s = member(&[1, 2, 3]);
    refuse_all(&mut s);
    s.event_down(Event::Failure(FailureEvent::Unsuspect([id(2)].into())));
    let mut unsuspected = false;
    let mut dialled = false;
    while let Some(op) = s.stack.poll_net() {
        match op {
            NetOp::Frame(f) => {
                unsuspected |= f.messages.iter().any(|m| {
                    matches!(m.headers.get(ProtId::FD_SOCK2),
                        Some(Header::FdSock2(h)) if h.kind == FdSock2Kind::Unsuspect)
                });
            }
            NetOp::Stream(_, StreamOp::Connect { to, .. }) => dialled |= to.port() == 7102,
            NetOp::Run(_)
            | NetOp::Stream(..)
            | NetOp::Provider(..)
            | NetOp::RetainPeers(_)
            | NetOp::ClearBackoffs
            | NetOp::Discovery(_)
            | NetOp::Shutdown => {}
        }
    }
    assert!(unsuspected && dialled);
}

#[test]
fn unknown_address_is_requested_without_suspicion() {
    let mut s = TestStack::new(1, alone());
    s.install(view(1, &[1, 2]));
    s.run(ms(2_600));
    assert!(above(&s).is_empty());
    let asked = |s: &TestStack| {
        let seen = s.below.lock().expect("lock is not poisoned");
        seen.iter()
            .filter(|(_, e)| matches!(e, Event::Discovery(DiscoveryEvent::FindMembers { .. })))
            .count()
    };
    assert_eq!(asked(&s), 6);
    let physical = Some(([127, 0, 0, 1], 7002).into());
    s.stack.inject_change(crate::GroupChange::Learn { member: id(2), name: None, physical });
    s.run(ms(500));
    assert!(matches!(s.stack.poll_net(), Some(NetOp::Stream(_, StreamOp::Connect { .. }))));
}

#[test]
fn suspicions_involving_self_or_non_members_are_ignored() {
    let mut s = member(&[1, 2, 3]);
    s.arrive(2, suspect(FdSock2Kind::Suspect, &[1, 77]));
    s.arrive(9, suspect(FdSock2Kind::Suspect, &[3]));
    assert!(above(&s).is_empty());
    assert_eq!(s.stack.dropped(DropReason::NotAMember), 1);
}

#[test]
fn only_prospective_coordinator_passes_suspicion_up() {
    let mut s = member(&[2, 1, 3]);
    s.arrive(3, suspect(FdSock2Kind::Suspect, &[3]));
    assert!(above(&s).is_empty());
    s.arrive(3, suspect(FdSock2Kind::Suspect, &[2]));
    assert_eq!(BTreeSet::from_iter(above(&s)), [id(2), id(3)].into());
}

#[test]
fn new_coordinator_passes_known_suspicion_up() {
    let mut s = member(&[2, 1, 3, 4]);
    connect(&mut s, 3);
    s.arrive(3, suspect(FdSock2Kind::Suspect, &[4]));
    assert!(above(&s).is_empty());
    s.install(view(2, &[1, 3, 4]));
    assert_eq!(above(&s), [id(4)]);
}

#[test]
fn suspicion_persists_after_its_reporter_leaves() {
    let mut s = member(&[4, 1, 2, 3]);
    connect(&mut s, 2);
    s.arrive(2, suspect(FdSock2Kind::Suspect, &[3]));
    assert!(s.sent().is_empty());
    s.install(view(2, &[4, 1, 3]));
    let expected = suspect(FdSock2Kind::Suspect, &[3]);
    for _ in 0..2 {
        assert!(s.sent().iter().any(|m| m.headers == expected.headers));
        s.run(ms(5_000));
    }
}

/// Member 4 reports to 1 that the coordinator, 2, is dead. Member 3 should take over and exclude 2,
/// but is dead too. No member notices that, because 3 was watched only by 2, so 1 must probe 3
/// itself when the report is repeated.
#[test]
fn repeated_suspicion_probes_acting_coordinator() {
    let mut s = member(&[2, 3, 1, 4]);
    connect(&mut s, 4);
    s.arrive(4, suspect(FdSock2Kind::Suspect, &[2]));
    assert!(s.stack.poll_net().is_none(), "3 has time to act");
    s.arrive(4, suspect(FdSock2Kind::Suspect, &[2]));
    let announced = refuse_all(&mut s);
    let expected = suspect(FdSock2Kind::Suspect, &[3]);
    assert!(announced.len() == 1 && announced[0].headers == expected.headers, "{announced:?}");
    assert_eq!(above(&s), [id(2), id(3)]);
    let mut connected = 0;
    s.stack.inspect(&mut |_, name, value| connected += u64::from(name == "connected") * value);
    assert_eq!(connected, 1, "4 is still watched");
}

#[test]
fn live_inactive_coordinator_is_not_suspected() {
    let mut s = member(&[2, 3, 1, 4]);
    connect(&mut s, 4);
    for _ in 0..3 {
        s.arrive(4, suspect(FdSock2Kind::Suspect, &[2]));
    }
    let conn = connect(&mut s, 3);
    assert!(
        matches!(s.stack.poll_net(), Some(NetOp::Stream(_, StreamOp::Close { conn: c })) if c == conn)
    );
    assert!(above(&s).is_empty() && s.stack.poll_net().is_none());
}

#[test]
fn exclusion_is_announced_but_not_passed_up() {
    let mut s = member(&[1, 2, 3]);
    s.sent();
    s.event_down(Event::Membership(MembershipEvent::Exclude([id(3)].into())));
    let headers: Vec<_> =
        s.sent().iter().filter_map(|m| m.headers.get(ProtId::FD_SOCK2).cloned()).collect();
    let expected = suspect(FdSock2Kind::Suspect, &[3]);
    assert_eq!(headers.first(), expected.headers.get(ProtId::FD_SOCK2));
    assert!(above(&s).is_empty(), "verification is left to the coordinator");
}

#[test]
fn suspicions_of_departed_members_are_dropped() {
    let mut s = member(&[2, 1, 3]);
    s.arrive(3, suspect(FdSock2Kind::Suspect, &[2]));
    s.install(view(2, &[1, 3]));
    s.install(view(3, &[2, 1, 3]));
    let group: &Group = s.stack.group();
    assert!(group.is_member(id(2)));
    let Some(list) = s.ask(|reply| Query::Suspects(reply)) else { panic!("expected a reply") };
    assert!(list.is_empty());
}

#[test]
fn member_behind_a_proxy_lists_itself_in_its_response() {
    let mut s = TestStack::new(1, alone());
    for expected in [Vec::new(), [Address::from(id(1))].into()] {
        let header = FdSock2Header {
            kind: FdSock2Kind::Connect,
            members: Vec::new(),
            cluster: None,
            server: None,
        };
        let frame = FdSock2Frame { src: Some(id(2).into()), header }.to_bytes();
        for event in [StreamEvent::Frame { peer: monitor(2), frame }, StreamEvent::Proxied] {
            s.stack.receive(s.now, NetEvent::Stream(ProtId::FD_SOCK2, event));
        }
        let Some(NetOp::Stream(_, StreamOp::Reply { frame, .. })) = next_stream_op(&mut s) else {
            panic!("expected a response")
        };
        assert_eq!(decode_frame(frame).unwrap().1.members, expected);
    }
}
