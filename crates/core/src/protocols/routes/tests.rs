//! Tests of ROUTES without reliable unicast, so that a test can lose or forge any frame.

use super::*;
use crate::protocols::admission::Admission;
use crate::protocols::admission::AdmissionConfig;
use crate::stack::net::NetEvent;
use crate::testing::test_stack::TestStack;
use crate::types::capabilities::{DIRECT_ROUTES, tagged};
use crate::types::send::SendRequest;
use crate::wire::route::{RouteFrame, RouteKind};
use crate::wire::session::{FrameKind, Label, SessionFrame, write_hashes};
use crate::wire::{self, Body, Extension, Frame, FrameBody, Version};
use crate::{Command, OpId, OpResult, SendRefusal, View};
use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec;
use core::cell::Cell;

const MAX_CREDITS: u64 = 100_000;
const PUBLISHER: usize = 0;

fn topic(number: u64) -> Route {
    Route::new(RouteKind::Topic, &number.to_string())
}

fn kind_of(message: &wire::Message) -> Option<FrameKind> {
    match message.headers.extension_of(ProtId::FORK)? {
        Extension::Session(frame) => Some(frame.kind),
        _ => None,
    }
}

/// What one application has observed.
#[derive(Debug, Default)]
struct Application {
    /// The body lengths of the delivered messages.
    delivered: Vec<usize>,
    gaps: Vec<MessagesMissed>,
    results: Vec<(OpId, OpResult)>,
    /// The receipts that it withholds, if it is stalled.
    unconsumed: Option<Vec<Consumed>>,
}

type Filter = Box<dyn FnMut(usize, usize, &wire::Message) -> bool>;

struct Members {
    stacks: Vec<TestStack>,
    applications: Vec<Application>,
    lose: Filter,
    /// The member to which the frames of the publisher are delayed.
    hold_frames_to: Option<usize>,
    held: Vec<wire::Message>,
    last_op: u64,
}

impl Members {
    fn new(count: u64) -> Self {
        let mut members = Self::unconnected(count);
        members.install(1, count as usize);
        members.run(Duration::from_millis(100));
        members
    }

    fn unconnected(count: u64) -> Self {
        let start = |n: u64| {
            let routes = Routes::new(RoutesConfig {
                max_credits: ByteSize(MAX_CREDITS),
                ..RoutesConfig::default()
            });
            let admission = Admission::new(AdmissionConfig::default());
            let layers: Vec<Box<dyn Protocol>> = vec![Box::new(routes), Box::new(admission)];
            TestStack::without_top_probe(n, tagged(n << 32, n, DIRECT_ROUTES), layers)
        };
        Self {
            stacks: (1..=count).map(start).collect(),
            applications: (0..count).map(|_| Application::default()).collect(),
            lose: Box::new(|_, _, _| false),
            hold_frames_to: None,
            held: Vec::new(),
            last_op: 0,
        }
    }

    fn id(&self, member: usize) -> Uuid {
        self.stacks[member].stack.local()
    }

    /// Installs a view of the first `size` members.
    fn install(&mut self, number: u64, size: usize) {
        let members: Vec<usize> = (0..size).collect();
        self.install_at(number, &members, &members);
    }

    fn install_at(&mut self, number: u64, members: &[usize], installers: &[usize]) {
        let ids: Vec<Uuid> = members.iter().map(|member| self.id(*member)).collect();
        let view = Arc::new(View::new(number, ids[0], ids));
        for member in installers {
            self.stacks[*member].install(Arc::clone(&view));
        }
    }

    fn submit(&mut self, member: usize, command: Command) {
        let TestStack { stack, now, .. } = &mut self.stacks[member];
        stack.submit(*now, command);
    }

    fn next_op(&mut self) -> OpId {
        self.last_op += 1;
        OpId(self.last_op)
    }

    fn subscribe(&mut self, member: usize, number: u64) -> OpId {
        let op = self.next_op();
        self.submit(member, Command::Route(RouteEvent::Subscribe(topic(number))));
        let route = Some(topic(number));
        self.submit(member, Command::Route(RouteEvent::AwaitInterest { route, op }));
        op
    }

    fn publish(&mut self, number: u64, len: usize) -> OpId {
        let (route, body) = (topic(number), vec![7; len]);
        let frame = RouteFrame { route: route.key(), echo: true, headers: &[], body: &body };
        let mut message = wire::Message::multicast(Body::bytes(frame.to_bytes()));
        message.hints |= Hints::DIRECT;
        let op = self.next_op();
        self.submit(PUBLISHER, Command::Send(SendRequest { op: Some(op), ..message.into() }));
        op
    }

