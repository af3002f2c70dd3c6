//! Tests of discovery in isolation.

mod vectors;

use super::*;
use crate::testing::test_stack::{TestStack, exchange, id, view};
use crate::wire::{Body, Flags, IpAddress};
use crate::{DiscoveryEvent, MembershipEvent, wire};
use alloc::boxed::Box;
use alloc::string::{String, ToString};

fn ping() -> Discovery {
    Discovery::new(PingConfig::default())
}

fn tcpping(config: TcpPingConfig) -> Discovery {
    Discovery::new(config)
}

fn member(me: u64, d: Discovery) -> TestStack {
    TestStack::new(me, [Box::new(d) as Box<dyn Protocol>].into())
}

/// Returns the physical address of member `m`.
fn at(m: u64) -> SocketAddr {
    ([127, 0, 0, 1], 7000 + m as u16).into()
}

fn hosts(ports: &[u16]) -> Vec<SocketAddr> {
    ports.iter().map(|p| ([127, 0, 0, 1], *p).into()).collect()
}

/// Returns the description that member `m` gives of itself.
fn data(m: u64, server: bool, coordinator: bool) -> PingData {
    PingData {
        sender: Some(id(m).into()),
        server,
        coordinator,
        name: Some(std::format!("M{m}")),
        physical: Some(at(m).into()),
        wanted: None,
    }
}

fn message(prot: wire::ProtId, header: PingHeader, list: &[PingData]) -> wire::Message {
    let mut bytes = Vec::new();
    PingData::encode_list(list, &mut bytes);
    wire::Message { body: Body::bytes(bytes), ..wire::Message::default() }
        .with_flags(Flags::OOB | Flags::DONT_BUNDLE)
        .with_header(prot, Header::Ping(header))
}

fn response(of: PingData) -> wire::Message {
    let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
    wire::Message { dest: Some(id(1).into()), ..message(wire::ProtId::PING, header, &[of]) }
}

fn request(of: PingData, initial: bool) -> wire::Message {
    let cluster = Some("test".to_string());
    let header = PingHeader { kind: PingKind::Request, cluster, initial };
    message(wire::ProtId::PING, header, &[of])
}

fn join(s: &mut TestStack) {
    s.event_down(Event::Discovery(DiscoveryEvent::FindMembers {
        purpose: Purpose::Join,
        wanted: None,
    }));
}

/// Returns the reports that reached the layers above, oldest first.
fn found(s: &TestStack) -> Vec<(Purpose, Vec<Uuid>)> {
    let events = s.above.lock().unwrap();
    let reports = events.iter().filter_map(|(_, e)| match e {
        Event::Discovery(DiscoveryEvent::Found { purpose, members }) => {
            Some((*purpose, members.iter().map(|f| f.member).collect()))
        }
        _ => None,
    });
    reports.collect()
}

/// Returns the header, descriptions and destination of each discovery message that was sent.
fn sent(s: &mut TestStack) -> Vec<(PingHeader, Vec<PingData>, Option<Address>)> {
    let parts = s.sent().into_iter().filter_map(|m| {
        let (_, header) = m.headers.iter().next()?;
        let Header::Ping(h) = header.clone() else { return None };
        Some((h, messages::payload(&m.clone().into()).unwrap(), m.dest))
    });
    parts.collect()
}

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

#[test]
fn joiner_request_describes_it_as_client() {
    let mut s = member(1, ping());
    join(&mut s);
    let m = s.sent().remove(0);
    assert_eq!((m.dest.clone(), m.flags), (None, Flags::OOB | Flags::DONT_BUNDLE));
    let Some(Header::Ping(h)) = m.headers.get(wire::ProtId::PING) else { panic!("{m:?}") };
    let cluster = Some("test".to_string());
    assert_eq!(*h, PingHeader { kind: PingKind::Request, cluster, initial: true });
    assert_eq!(messages::payload(&m.into()).unwrap(), [data(1, false, false)]);
}

#[test]
fn search_without_responses_reports_empty_once() {
    let mut s = member(1, ping());
    join(&mut s);
    s.run(ms(999));
    assert_eq!(found(&s), []);
    s.run(ms(5_000));
    assert_eq!(found(&s), [(Purpose::Join, [].into())]);
}

