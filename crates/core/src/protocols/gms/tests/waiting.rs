//! Tests of pending views. The tests signal the end of tail repair in place of reliable multicast.

use super::*;
use crate::protocols::gms::payload;
use crate::protocols::gms::payload::JoinResponse;
use crate::types::capabilities;
use crate::{Digest, FailureEvent, FlushEvent, Message, ViewId};

/// Returns the UUID of member `n`, with the capability flag for tail repair.
fn survivor(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, capabilities::TAIL_REPAIR)
}

fn view(n: u64, creator: u64, members: &[u64]) -> View {
    let members: Vec<Uuid> = members.iter().map(|m| survivor(*m)).collect();
    View::new(n, survivor(creator), members)
}

/// A member whose views wait for tail repair.
struct Harness {
    node: TestStack,
    /// The number of messages that every member has sent.
    sent: Arc<Mutex<i64>>,
}

impl Harness {
    /// Starts member `n`, which joins `coordinator` or forms its own group.
    fn new(n: u64, coordinator: Option<u64>) -> Self {
        let found = |c| Found { member: survivor(c), ..responder(c, true, true) };
        let discovery_results = Arc::new(Mutex::new(coordinator.map(found).into_iter().collect()));
        let below = StubLayer { discovery_results, ..StubLayer::default() };
        let sent = Arc::clone(&below.sent);
        let layers: [Box<dyn Protocol>; 2] =
            [Box::new(below), Box::new(Gms::new(GmsConfig::default()))];
        Harness { node: TestStack::without_top_probe(n, survivor(n), layers.into()), sent }
    }

    /// Returns member 1, the coordinator of {1, 2, 3, 4}.
    fn coordinator() -> Self {
        let mut w = Self::new(1, None);
        for n in [2, 3, 4] {
            w.joins(n);
            w.node.run(ms(100));
            for m in 2..=n {
                w.from(m, super::view_ack(survivor(1)));
            }
        }
        w.node.sent();
        w
    }

    /// Returns member 3 of {1, 2, 3, 4, 5}, in view 4.
    fn member() -> Self {
        let mut w = Self::new(3, Some(1));
        let joined = view(4, 1, &[1, 2, 3, 4, 5]);
        let digest: Digest = joined.members.iter().map(|m| (*m, SeqnoPair::default())).collect();
        let join_rsp = payload::join_response(survivor(3), &joined, &digest, wire::Flags::empty());
        w.from(1, join_rsp.expect("digest covers the view"));
        assert_eq!(w.installed(), joined.id);
        w
    }

    /// Delivers `m` as a message from member `n`.
    fn from(&mut self, n: u64, m: Message) {
        let mut m = m.wire;
        m.src = Some(survivor(n).into());
        self.node.arrive(n, m);
    }

    /// Delivers a join request from member `n`.
    fn joins(&mut self, n: u64) {
        self.from(n, payload::join_request(survivor(1), survivor(n)));
    }

    fn suspect(&mut self, n: u64) {
        let (member, by, why) = (survivor(n), survivor(1), Evidence::NotListening);
        self.node.event_up(Event::Failure(FailureEvent::Suspect(
            [Suspicion { member, by, why }].into(),
        )));
        self.node.run(ms(100));
    }

    /// Signals that tail repair has finished for view `number` of `creator`.
    fn repaired(&mut self, number: u64, creator: u64) {
        let view = ViewId { id: number, creator: survivor(creator) };
        self.node.event_up(Event::Flush(FlushEvent::Repaired { view, agreed: true }));
    }

    fn installed(&mut self) -> ViewId {
        self.node.stack.group().view.as_ref().map(|v| v.id).expect("member has a view")
    }

