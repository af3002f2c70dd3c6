//! The encoding of the observer's messages, and what observers leave behind at a member.

use super::messages::{Request, Response};
use super::responder::MAX_REQUESTS;
use crate::protocols::discovery::{Discovery, TcpPingConfig};
use crate::testing::test_stack::{TestStack, id, view};
use crate::types::capabilities;
use crate::wire::header::{Header, PingHeader, PingKind};
use crate::wire::{self, Body, PingData, ProtId};
use crate::{Batch, Cx, DiscoveryEvent, Duration, MembershipEvent, Protocol};
use crate::{Purpose, Spec, Uuid};
use alloc::boxed::Box;
use alloc::vec::Vec;

const OBSERVER_ADDRESS: ([u8; 4], u16) = ([192, 0, 2, 9], 40_000);

#[test]
fn requests_round_trip() {
    let leader = Request::Leader { round: 5, election: "db".into() };
    for request in [Request::View, leader, Request::Report { round: 5 }] {
        assert_eq!(Request::read(&request.to(id(1))), Some(request));
    }
}

#[test]
fn responses_round_trip() {
    for response in [
        Response::View((*view(3, &[1, 2])).clone()),
        Response::Leader { round: 5, leader: None },
        Response::Leader { round: 5, leader: Some((Uuid::new(1, 2), 7)) },
        Response::Report { round: 5, report: alloc::vec![0; super::MAX_REPORT].into() },
    ] {
        assert_eq!(Response::read(&response.to(id(1))), Some(response));
    }
}

#[test]
fn oversized_report_is_rejected() {
    let report = alloc::vec![0; super::MAX_REPORT + 1].into();
    assert_eq!(Response::read(&Response::Report { round: 5, report }.to(id(1))), None);
}

/// A layer that makes the test stack's messages from member 9 come from an observer.
#[derive(Debug)]
struct AsObserver;

impl Protocol for AsObserver {
    fn spec(&self) -> Spec {
        let interests = crate::Interests { up: crate::Traffic::Both, ..Default::default() };
        Spec { interests, ..Spec::new("AS_OBSERVER") }
    }

    fn up(&mut self, batch: &mut Batch, _cx: &mut Cx<'_>) {
        batch.src = capabilities::observer(9);
    }
}

fn tcp_member() -> TestStack {
    let discovery = Discovery::new(TcpPingConfig::default());
    let mut member = TestStack::new(1, alloc::vec![Box::new(AsObserver), Box::new(discovery)]);
    member.install(view(1, &[1]));
    member.event_down(MembershipEvent::BecomeServer.into());
    member
}

#[test]
fn responses_are_rate_limited() {
    let mut member = tcp_member();
    for _ in 0..2 {
        let requests = (0..2 * MAX_REQUESTS).map(|_| Request::View.to(id(1)).wire);
        member.arrive_all(9, requests);
        assert_eq!(member.sent().len(), MAX_REQUESTS as usize);
        member.run(Duration::from_secs(1));
    }
}

#[test]
fn observers_do_not_become_discovery_candidates() {
    let mut member = tcp_member();
    let data = PingData {
        sender: Some(capabilities::observer(9).into()),
        server: false,
        coordinator: false,
        name: None,
        physical: Some(core::net::SocketAddr::from(OBSERVER_ADDRESS).into()),
        wanted: None,
    };
    let mut bytes = Vec::new();
    PingData::encode_list(&[data], &mut bytes);
    let cluster = alloc::string::String::from_utf8(member.stack.group().cluster.to_vec()).ok();
    let header = Header::Ping(PingHeader { kind: PingKind::Request, cluster, initial: false });
    let request = wire::Message { body: Body::bytes(bytes), ..wire::Message::default() };
    member.arrive(9, request.with_header(ProtId::TCPPING, header));
    assert_eq!(member.sent().len(), 1, "the member responds");
    member.event_down(DiscoveryEvent::FindMembers { purpose: Purpose::Merge, wanted: None }.into());
    assert_eq!(member.sent(), []);
}