#[test]
fn discovery_request_is_repeated_until_timeout() {
    let mut s = member(1, ping());
    join(&mut s);
    assert_eq!(sent(&mut s).len(), 1);
    s.run(ms(124));
    assert_eq!(sent(&mut s).len(), 0);
    s.run(ms(875));
    assert_eq!(sent(&mut s).len(), 7);
    s.run(ms(5_000));
    assert_eq!(sent(&mut s).len(), 0);
}

#[test]
fn discovery_request_is_not_repeated_after_response() {
    let mut s = member(1, ping());
    join(&mut s);
    s.arrive(2, response(data(2, true, false)));
    let _ = s.sent();
    s.run(ms(2_000));
    assert_eq!(sent(&mut s).len(), 0);
    assert_eq!(found(&s), [(Purpose::Join, [id(2)].into())]);
}

#[test]
fn only_the_prospective_founder_repeats_its_request_after_a_response() {
    let repetitions = |other_joiner| {
        let mut s = member(2, ping());
        join(&mut s);
        let dest = Some(id(2).into());
        s.arrive(
            other_joiner,
            wire::Message { dest, ..response(data(other_joiner, false, false)) },
        );
        let _ = s.sent();
        s.run(ms(2_000));
        sent(&mut s).len()
    };
    assert_eq!(repetitions(3), 7, "a lower joiner or a group may have missed the request");
    assert_eq!(repetitions(1), 0);
}

#[test]
fn coordinator_response_ends_search() {
    let mut s = member(1, ping());
    join(&mut s);
    s.arrive(3, response(data(3, true, false)));
    assert_eq!(found(&s), []);
    s.arrive(2, response(data(2, true, true)));
    assert_eq!(found(&s), [(Purpose::Join, [id(2), id(3)].into())]);
    s.run(ms(5_000));
    assert_eq!(found(&s).len(), 1);
}

#[test]
fn other_joiners_are_found_by_their_requests() {
    let mut s = member(1, ping());
    join(&mut s);
    s.arrive(2, request(data(2, false, false), true));
    s.run(ms(1_000));
    assert_eq!(found(&s), [(Purpose::Join, [id(2)].into())]);
}

/// Returns the number of messages that member 1, a joiner, sent to member 2.
fn responses(s: &mut TestStack) -> usize {
    sent(s).iter().filter(|(_, _, dest)| *dest == Some(id(2).into())).count()
}

#[test]
fn joiner_responds_to_joiner_after_delay() {
    let mut s = member(1, ping());
    join(&mut s);
    s.arrive(2, request(data(2, false, false), true));
    s.run(ms(49));
    assert_eq!(responses(&mut s), 0);
    s.run(ms(1));
    assert_eq!(responses(&mut s), 1);
    s.run(ms(500));
    assert_eq!(responses(&mut s), 0, "once");
}

#[test]
fn joiner_stays_silent_once_coordinator_is_found() {
    let mut s = member(1, ping());
    join(&mut s);
    s.arrive(2, request(data(2, false, false), true));
    s.arrive(3, response(data(3, true, true)));
    s.arrive(2, request(data(2, false, false), true));
    s.run(ms(500));
    assert_eq!(responses(&mut s), 0, "the coordinator responds");
    join(&mut s);
    s.arrive(2, request(data(2, false, false), true));
    s.run(ms(100));
    assert_eq!(responses(&mut s), 1, "a new search forgets the previous coordinator");
}

#[test]
fn tcpping_joiner_responds_immediately() {
    let config = TcpPingConfig {
        initial_hosts: hosts(&[7001, 7002]).into_iter().map(Into::into).collect(),
        ..TcpPingConfig::default()
    };
    let mut s = member(1, tcpping(config));
    join(&mut s);
    let _ = s.sent();
    let header =
        PingHeader { kind: PingKind::Request, cluster: Some("test".into()), initial: true };
    s.arrive(2, message(wire::ProtId::TCPPING, header, &[data(2, false, false)]));
    assert_eq!(responses(&mut s), 1);
}

