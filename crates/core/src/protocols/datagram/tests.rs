use super::*;
use crate::plan::StackPlan;
use crate::stack::net::NetOp;
use crate::testing::test_stack::{TestStack, id};
use crate::types::capabilities;
use crate::{Command, GroupChange, View};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;

/// A top layer that routes operations, as the admission layer does.
#[derive(Debug)]
struct Router;

impl Protocol for Router {
    fn spec(&self) -> Spec {
        Spec::new("ROUTER")
    }

    fn on_command(&mut self, cmd: Command, cx: &mut Cx<'_>) {
        if let Command::Operation(operation) = cmd {
            cx.route(operation);
        }
    }
}

fn store_user(n: u64) -> Uuid {
    capabilities::tagged(n, n, capabilities::STORE)
}

/// Starts user 1 in a view with user 2 and the JGroups member 3.
fn member() -> TestStack {
    let local = store_user(1);
    let layers: Vec<Box<dyn Protocol>> = vec![Box::new(Datagram::default()), Box::new(Router)];
    let mut member = TestStack::without_top_probe(1, local, layers);
    member.install(Arc::new(View::new(1, local, vec![local, store_user(2), id(3)])));
    member
}

fn send(member: &mut TestStack, to: Uuid, priority: Priority) -> Vec<Message> {
    let datagram = OutgoingDatagram { to, payload: Bytes::from_static(b"x"), priority };
    member.stack.submit(member.now, SendDatagrams(vec![datagram]).detached());
    let mut sent = Vec::new();
    while let Some(NetOp::Frame(frame)) = member.stack.poll_net() {
        sent.extend(frame.messages);
    }
    sent
}

fn incoming(from: Uuid, payload: &'static [u8], extension: Extension) -> wire::Message {
    let message = wire::Message::unicast(store_user(1), Body::bytes(Bytes::from_static(payload)));
    wire::Message { src: Some(from.into()), flags: Flags::OOB, ..message }.with_extension(extension)
}

fn received(member: &mut TestStack) -> Vec<DatagramsReceived> {
    let notice = |event| match event {
        AppEvent::Notice(notice) => notice.body.take(),
        _ => None,
    };
    member.app_events().into_iter().filter_map(notice).collect()
}

#[test]
fn datagram_is_an_unreliable_unicast_with_the_requested_priority() {
    for priority in [Priority::Urgent, Priority::Interactive, Priority::Bulk] {
        let [sent] = &send(&mut member(), store_user(2), priority)[..] else {
            panic!("one message should be sent");
        };
        assert_eq!(sent.dest, Some(store_user(2).into()));
        assert_eq!(sent.flags, Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC);
        assert_eq!(sent.priority, priority);
        assert!(sent.headers.extensions().eq(&[Extension::Datagram]));
        assert_eq!(sent.body.as_bytes().unwrap(), &b"x"[..]);
    }
}

#[test]
fn nothing_is_sent_to_a_member_without_the_capability() {
    assert!(send(&mut member(), id(3), Priority::Urgent).is_empty());
}

#[test]
fn non_member_is_addressed_only_once_its_physical_address_is_known() {
    let (mut member, other) = (member(), store_user(9));
    assert!(send(&mut member, other, Priority::Urgent).is_empty());
    let physical = Some(([192, 0, 2, 9], 7800).into());
    member.stack.inject_change(GroupChange::Learn { member: other, name: None, physical });
    assert_eq!(send(&mut member, other, Priority::Urgent).len(), 1);
}

#[test]
fn batch_of_a_non_member_becomes_one_notice() {
    let (mut member, from) = (member(), store_user(9));
    member.arrive_all(9, [b"a", b"b"].map(|bytes| incoming(from, bytes, Extension::Datagram)));
    let payloads = vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")];
    assert_eq!(received(&mut member), [DatagramsReceived { from, payloads }]);
    assert_eq!(member.stack.dropped(DropReason::NotAMember), 0);
}

#[test]
fn sender_without_the_capability_is_rejected() {
    let mut member = member();
    member.arrive(3, incoming(id(3), b"a", Extension::Datagram));
    assert_eq!(received(&mut member), []);
    assert_eq!(member.stack.dropped(DropReason::BadSender), 1);
}

#[test]
fn multicast_datagram_is_rejected() {
    let mut member = member();
    let datagram = incoming(store_user(2), b"a", Extension::Datagram);
    member.arrive(2, wire::Message { dest: None, ..datagram });
    assert_eq!(received(&mut member), []);
    assert_eq!(member.stack.dropped(DropReason::Malformed), 1);
}

#[test]
fn extensions_of_reliable_unicast_are_passed_on() {
    let mut member = member();
    let probe = Extension::UnicastProbe { conn_id: 1, highest: 1 };
    member.arrive(2, incoming(store_user(2), b"", probe));
    // This stack has no reliable unicast, so the probe reaches the top.
    assert_eq!(member.delivered(), [(store_user(2), Bytes::new())]);
}

#[test]
fn layer_goes_below_reliable_unicast_and_leaves_the_signature_unchanged() {
    let bits = capabilities::STORE | capabilities::STORE_REPLICA;
    for (plain, unicast) in [(StackPlan::udp(), "UNICAST3"), (StackPlan::udp_new(), "UNICAST4")] {
        let client = plain.clone().with_datagrams(DatagramConfig::default());
        let replica = client.clone().with_datagrams(DatagramConfig { replica: true });
        assert_eq!(client.capabilities() & bits, capabilities::STORE);
        assert_eq!(replica.capabilities() & bits, bits);
        assert_eq!(replica.validate(), []);
        assert!(
            replica
                .protocols
                .windows(2)
                .any(|pair| { pair[0].name() == "DATAGRAM" && pair[1].name() == unicast })
        );
        assert_eq!(replica.signature_difference("A", ("B", &plain)), None);
    }
}

#[test]
fn tcp_without_fragmentation_causes_a_warning() {
    let plan = StackPlan::tcp([core::net::SocketAddr::from(([127, 0, 0, 1], 7800))]);
    let warns = |plan: StackPlan| {
        plan.validate().iter().any(|problem| alloc::format!("{problem}").contains("end leases"))
    };
    assert!(!warns(plan.clone().without("FRAG2")));
    let plan = plan.with_datagrams(DatagramConfig::default());
    assert!(!warns(plan.clone()));
    assert!(warns(plan.without("FRAG2")));
}