    fn result(&self, member: usize, op: OpId) -> Option<&OpResult> {
        let results = &self.applications[member].results;
        results.iter().find(|(id, _)| *id == op).map(|(_, result)| result)
    }

    fn gauge(&self, member: usize, name: &str) -> u64 {
        let mut found = 0;
        self.stacks[member].stack.inspect(&mut |layer, gauge, value| {
            if (layer, gauge) == ("ROUTES", name) {
                found = value;
            }
        });
        found
    }

    /// Lets time pass in steps of 5 ms.
    fn run(&mut self, duration: Duration) {
        for _ in 0..duration.as_millis() / 5 {
            self.stacks.iter_mut().for_each(|stack| stack.run(Duration::from_millis(5)));
            self.exchange();
            (0..self.stacks.len()).for_each(|member| self.observe(member));
        }
    }

    /// Passes each member's frames on, including those to itself.
    fn exchange(&mut self) {
        for from in 0..self.stacks.len() {
            let mut messages = Vec::new();
            if from == PUBLISHER && self.hold_frames_to.is_none() {
                messages.append(&mut self.held);
            }
            messages.extend(self.stacks[from].sent());
            for message in messages {
                let dest = message.dest.as_ref().and_then(wire::Address::uuid);
                let to = (0..self.stacks.len()).find(|to| Some(self.id(*to)) == dest).unwrap();
                if from == PUBLISHER && self.hold_frames_to == Some(to) {
                    self.held.push(message);
                } else if from == to || !(self.lose)(from, to, &message) {
                    let body = FrameBody::Single(message);
                    let frame = Frame { version: Version::CURRENT, multicast: false, body };
                    let TestStack { stack, now, .. } = &mut self.stacks[to];
                    stack.receive(*now, NetEvent::Frame { frame, from: None });
                }
            }
        }
    }

    /// Passes a frame to the publisher as if `from` had sent it.
    fn forge(&mut self, from: usize, frame: SessionFrame, body: Body) {
        let extension = Extension::Session(Box::new(frame));
        let mut message =
            wire::Message::unicast(self.id(PUBLISHER), body).with_extension(extension);
        message.src = Some(self.id(from).into());
        let body = FrameBody::Single(message);
        let frame = Frame { version: Version::CURRENT, multicast: false, body };
        let TestStack { stack, now, .. } = &mut self.stacks[PUBLISHER];
        stack.receive(*now, NetEvent::Frame { frame, from: None });
    }

    fn observe(&mut self, member: usize) {
        let application = &mut self.applications[member];
        let mut consumed = Vec::new();
        for event in self.stacks[member].app_events() {
            match event {
                AppEvent::Deliver(batch) => {
                    application
                        .unconsumed
                        .as_mut()
                        .unwrap_or(&mut consumed)
                        .extend(batch.consumed());
                    for message in batch.into_list().messages {
                        let frame = RouteFrame::read(message.body.as_bytes().unwrap()).unwrap();
                        application.delivered.push(frame.body.len());
                    }
                }
                AppEvent::Notice(notice) => application.gaps.extend(notice.body.take()),
                AppEvent::Resolved { op, result } => application.results.push((op, result)),
                _ => {}
            }
        }
        self.submit(member, Command::Consumed(consumed));
    }

    fn resume(&mut self, member: usize) {
        let consumed = self.applications[member].unconsumed.take().unwrap();
        self.submit(member, Command::Consumed(consumed));
    }

    fn silence(&mut self, member: usize) {
        self.lose = Box::new(move |from, to, _| from == member || to == member);
    }
}

const MOMENT: Duration = Duration::from_millis(100);

#[test]
fn only_subscribers_get_frames_and_an_idle_session_sends_none() {
    let mut members = Members::new(3);
    let subscribe = members.subscribe(1, 1);
    members.run(MOMENT);
    assert_eq!(members.result(1, subscribe), Some(&OpResult::Sent));

    members.lose = Box::new(|from, to, _| {
        assert!(from != 2 && to != 2, "a non-subscriber is involved");
        false
    });
    let lengths = [0, 10, 40_000, 10, 3 * MAX_CREDITS as usize, 10];
    for len in lengths {
        members.publish(1, len);
        members.publish(2, len);
    }
    members.run(10 * MOMENT);
    assert_eq!(members.applications[1].delivered, lengths);

    members.lose = Box::new(|_, _, message| panic!("an idle session has sent {message:?}"));
    members.run(Duration::from_secs(20));
    assert_eq!(members.gauge(PUBLISHER, "outstanding_bytes"), 0);
}