#[test]
fn address_request_does_not_count_as_joiner() {
    let mut s = member(1, ping());
    join(&mut s);
    s.arrive(2, request(data(2, false, false), false));
    s.run(ms(1_000));
    assert_eq!(found(&s), [(Purpose::Join, [].into())]);
}

#[test]
fn non_join_responses_are_reported_immediately() {
    let mut s = member(1, ping());
    s.event_down(Event::Discovery(DiscoveryEvent::FindMembers {
        purpose: Purpose::Merge,
        wanted: None,
    }));
    assert!(!sent(&mut s)[0].0.initial);
    s.arrive(2, response(data(2, true, true)));
    s.arrive(3, response(data(3, true, false)));
    let each = [(Purpose::Merge, [id(2)].into()), (Purpose::Merge, [id(3)].into())];
    assert_eq!(found(&s), each);
}

#[test]
fn responses_state_role_in_installed_view() {
    let mut s = member(1, ping());
    let ask = |s: &mut TestStack| {
        s.arrive(5, request(data(5, false, false), true));
        let (h, list, dest) = sent(s).remove(0);
        assert_eq!((h.kind, dest), (PingKind::Response, Some(id(5).into())));
        (list[0].server, list[0].coordinator)
    };
    assert_eq!(ask(&mut s), (false, false));
    s.install(view(1, &[1, 2]));
    assert_eq!(ask(&mut s), (false, false));
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    assert_eq!(ask(&mut s), (true, true));
    s.install(view(2, &[2, 1]));
    assert_eq!(ask(&mut s), (true, false));
}

#[test]
fn a_leaving_member_ignores_discovery() {
    let mut s = member(1, ping());
    s.event_down(Event::Membership(MembershipEvent::Disconnect));
    s.arrive(5, request(data(5, false, false), true));
    assert_eq!(sent(&mut s).len(), 0);
    assert_eq!(s.stack.group().addresses.physical(id(5)), None);
    assert_eq!(s.stack.dropped(DropReason::NotConnected), 1);
}

#[test]
fn targeted_discovery_gets_response_only_from_target() {
    let mut s = member(1, ping());
    let mut ask = |wanted: u64| {
        let wanted = Some([Address::from(id(wanted))].into());
        s.arrive(5, request(PingData { wanted, ..data(5, false, false) }, false));
        sent(&mut s).len()
    };
    assert_eq!((ask(9), ask(1)), (0, 1));
}

#[test]
fn max_rank_to_reply_limits_responses_to_joiners() {
    let config = PingConfig { max_rank_to_reply: 1, ..PingConfig::default() };
    let mut s = member(1, Discovery::new(config));
    s.install(view(1, &[2, 1]));
    let _ = s.sent();
    s.arrive(5, request(data(5, false, false), true));
    assert_eq!(sent(&mut s).len(), 0);
    s.arrive(5, request(data(5, false, false), false));
    assert_eq!(sent(&mut s).len(), 1);
}

#[test]
fn return_entire_cache_lists_known_members() {
    let config = PingConfig { return_entire_cache: true, ..PingConfig::default() };
    let mut s = member(1, Discovery::new(config));
    s.arrive(2, response(data(2, true, false)));
    s.arrive(3, response(data(3, true, false)));
    s.install(view(1, &[1, 2]));
    s.arrive(5, request(data(5, false, false), true));
    let (_, list, _) = sent(&mut s).remove(0);
    let named: Vec<_> = list.iter().filter_map(|d| d.sender.as_ref()?.uuid()).collect();
    assert_eq!(named, [id(1), id(2)]);
}

#[test]
fn learned_address_is_stored_and_reported() {
    let mut s = member(1, ping());
    s.arrive(2, response(data(2, true, false)));
    let book = &s.stack.group().addresses;
    assert_eq!(book.physical(id(2)), Some(at(2)));
    assert_eq!(book.name(id(2)).map(|n| String::from(&**n)), Some("M2".into()));
    let is_learned = |(dir, e): &(Dir, Event)| {
        *dir == Dir::Down
            && matches!(e, Event::Discovery(DiscoveryEvent::AddressLearned(m)) if *m == id(2))
    };
    assert!(s.below.lock().unwrap().iter().any(is_learned));
}