    /// Returns the join responses that were sent: the joiner, the view's members, and each member's
    /// starting seqno.
    fn join_responses(&mut self) -> Vec<(Uuid, Vec<Uuid>, Vec<i64>)> {
        let sent = self.node.sent().into_iter().map(Message::from);
        let responses = sent.filter(|m| kind(&m.wire) == Some(GmsKind::JoinRsp));
        let read = |m: Message| match payload::read_join_response(&m.body) {
            Some(JoinResponse::Accepted(v, d)) => {
                let to = m.dest.as_ref().and_then(wire::Address::uuid)?;
                Some((to, v.members.to_vec(), d.iter().map(|(_, p)| p.delivered).collect()))
            }
            _ => None,
        };
        responses.filter_map(read).collect()
    }
}

#[test]
fn join_response_waits_for_pending_view() {
    let mut w = Harness::coordinator();
    w.joins(5);
    w.suspect(4);
    assert_eq!(w.join_responses(), []);
    // Member 5 must also receive the messages sent from now on.
    *w.sent.lock().unwrap() = 7;
    w.repaired(4, 1);
    let members = [1, 2, 3, 5].map(survivor).to_vec();
    assert_eq!(w.join_responses(), [(survivor(5), members, [0, 0, 0, 0].to_vec())]);
}

#[test]
fn repeated_join_during_pending_view_gets_one_response() {
    let mut w = Harness::coordinator();
    w.joins(5);
    w.suspect(4);
    w.joins(5);
    assert_eq!(w.join_responses(), []);
    w.repaired(4, 1);
    assert_eq!(w.join_responses().len(), 1);
}

#[test]
fn join_response_carries_replacement_view() {
    let mut w = Harness::coordinator();
    w.joins(5);
    w.suspect(4);
    w.joins(6);
    // The pending view waits for a report from 3, which has crashed.
    w.suspect(3);
    *w.sent.lock().unwrap() = 7;
    assert_eq!(w.join_responses(), []);
    w.repaired(5, 1);
    let members = [1, 2, 5, 6].map(survivor).to_vec();
    let response = |n: u64| (survivor(n), members.clone(), [0, 0, 0, 0].to_vec());
    assert_eq!(w.join_responses(), [response(5), response(6)]);
}

#[test]
fn join_response_is_sent_once_no_repair_peer_remains() {
    let mut w = Harness::coordinator();
    w.joins(5);
    w.suspect(4);
    w.suspect(3);
    assert_eq!(w.join_responses(), []);
    // No member remains to agree with.
    w.suspect(2);
    let admitted: Vec<Vec<Uuid>> =
        w.join_responses().into_iter().map(|(_, members, _)| members).collect();
    assert_eq!(admitted, [[1, 5].map(survivor).to_vec()]);
}

#[test]
fn member_removed_by_pending_view_is_not_suspected() {
    let mut w = Harness::coordinator();
    w.from(4, payload::leave_request(survivor(1), survivor(4)));
    w.node.run(ms(100));
    w.suspect(4);
    w.suspect(3);
    let suspected = w.node.app_events().into_iter().filter_map(|e| match e {
        AppEvent::Suspected(s) => Some(s.member),
        _ => None,
    });
    assert_eq!(suspected.collect::<Vec<_>>(), [survivor(3)]);
}

#[test]
fn successor_view_replaces_pending_view_of_same_number() {
    let mut w = Harness::member();
    w.from(1, payload::view_multicast(&view(5, 1, &[1, 2, 3, 4]), None));
    // The coordinator has crashed, which this member does not know yet. Member 2 succeeds it.
    w.from(2, payload::view_multicast(&view(5, 2, &[2, 3, 4]), None));
    w.repaired(5, 1);
    assert_eq!(w.installed().id, 4);
    w.repaired(5, 2);
    assert_eq!(w.installed(), view(5, 2, &[2]).id);
}

#[test]
fn non_successor_view_does_not_replace_pending_view() {
    let mut w = Harness::member();
    w.from(1, payload::view_multicast(&view(5, 1, &[1, 2, 3, 4]), None));
    w.from(4, payload::view_multicast(&view(5, 4, &[4, 3]), None));
    w.from(2, payload::view_multicast(&view(5, 2, &[1, 2, 3, 4]), None));
    w.repaired(5, 1);
    assert_eq!(w.installed(), view(5, 1, &[1]).id);
}