#[test]
fn stalled_subscriber_blocks_only_its_route_until_it_consumes() {
    let mut members = Members::new(2);
    members.subscribe(1, 1);
    members.subscribe(1, 2);
    members.applications[1].unconsumed = Some(Vec::new());
    members.run(MOMENT);
    let sends: Vec<OpId> = (0..80).map(|_| members.publish(1, 992)).collect();
    let other = members.publish(2, 10);
    members.submit(PUBLISHER, Command::Cancel(sends[77]));
    members.run(MOMENT);
    assert_eq!(members.result(PUBLISHER, sends[74]), Some(&OpResult::Sent));
    assert_eq!(members.result(PUBLISHER, sends[75]), None);
    assert_eq!(members.result(PUBLISHER, other), Some(&OpResult::Sent));
    let withdrawn = OpResult::Refused(SendRefusal::Withdrawn);
    assert_eq!(members.result(PUBLISHER, sends[77]), Some(&withdrawn));

    members.resume(1);
    members.run(MOMENT);
    assert_eq!(members.applications[1].delivered.len(), 80);
}

#[test]
fn entry_outlasts_its_last_subscription_by_a_second() {
    let mut members = Members::new(2);
    members.subscribe(1, 1);
    members.run(MOMENT);
    members.submit(1, Command::Route(RouteEvent::Unsubscribe(topic(1))));
    members.run(5 * MOMENT);
    members.silence(PUBLISHER);
    let covered = members.subscribe(1, 1);
    members.run(MOMENT);
    assert_eq!(members.result(1, covered), Some(&OpResult::Sent));

    members.lose = Box::new(|_, _, _| false);
    members.submit(1, Command::Route(RouteEvent::Unsubscribe(topic(1))));
    members.run(9 * MOMENT);
    assert_eq!(members.gauge(PUBLISHER, "peer_entries"), 1);
    members.run(2 * MOMENT);
    assert_eq!(members.gauge(PUBLISHER, "peer_entries"), 0);
}

#[test]
fn silent_peer_delays_one_subscribe_and_causes_a_gap_when_it_confirms_or_is_removed() {
    for is_removed in [false, true] {
        let mut members = Members::new(3);
        members.silence(2);
        let first = members.subscribe(1, 1);
        members.run(9 * MOMENT);
        assert_eq!(members.result(1, first), None);
        members.run(2 * MOMENT);
        assert_eq!(members.result(1, first), Some(&OpResult::Sent));
        let second = members.subscribe(1, 2);
        members.run(MOMENT);
        assert_eq!(members.result(1, second), Some(&OpResult::Sent));
        assert_eq!(members.applications[1].gaps, []);

        if is_removed {
            members.install(2, 2);
        } else {
            members.lose = Box::new(|_, _, _| false);
        }
        members.run(Duration::from_secs(10));
        let gap = |number| MessagesMissed {
            from: members.id(2),
            route: Some(topic(number)),
            is_reunion: false,
        };
        assert_eq!(members.applications[1].gaps, [gap(1), gap(2)]);
    }
}

#[test]
fn lost_last_frame_resets_the_session_with_a_gap_only_if_it_had_messages() {
    for loses_messages in [true, false] {
        let mut members = Members::new(2);
        members.subscribe(1, 1);
        members.run(MOMENT);
        members.lose = Box::new(move |_, _, message| {
            matches!(kind_of(message), Some(FrameKind::Chunk { .. })) == loses_messages
        });
        if loses_messages {
            members.publish(1, 10);
        } else {
            members.subscribe(PUBLISHER, 9);
        }
        members.run(MOMENT);
        members.lose = Box::new(|_, _, _| false);
        members.run(Duration::from_secs(5));
        assert_eq!(members.gauge(1, "session_resets"), 1);
        let gap = MessagesMissed { from: members.id(PUBLISHER), route: None, is_reunion: false };
        assert_eq!(members.applications[1].gaps, Vec::from_iter(loses_messages.then_some(gap)));

        members.publish(1, 20);
        members.run(MOMENT);
        assert_eq!(members.applications[1].delivered, [20]);
    }
}