#[test]
fn request_of_other_cluster_is_ignored() {
    let mut s = member(1, ping());
    let header =
        PingHeader { kind: PingKind::Request, cluster: Some("other".into()), initial: true };
    s.arrive(2, message(wire::ProtId::PING, header, &[data(2, true, true)]));
    assert_eq!(s.stack.group().addresses.physical(id(2)), None);
    assert_eq!(sent(&mut s).len(), 0);
    assert_eq!(s.stack.dropped(DropReason::WrongCluster), 1);
}

#[test]
fn malformed_responses_are_counted() {
    let mut s = member(1, ping());
    let mut m = response(data(2, true, true));
    m.body = Body::bytes(&b"\x7f\xff\xff\xff"[..]);
    s.arrive(2, m);
    let without_uuid =
        PingData { sender: Some(Address::Ip(IpAddress::from(at(2)))), ..data(2, true, true) };
    s.arrive(2, response(without_uuid));
    assert_eq!(s.stack.dropped(DropReason::Malformed), 2);
}

#[test]
fn unknown_addresses_share_one_request() {
    let mut s = member(1, ping());
    s.event_up(Event::Discovery(DiscoveryEvent::AddressNeeded(id(7))));
    s.event_up(Event::Discovery(DiscoveryEvent::AddressNeeded(id(8))));
    s.run(ms(0));
    let requests = sent(&mut s);
    assert_eq!(requests.len(), 1);
    let (h, list, dest) = &requests[0];
    assert_eq!((h.kind, h.initial, dest), (PingKind::Request, false, &None));
    assert_eq!(list[0].wanted, Some([id(7).into(), id(8).into()].into()));
    s.event_up(Event::Discovery(DiscoveryEvent::AddressNeeded(id(7))));
    s.run(ms(1_999));
    assert_eq!(sent(&mut s).len(), 0);
}

#[test]
fn zero_member_limit_does_not_spin_timer() {
    let config = PingConfig { max_members_in_discovery_request: 0, ..PingConfig::default() };
    let mut s = member(1, Discovery::new(config));
    s.event_up(Event::Discovery(DiscoveryEvent::AddressNeeded(id(7))));
    for _ in 0..3 {
        s.stack.advance(s.now, false);
    }
    assert!(s.stack.poll_deadline().is_none_or(|at| at > s.now));
}

#[test]
fn oversized_member_list_is_malformed() {
    let mut s = member(1, ping());
    let many = |n| alloc::vec![data(2, true, false); n];
    let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
    s.arrive(2, message(wire::ProtId::PING, header.clone(), &many(PingData::MAX_LISTED)));
    assert_eq!(s.stack.dropped(DropReason::Malformed), 0);
    s.arrive(2, message(wire::ProtId::PING, header, &many(PingData::MAX_LISTED + 1)));
    assert_eq!(s.stack.dropped(DropReason::Malformed), 1);
}

#[test]
fn unknown_view_members_are_looked_up_immediately() {
    let mut s = member(1, ping());
    s.arrive(2, response(data(2, true, true)));
    s.install(view(1, &[2, 1, 3]));
    s.run(ms(0));
    assert_eq!(sent(&mut s)[0].1[0].wanted, Some([id(3).into()].into()));
}

#[test]
fn tcpping_probes_port_range_except_own_port() {
    let config = TcpPingConfig {
        initial_hosts: hosts(&[7000]).into_iter().map(Into::into).collect(),
        ..TcpPingConfig::default()
    };
    let mut s = member(1, tcpping(config));
    join(&mut s);
    let asked: Vec<_> = sent(&mut s).into_iter().map(|(_, _, dest)| dest).collect();
    let expected: Vec<_> = hosts(&[7000, 7002]).into_iter().map(|a| Some(a.into())).collect();
    assert_eq!(asked, expected);
}

#[test]
fn rounds_sample_all_seeds_and_no_learned_address() {
    let ports: Vec<u16> = (8000..8040).collect();
    let mut s = tcp_joiner(&ports);
    let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
    s.arrive(2, message(wire::ProtId::TCPPING, header, &[data(2, true, true)]));
    let _ = s.sent();
    let mut asked = Vec::new();
    for _ in 0..3 {
        s.event_down(DiscoveryEvent::FindMembers { purpose: Purpose::Merge, wanted: None }.into());
        let round = s.sent();
        assert_eq!(round.len(), seeds::SAMPLE_SIZE);
        asked.extend(round.iter().filter_map(|m| m.dest.as_ref()?.socket_addr()));
    }
    asked.sort();
    asked.dedup();
    assert_eq!(asked, hosts(&ports));
}

#[test]
fn tcpping_coordinator_disseminates_addresses() {
    let mut s = member(1, tcpping(TcpPingConfig::default()));
    for m in [2, 3] {
        let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
        s.arrive(m, message(wire::ProtId::TCPPING, header, &[data(m, false, false)]));
    }
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    s.install(view(1, &[1, 2]));
    let _ = s.sent();
    s.install(view(2, &[1, 2, 3]));
    let updates = sent(&mut s);
    let about = |to: u64| -> Vec<PingData> {
        let mine = updates.iter().filter(|(_, _, dest)| *dest == Some(id(to).into()));
        mine.flat_map(|(_, list, _)| list.clone()).collect()
    };
    assert_eq!(about(2), [data(3, true, false)]);
    assert_eq!(about(3), [data(1, true, true), data(2, true, false)]);
}

#[test]
fn any_tcpping_member_responds_for_other_members() {
    let mut s = member(1, tcpping(TcpPingConfig::default()));
    let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
    s.arrive(2, message(wire::ProtId::TCPPING, header, &[data(2, false, false)]));
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    s.install(view(1, &[3, 1, 2]));
    let _ = s.sent();
    let cluster = Some("test".to_string());
    let header = PingHeader { kind: PingKind::Request, cluster, initial: false };
    let wanted = Some([Address::from(id(2))].into());
    let of = PingData { wanted, ..data(5, false, false) };
    s.arrive(5, message(wire::ProtId::TCPPING, header, &[of]));
    assert_eq!(sent(&mut s)[0].1, [data(2, true, false)]);
}

#[test]
fn tcpping_non_coordinator_does_not_disseminate() {
    let mut s = member(1, tcpping(TcpPingConfig::default()));
    s.install(view(1, &[2, 1]));
    s.install(view(2, &[2, 1, 3]));
    assert!(sent(&mut s).iter().all(|(h, _, _)| h.kind == PingKind::Request));
}

#[test]
fn two_joiners_find_each_other() {
    let mut both = [member(1, ping()), member(2, ping())];
    both.iter_mut().for_each(join);
    exchange(&mut both, |_, _, _| false);
    for s in &mut both {
        s.run(ms(1_000));
    }
    assert_eq!(found(&both[0]), [(Purpose::Join, [id(2)].into())]);
    assert_eq!(found(&both[1]), [(Purpose::Join, [id(1)].into())]);
}

#[test]
fn discovery_survives_lost_first_request() {
    let mut both = [member(1, ping()), member(2, ping())];
    both[0].install(view(1, &[1]));
    both[0].event_down(Event::Membership(MembershipEvent::BecomeServer));
    join(&mut both[1]);
    exchange(&mut both, |from, _, _| from == id(2));
    both[1].run(ms(500));
    exchange(&mut both, |_, _, _| false);
    assert_eq!(found(&both[1]), [(Purpose::Join, [id(1)].into())]);
}

fn tcp_joiner(ports: &[u16]) -> TestStack {
    let config = TcpPingConfig {
        initial_hosts: hosts(ports).into_iter().map(Into::into).collect(),
        port_range: 0,
        ..TcpPingConfig::default()
    };
    let mut s = member(1, tcpping(config));
    join(&mut s);
    s
}

fn refuse_at(s: &mut TestStack, ports: &[u16]) {
    for at in hosts(ports) {
        s.event_up(Event::Discovery(DiscoveryEvent::ConnectionRefused(Some(at))));
    }
}