#[test]
fn peer_with_an_unknown_or_huge_table_wants_every_route() {
    let mut members = Members::new(2);
    members.install(2, 1);
    members.lose = Box::new(|from, _, _| from == 1);
    let alone = View::new(2, members.id(1), [members.id(1)]);
    members.stacks[1].install(Arc::new(alone));
    members.install(3, 2);
    members.publish(1, 10);
    members.run(MOMENT);
    assert_eq!(members.applications[1].delivered, [10]);

    let mut members = Members::new(2);
    for number in 1..=6_000 {
        members.submit(1, Command::Route(RouteEvent::Subscribe(topic(number))));
    }
    members.run(MOMENT);
    members.publish(0, 10);
    members.run(MOMENT);
    assert_eq!(members.applications[1].delivered, [10]);
    assert_eq!(members.gauge(PUBLISHER, "peer_entries"), 0);
}

/// Lets the publisher join two members, of which only member 1 installs that view.
fn join_beside_a_lagging_member() -> Members {
    let mut members = Members::unconnected(3);
    members.install_at(1, &[1, 2], &[1, 2]);
    // The table takes several frames.
    for number in 1..=3_000 {
        members.subscribe(2, number);
    }
    members.run(MOMENT);
    members.install_at(2, &[1, 2, PUBLISHER], &[1, PUBLISHER]);
    members
}

#[test]
fn borrowed_table_causes_a_gap_only_if_a_subscribe_has_returned_since() {
    for subscribes_later in [false, true] {
        let mut members = join_beside_a_lagging_member();
        members.hold_frames_to = Some(2);
        let sends: Vec<OpId> = (0..20).map(|_| members.publish(0, 10_000)).collect();
        members.run(9 * MOMENT);
        assert_eq!(members.result(PUBLISHER, sends[19]), None);
        members.run(2 * MOMENT);
        assert_eq!(members.result(PUBLISHER, sends[19]), Some(&OpResult::Sent));
        if subscribes_later {
            let subscribe = members.subscribe(2, 4_000);
            members.run(MOMENT);
            assert_eq!(members.result(2, subscribe), Some(&OpResult::Sent));
        }
        members.publish(3_000, 1);
        members.publish(4_000, 2);
        members.run(MOMENT);

        members.install_at(2, &[1, 2, PUBLISHER], &[2]);
        members.hold_frames_to = None;
        members.run(10 * MOMENT);
        members.publish(4_000, 3);
        members.run(MOMENT);
        let gap = MessagesMissed { from: members.id(PUBLISHER), route: None, is_reunion: false };
        let owner = &mut members.applications[2];
        owner.delivered.retain(|len| *len < 10_000);
        assert_eq!(owner.delivered, if subscribes_later { vec![1, 3] } else { vec![1] });
        assert_eq!(owner.gaps, Vec::from_iter(subscribes_later.then_some(gap)));
    }
}

#[test]
fn reset_causes_a_gap_if_the_owner_has_not_learned_of_the_borrowed_table() {
    let mut members = join_beside_a_lagging_member();
    members.hold_frames_to = Some(2);
    members.publish(0, 10);
    members.run(11 * MOMENT);
    assert_eq!(members.gauge(PUBLISHER, "borrowed_tables"), 1);
    members.held.retain(|message| !matches!(kind_of(message), Some(FrameKind::Borrowed { .. })));
    members.install_at(2, &[1, 2, PUBLISHER], &[2]);
    members.hold_frames_to = None;
    members.run(Duration::from_secs(10));
    let gap = MessagesMissed { from: members.id(PUBLISHER), route: None, is_reunion: false };
    assert_eq!(members.applications[2].gaps, [gap]);
}

#[test]
fn request_for_a_table_does_not_replace_the_first_frame_of_a_session() {
    let mut members = join_beside_a_lagging_member();
    members.hold_frames_to = Some(2);
    members.publish(0, 10);
    members.run(9 * MOMENT);

    // The lender resets its session in the turn in which the request is due.
    let session = SessionId { view: 2, resets: 1 };
    let kind = FrameKind::Open { has_lost_messages: false };
    members.stacks[PUBLISHER].now += 2 * MOMENT;
    members.forge(1, SessionFrame { session, number: 0, kind }, Body::Empty);
    let publisher = &mut members.stacks[PUBLISHER];
    publisher.run(MOMENT);
    let kinds: Vec<FrameKind> = publisher.sent().iter().filter_map(kind_of).collect();
    assert!(
        matches!(kinds[..], [FrameKind::Open { .. }, FrameKind::Borrow { .. }, ..]),
        "{kinds:?}"
    );
}