#[test]
fn discovery_ends_when_all_addresses_refuse_connections() {
    let mut s = tcp_joiner(&[7002, 7003]);
    refuse_at(&mut s, &[7002]);
    s.run(ms(10));
    assert_eq!(found(&s), []);
    refuse_at(&mut s, &[7003]);
    assert_eq!(found(&s), [(Purpose::Join, [].into())]);
    s.run(ms(5_000));
    assert_eq!(found(&s).len(), 1, "reported once");
}

#[test]
fn search_waits_for_silent_address() {
    let mut s = tcp_joiner(&[7002, 7003]);
    refuse_at(&mut s, &[7003, 7003, 7099]);
    s.run(ms(1_999));
    assert_eq!(found(&s), []);
    s.run(ms(1));
    assert_eq!(found(&s).len(), 1);
}

#[test]
fn search_continues_if_another_joiner_was_found() {
    let mut s = tcp_joiner(&[7003]);
    let cluster = Some("test".to_string());
    let header = PingHeader { kind: PingKind::Request, cluster, initial: true };
    s.arrive(2, message(wire::ProtId::TCPPING, header, &[data(2, false, false)]));
    refuse_at(&mut s, &[7003]);
    assert_eq!(found(&s), []);
}

#[test]
fn search_without_hosts_ends_immediately() {
    let mut s = tcp_joiner(&[]);
    s.run(ms(1));
    assert_eq!(found(&s), [(Purpose::Join, [].into())]);
}

#[test]
fn first_member_on_hub_does_not_wait() {
    let mut s = member(1, Discovery::new(LocalPingConfig::default()));
    join(&mut s);
    s.event_up(Event::Discovery(DiscoveryEvent::ConnectionRefused(None)));
    assert_eq!(found(&s), [(Purpose::Join, [].into())]);
}

#[test]
fn untrusted_request_cannot_change_a_known_address() {
    let mut s = member(1, Discovery::new(MpingConfig::default()));
    s.stack.inner.group.has_untrusted_sockets = true;
    for claimed in [at(2), at(9)] {
        let cluster = Some(s.stack.group().cluster_name.clone());
        let header = PingHeader { kind: PingKind::Request, cluster, initial: true };
        let physical = Some(IpAddress::from(claimed));
        let mut request =
            message(wire::ProtId::MPING, header, &[PingData { physical, ..data(2, false, false) }]);
        request.src = Some(id(2).into());
        s.stack.receive(s.now, NetEvent::Discovery(request));
        assert_eq!(s.stack.group().addresses.physical(id(2)), Some(at(2)));
    }
}

#[test]
fn only_authenticated_requests_are_joiners() {
    for (has_untrusted_sockets, joiners) in [(false, &[id(2)][..]), (true, &[])] {
        let mut s = member(3, Discovery::new(MpingConfig::default()));
        s.stack.inner.group.has_untrusted_sockets = has_untrusted_sockets;
        join(&mut s);
        let cluster = Some(s.stack.group().cluster_name.clone());
        let header = PingHeader { kind: PingKind::Request, cluster, initial: true };
        let mut request = message(wire::ProtId::MPING, header, &[data(2, false, false)]);
        request.src = Some(id(2).into());
        s.stack.receive(s.now, NetEvent::Discovery(request));
        s.run(MpingConfig::default().join_wait + ms(1));
        assert_eq!(found(&s), [(Purpose::Join, joiners.to_vec())]);
    }
}

#[test]
fn mping_joiner_asks_a_coordinator_that_misses_its_multicast() {
    let mut s = member(1, Discovery::new(MpingConfig::default()));
    join(&mut s);
    let header = PingHeader { kind: PingKind::Response, cluster: None, initial: false };
    let with_hint = [data(3, true, false), data(2, true, false)];
    s.arrive(3, message(wire::ProtId::MPING, header, &with_hint));
    assert_eq!(sent(&mut s), [], "the coordinator's own response may be on its way");
    s.run(MpingConfig::default().join_wait / 8 + ms(1));
    let recipients: Vec<_> = sent(&mut s).into_iter().map(|(.., to)| to).collect();
    assert_eq!(recipients, [Some(id(2).into())]);
}