#[test]
fn table_is_borrowed_if_its_owner_falls_silent_during_the_snapshot() {
    let mut members = join_beside_a_lagging_member();
    members.install_at(2, &[1, 2, PUBLISHER], &[2]);
    members.hold_frames_to = Some(2);
    members.lose = Box::new(|from, to, message| {
        let is_open = matches!(kind_of(message), Some(FrameKind::Open { .. }));
        (from, to) == (2, PUBLISHER) && !is_open
    });
    members.publish(0, 10);
    members.run(21 * MOMENT);
    assert_eq!(members.gauge(PUBLISHER, "borrowed_tables"), 1);
}

#[test]
fn table_is_found_in_few_rounds_if_most_members_lack_it() {
    // Only the last member has had a view with the owner.
    const OWNER: usize = 14;
    let mut members = Members::unconnected(16);
    members.install_at(1, &[OWNER, 15], &[OWNER, 15]);
    members.run(MOMENT);
    let all: Vec<usize> = (0..16).collect();
    let others: Vec<usize> = (0..16).filter(|member| *member != OWNER).collect();
    members.install_at(2, &all, &others);
    members.silence(OWNER);
    members.publish(0, 10);
    members.run(41 * MOMENT);
    assert_eq!(members.gauge(PUBLISHER, "borrowed_tables"), 1);
}

#[test]
fn lender_is_asked_again_and_none_is_skipped_when_one_leaves() {
    const OWNER: usize = 3;
    for first_lender_leaves in [false, true] {
        let mut members = Members::unconnected(4);
        members.install_at(2, &[1, 2, OWNER, PUBLISHER], &[1, 2, PUBLISHER]);
        members.silence(OWNER);
        members.publish(0, 10);
        members.run(if first_lender_leaves { 15 * MOMENT } else { 45 * MOMENT });
        assert_eq!(members.gauge(PUBLISHER, "borrowed_tables"), 0);

        // Only now does member 2 learn the table.
        members.lose = Box::new(|from, to, _| [from, to].contains(&OWNER) && from != 2 && to != 2);
        members.install_at(2, &[1, 2, OWNER, PUBLISHER], &[OWNER]);
        if first_lender_leaves {
            members.install_at(3, &[2, OWNER, PUBLISHER], &[2, OWNER, PUBLISHER]);
        }
        members.run(if first_lender_leaves { 10 * MOMENT } else { 20 * MOMENT });
        assert_eq!(members.gauge(PUBLISHER, "borrowed_tables"), 1, "{first_lender_leaves}");
    }
}

#[test]
fn lender_that_does_not_respond_is_asked_once() {
    let mut members = join_beside_a_lagging_member();
    members.hold_frames_to = Some(2);
    members.publish(0, 10);
    members.run(5 * MOMENT);
    let publisher = &mut members.stacks[PUBLISHER];
    publisher.run(Duration::from_secs(10));
    let kinds = publisher.sent().into_iter().filter_map(|message| kind_of(&message));
    assert_eq!(kinds.filter(|kind| matches!(kind, FrameKind::Borrow { .. })).count(), 1);
}

#[test]
fn no_other_table_is_requested_while_one_arrives() {
    let mut members = join_beside_a_lagging_member();
    members.hold_frames_to = Some(2);
    members.publish(0, 10);
    // The lender's own frames are lost from its first `Lend` on, and this test sends them slowly instead.
    let first_lend = Rc::new(Cell::new(None));
    let seen = Rc::clone(&first_lend);
    members.lose = Box::new(move |from, to, message| {
        if let Some(Extension::Session(frame)) = message.headers.extension_of(ProtId::FORK)
            && matches!(frame.kind, FrameKind::Lend { .. })
        {
            seen.set(seen.get().or(Some(**frame)));
        }
        (from, to) == (1, PUBLISHER) && seen.get().is_some()
    });
    members.run(11 * MOMENT);
    let mut frame = first_lend.get().unwrap();
    let requests = |members: &mut Members, duration| {
        members.stacks[PUBLISHER].run(duration);
        let sent = members.stacks[PUBLISHER].sent();
        sent.iter().filter(|m| matches!(kind_of(m), Some(FrameKind::Borrow { .. }))).count()
    };
    for _ in 0..8 {
        members.forge(1, frame, Body::bytes(write_hashes([frame.number + 100])));
        frame.number += 1;
        assert_eq!(requests(&mut members, 4 * MOMENT), 0);
    }
    assert_ne!(requests(&mut members, 20 * MOMENT), 0, "the lender has fallen silent");
}

#[test]
fn malformed_frame_resets_the_session_and_delivers_nothing() {
    let payloads: [(FrameKind, &[u8]); 8] = [
        (FrameKind::Chunk(Label::default()), &[0xff, 0xff, 1]),
        (FrameKind::Chunk(Label::default()), &[0, 1, 1]),
        (FrameKind::Blocked, &[1]),
        (FrameKind::Abandon { route: 1 }, &[]),
        (FrameKind::Slice { label: Label::default(), route: 1, is_last: true }, b"raw"),
        (FrameKind::Subscribe { version: None }, &[1; 9]),
        (FrameKind::Lend { owner: Uuid::new(1, 1), version: Some(1) }, &[1; 9]),
        (FrameKind::Report { received: u64::MAX }, &[1; 8]),
    ];
    for (kind, payload) in payloads {
        let mut members = Members::new(2);
        // The session has had an `Open`, a snapshot and a report.
        let number = 3;
        let frame = SessionFrame { session: SessionId { view: 1, resets: 0 }, number, kind };
        let message = wire::Message::unicast(members.id(1), Body::bytes(payload.to_vec()));
        let message = message.with_extension(Extension::Session(Box::new(frame))).into_control();
        members.submit(PUBLISHER, Command::Send(message.into()));
        members.run(MOMENT);
        assert_eq!(members.stacks[1].stack.dropped(crate::DropReason::Malformed), 1, "{kind:?}");
        assert_eq!(members.gauge(PUBLISHER, "session_resets"), 1);
        assert_eq!(members.applications[1].delivered, [0; 0]);
    }
}

#[test]
fn topic_is_announced_before_the_prefix_that_covered_it_is_withdrawn() {
    let mut members = Members::new(2);
    let prefix = Route::new(RouteKind::Prefix, "");
    members.submit(1, Command::Route(RouteEvent::Subscribe(prefix.clone())));
    members.run(MOMENT);
    members.submit(1, Command::Route(RouteEvent::Unsubscribe(prefix)));
    // The prefix expires in the turn of the subscribe.
    members.stacks[1].now += Duration::from_secs(1);
    let subscribe = members.subscribe(1, 1);
    let mut frames = 0;
    members.lose = Box::new(move |from, _, _| {
        frames += usize::from(from == 1);
        from == 1 && frames > 1
    });
    members.run(MOMENT);
    assert_eq!(members.result(1, subscribe), Some(&OpResult::Sent));
    members.publish(1, 10);
    members.run(MOMENT);
    assert_eq!(members.applications[1].delivered, [10]);
}

#[test]
fn credit_of_one_peer_wakes_no_stream_that_waits_for_another() {
    let mut members = Members::new(3);
    members.subscribe(2, 0);
    for number in 1..=300 {
        members.subscribe(1, number);
    }
    members.applications[1].unconsumed = Some(Vec::new());
    members.run(MOMENT);
    for number in 1..=300 {
        members.publish(number, 10_000);
    }
    members.run(MOMENT);
    assert!(members.gauge(PUBLISHER, "blocked_routes") > 250);

    let checks = members.gauge(PUBLISHER, "admission_checks");
    for _ in 0..20 {
        members.publish(0, 10_000);
        members.run(MOMENT);
    }
    assert_eq!(members.applications[2].delivered.len(), 20);
    assert_eq!(members.gauge(PUBLISHER, "admission_checks"), checks);

    members.resume(1);
    members.run(10 * MOMENT);
    assert_eq!(members.applications[1].delivered.len(), 300);
}

#[test]
fn sustained_announcements_do_not_grow_with_the_group() {
    for peers in [1, 10, 100] {
        let mut interest = OwnInterest::default();
        let mut copies = 0;
        for ms in 0..10_000 {
            let now = crate::Time::ZERO + Duration::from_millis(ms);
            interest.subscribe(ms, None);
            if interest.next_change().is_some_and(|at| at <= now) {
                assert!(interest.announce(now, peers).is_some());
                copies += peers;
            }
        }
        assert!((10_000..=10_600).contains(&copies), "{copies} copies for {peers} peers");
    }
}
