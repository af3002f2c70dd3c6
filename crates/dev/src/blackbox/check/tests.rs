//! Each rule rejects a bad history, and accepts a good one that differs in one detail.

use super::{Rule, check, confirmation};
use crate::blackbox::history::{History, MemberLog};
use crate::blackbox::record::{
    Call, CallId, CallResult, Level, MemberId, Notice, Outcome, Record, RouteCall, RouteRecord,
    Send, Time, View, ViewId,
};
use crate::blackbox::scenario::{Ordering, Scenario, Stack};
use rgroups::Flags;

const A: MemberId = 1;
const B: MemberId = 2;
const C: MemberId = 3;
const ALL: &[MemberId] = &[A, B, C];

type Message = (MemberId, CallId, Send);

/// Builds a history of three members that start in view 1. Each record advances the clock.
struct HistoryBuilder {
    history: History,
    time: Time,
}

impl HistoryBuilder {
    fn new(stack: Stack, ordering: Ordering) -> Self {
        let scenario = Scenario { stack, ordering, seed: 0, rounds: 0, insecure: false };
        let members = ["A", "B", "C"].map(|name| MemberLog::new(name.into())).into();
        let mut script = Self { history: History { scenario, start: 0, members }, time: 0 };
        ALL.iter().for_each(|member| script.log(*member, Record::Connected(*member)));
        script.view(ALL, 1, ALL);
        script
    }

    fn fifo() -> Self {
        Self::new(Stack::Udp, Ordering::Fifo)
    }

    fn member(&mut self, id: MemberId) -> &mut MemberLog {
        &mut self.history.members[id as usize - 1]
    }

    fn log(&mut self, member: MemberId, record: Record) {
        self.time += 1;
        let time = self.time;
        self.member(member).append(time, record);
    }

    fn view(&mut self, at: &[MemberId], number: u64, members: &[MemberId]) {
        self.merge(at, number, members, &[]);
    }

    fn merge(&mut self, at: &[MemberId], number: u64, members: &[MemberId], of: &[&[MemberId]]) {
        let id = ViewId { number, creator: members[0] };
        let subgroups = of.iter().map(|group| group.to_vec()).collect();
        let view = View { id, members: members.to_vec(), subgroups };
        at.iter().for_each(|member| self.log(*member, Record::View(view.clone())));
    }

    fn call(&mut self, caller: MemberId, call: Call) -> CallId {
        let log = self.member(caller);
        let (id, view) = (log.calls.len() as CallId, log.views.last().unwrap().view.id);
        self.log(caller, Record::Call { id, view, call });
        id
    }

    fn begin(&mut self, from: MemberId, send: Send) -> Message {
        (from, self.call(from, Call::Send(send)), send)
    }

    fn send_with(&mut self, from: MemberId, send: Send) -> Message {
        let message = self.begin(from, send);
        self.log(from, Record::Return { id: message.1, result: CallResult::Accepted });
        message
    }

    fn send(&mut self, from: MemberId) -> Message {
        self.send_with(from, plain())
    }

    fn succeed(&mut self, caller: MemberId, id: CallId) {
        let outcome = Outcome { success: true, acknowledged: ALL.into(), ..Outcome::default() };
        self.log(caller, Record::Return { id, result: CallResult::Outcome(outcome) });
    }

    fn deliver(&mut self, at: &[MemberId], (from, id, send): Message) {
        let (id, size) = ((send.size > 0).then_some(id), send.size);
        let record = Record::Deliver { from, id, size, multicast: send.to.is_none(), intact: true };
        at.iter().for_each(|member| self.log(*member, record.clone()));
    }

    /// Starts a publish or an RPC at A.
    fn begin_on_route(&mut self, kind: RouteCall) -> CallId {
        let log = self.member(A);
        let id = log.routes.sent.len() as CallId;
        let view = log.views.last().unwrap().view.id;
        self.log(A, Record::Route(RouteRecord::Call { id, view, kind }));
        id
    }

    fn send_on_route(&mut self, kind: RouteCall) -> CallId {
        let id = self.begin_on_route(kind);
        self.log(A, Record::Route(RouteRecord::Accepted { id, acknowledged: Vec::new() }));
        id
    }

    /// Lets B consume a topic message or request of A.
    fn consume(&mut self, id: CallId) {
        self.log(B, Record::Route(RouteRecord::Consumed { from: A, id }));
    }

    fn survive(&mut self, members: &[MemberId]) {
        members.iter().for_each(|member| self.member(*member).survived = true);
    }

    #[track_caller]
    fn expect(&self, violated: &[Rule]) {
        let report = check(&self.history);
        assert_eq!(report.violated(), violated, "{report}");
    }

    #[track_caller]
    fn expect_violation_if(&self, violates: bool, rule: Rule) {
        self.expect(violates.then_some(rule).as_slice());
    }
}

fn plain() -> Send {
    Send { size: 10, ..Send::default() }
}

fn flagged(flags: Flags) -> Send {
    Send { flags: flags.bits(), ..plain() }
}

fn synchronous() -> Send {
    Send { level: Some(Level::Deliver), ..plain() }
}

#[test]
fn views_include_the_member_increase_and_have_unique_ids() {
    let cases: [(&[MemberId], u64, bool); 4] =
        [(&[A, B], 2, false), (&[C], 2, true), (ALL, 1, true), (&[A, C, B], 2, true)];
    for (members, number, violates) in cases {
        let mut s = HistoryBuilder::fifo();
        s.view(&[A], 2, &[A, B]);
        s.view(&[B], number, members);
        s.expect_violation_if(violates, Rule::Views);
    }
}

#[test]
fn a_message_must_arrive_as_it_was_sent() {
    for (id, size, multicast, intact, violates) in [
        (0, 10, true, true, false),
        (9, 10, true, true, true),
        (0, 9, true, true, true),
        (0, 10, false, true, true),
        (0, 10, true, false, true),
    ] {
        let mut s = HistoryBuilder::fifo();
        s.send(A);
        s.log(B, Record::Deliver { from: A, id: Some(id), size, multicast, intact });
        s.expect_violation_if(violates, Rule::Integrity);
    }
}

#[test]
fn a_unicast_reaches_only_its_target() {
    for receiver in [B, C] {
        let mut s = HistoryBuilder::fifo();
        let m = s.send_with(A, Send { to: Some(B), ..plain() });
        s.deliver(&[receiver], m);
        s.expect_violation_if(receiver == C, Rule::Integrity);
    }
}

#[test]
fn a_refused_message_is_never_delivered() {
    let mut s = HistoryBuilder::fifo();
    let m = s.begin(A, plain());
    s.log(A, Record::Return { id: m.1, result: CallResult::Refused(String::new()) });
    s.expect(&[]);
    s.deliver(&[B], m);
    s.expect(&[Rule::Integrity]);
}

#[test]
fn only_an_unreliable_message_may_be_delivered_twice() {
    let empty = Send { size: 0, ..plain() };
    for send in [plain(), empty, flagged(Flags::OOB), flagged(Flags::NO_RELIABILITY)] {
        let mut s = HistoryBuilder::fifo();
        let m = s.send_with(A, send);
        s.deliver(&[B, B], m);
        s.expect_violation_if(send.is_reliable(), Rule::AtMostOnce);
    }
}

#[test]
fn a_message_is_not_delivered_after_the_view_without_its_sender() {
    let mut s = HistoryBuilder::fifo();
    let m = s.send(C);
    s.view(&[A], 2, &[A, B]);
    s.deliver(&[B], m);
    s.expect(&[]);
    s.deliver(&[A], m);
    s.expect(&[Rule::SenderInView]);
}

#[test]
fn only_an_out_of_band_message_may_overtake() {
    for flags in [Flags::empty(), Flags::OOB] {
        let mut s = HistoryBuilder::fifo();
        let (first, second) = (s.send(A), s.send_with(A, flagged(flags)));
        s.deliver(&[B], second);
        s.deliver(&[B], first);
        s.expect_violation_if(flags.is_empty(), Rule::Fifo);
    }
}

#[test]
fn gap_is_allowed_only_after_a_partition() {
    for separated in [false, true] {
        let mut s = HistoryBuilder::fifo();
        s.send(A);
        if separated {
            s.merge(ALL, 3, ALL, &[&[A, C], &[B]]);
        }
        let later = s.send(A);
        s.deliver(&[B], later);
        s.view(&[B], 4, &[B]);
        s.expect_violation_if(!separated, Rule::NoGap);
    }
}

#[test]
fn a_sequencer_failure_excuses_a_gap_only_with_an_event() {
    for (stack, event, violates) in
        [(Stack::Udp, false, true), (Stack::Udp, true, false), (Stack::UdpNew, false, true)]
    {
        let mut s = HistoryBuilder::new(stack, Ordering::Total);
        s.send(B);
        if event {
            s.log(C, Record::Notice(Notice::FlushIncomplete(vec![A])));
        }
        s.view(&[B, C], 2, &[B, C]);
        let later = s.send(B);
        s.deliver(&[C], later);
        s.expect_violation_if(violates, Rule::NoGap);
    }
}

#[test]
fn the_last_message_must_reach_every_survivor() {
    for size in [0, 10] {
        let mut s = HistoryBuilder::fifo();
        let m = s.send_with(A, Send { size, ..plain() });
        s.deliver(&[A, B], m);
        s.survive(&[A, B]);
        s.expect(&[]);
        s.survive(&[C]);
        s.expect(&[Rule::NoLoss]);
    }
}

#[test]
fn a_successful_close_loses_nothing() {
    for ok in [false, true] {
        let mut s = HistoryBuilder::fifo();
        s.send(C);
        s.log(C, Record::Closing);
        s.view(&[A, B], 2, &[A, B]);
        s.log(C, Record::Closed { ok });
        s.survive(&[A, B]);
        s.expect_violation_if(ok, Rule::NoLoss);
    }
}

#[test]
fn an_outcome_accounts_for_every_member_once() {
    let cases: [(bool, &[MemberId], &[MemberId], bool); 4] = [
        (false, &[A, B], &[C], false),
        (true, &[A, B], &[C], true),
        (true, &[A, B], &[], true),
        (false, ALL, &[C], true),
    ];
    for (success, acknowledged, unacknowledged, violates) in cases {
        let mut s = HistoryBuilder::fifo();
        let id = s.call(A, Call::Flush);
        let outcome = Outcome {
            success,
            acknowledged: acknowledged.into(),
            unacknowledged: unacknowledged.into(),
            failed: Vec::new(),
            not_subscribed: Vec::new(),
            view_unchanged: true,
        };
        s.log(A, Record::Return { id, result: CallResult::Outcome(outcome) });
        s.expect_violation_if(violates, Rule::Outcome);
    }
}

/// Delivers `message` everywhere and lets a call of A succeed; if `late`, C delivers after that.
fn deliver_and_complete_call(s: &mut HistoryBuilder, call: CallId, message: Message, late: bool) {
    s.deliver(if late { &[A, B] } else { ALL }, message);
    s.succeed(A, call);
    s.deliver(if late { &[C] } else { &[] }, message);
}

#[test]
fn an_acknowledgement_follows_consumption() {
    for late in [false, true] {
        let mut s = HistoryBuilder::fifo();
        let m = s.begin(A, synchronous());
        deliver_and_complete_call(&mut s, m.1, m, late);
        s.expect_violation_if(late, Rule::Acknowledged);
    }
}

#[test]
fn an_acknowledgement_covers_earlier_messages_with_other_flags() {
    for late in [false, true] {
        let mut s = HistoryBuilder::new(Stack::Udp, Ordering::Total);
        let earlier = s.send(A);
        let m = s.begin(A, Send { flags: Flags::OOB.bits(), ..synchronous() });
        s.deliver(ALL, m);
        deliver_and_complete_call(&mut s, m.1, earlier, late);
        s.expect_violation_if(late, Rule::Coverage);
    }
}

#[test]
fn a_flush_covers_the_earlier_multicasts_of_other_members() {
    for late in [false, true] {
        let mut s = HistoryBuilder::new(Stack::Udp, Ordering::Total);
        let earlier = s.send(B);
        let flush = s.call(A, Call::Flush);
        s.send(B);
        deliver_and_complete_call(&mut s, flush, earlier, late);
        s.expect_violation_if(late, Rule::Flush);
    }
}

#[test]
fn ordered_multicasts_have_one_order_even_across_views() {
    for (ordering, across_views) in
        [(Ordering::Fifo, false), (Ordering::Total, false), (Ordering::Total, true)]
    {
        let mut s = HistoryBuilder::new(Stack::Tcp, ordering);
        let (x, y) = (s.send(A), s.send(B));
        s.deliver(&[A], x);
        s.deliver(&[B], y);
        if across_views {
            s.log(B, Record::Notice(Notice::NotSynchronous));
            s.view(&[A, B], 2, &[A, B]);
        }
        s.deliver(&[A], y);
        s.deliver(&[B], x);
        s.expect_violation_if(ordering == Ordering::Total, Rule::TotalOrder);
    }
}

#[test]
fn view_synchrony_holds_unless_an_event_exempts_it() {
    for event in [false, true] {
        let mut s = HistoryBuilder::new(Stack::Tcp, Ordering::ViewSynchrony);
        let m = s.send(A);
        s.deliver(&[A], m);
        if event {
            s.log(B, Record::Notice(Notice::NotSynchronous));
        }
        s.view(&[A, B], 2, &[A, B]);
        s.deliver(&[B], m);
        s.expect_violation_if(!event, Rule::ViewSynchrony);
    }
}

#[test]
fn reported_sequencer_tail_loss_exempts_later_view_change() {
    for event in [false, true] {
        let mut s = HistoryBuilder::new(Stack::Udp, Ordering::Total);
        let m = s.send(C);
        s.deliver(&[A], m);
        if event {
            s.log(B, Record::Notice(Notice::FlushIncomplete(vec![A])));
        }
        s.view(ALL, 2, &[B, A, C]);
        s.view(&[A, B], 3, &[B, A]);
        assert_eq!(check(&s.history).violated().contains(&Rule::TailAgreement), !event);
    }
}

#[test]
fn a_discarded_ordered_tail_must_be_reported_before_the_view() {
    for late in [false, true] {
        let mut s = HistoryBuilder::new(Stack::Udp, Ordering::Total);
        let event = || Record::Notice(Notice::FlushIncomplete(vec![C]));
        let m = s.send(C);
        s.deliver(&[A], m);
        if !late {
            s.log(B, event());
        }
        s.view(&[A, B], 2, &[A, B]);
        s.log(B, event());
        assert_eq!(check(&s.history).violated().contains(&Rule::TailAgreement), late);
    }
}

#[test]
fn tail_agreement_holds_unless_an_event_exempts_it() {
    for (stack, event, violates) in
        [(Stack::Udp, false, true), (Stack::Udp, true, false), (Stack::UdpNew, false, true)]
    {
        let mut s = HistoryBuilder::new(stack, Ordering::Fifo);
        let m = s.send(C);
        s.deliver(&[A], m);
        if event {
            s.log(B, Record::Notice(Notice::FlushIncomplete(vec![C])));
        }
        s.view(&[A, B], 2, &[A, B]);
        s.expect_violation_if(violates, Rule::TailAgreement);
    }
}

#[test]
fn topic_messages_are_consumed_in_order_and_once() {
    for (order, violates) in [([0, 1], false), ([1, 0], true), ([0, 0], true)] {
        let mut s = HistoryBuilder::fifo();
        s.send_on_route(RouteCall::Publish);
        s.send_on_route(RouteCall::Publish);
        order.into_iter().for_each(|id| s.consume(id));
        s.expect_violation_if(violates, Rule::RouteOrder);
    }
}

#[test]
fn a_publish_or_request_is_acknowledged_only_after_consumption() {
    for (kind, consumes, panics) in [
        (RouteCall::Publish, true, false),
        (RouteCall::Publish, false, false),
        (RouteCall::Publish, true, true),
        (RouteCall::Request, true, false),
        (RouteCall::Request, false, false),
    ] {
        let mut s = HistoryBuilder::fifo();
        let id = s.begin_on_route(kind);
        if consumes {
            s.consume(id);
        }
        if panics {
            s.log(B, Record::Route(RouteRecord::Panicking { from: A, id }));
        }
        s.log(A, Record::Route(RouteRecord::Accepted { id, acknowledged: vec![B] }));
        s.expect_violation_if(!consumes || panics, Rule::RouteAcknowledged);
    }
}

#[test]
fn an_acknowledged_publish_covers_earlier_ones() {
    let mut s = HistoryBuilder::fifo();
    s.send_on_route(RouteCall::Publish);
    let id = s.begin_on_route(RouteCall::Publish);
    s.consume(id);
    s.log(A, Record::Route(RouteRecord::Accepted { id, acknowledged: vec![B] }));
    s.expect(&[Rule::RouteAcknowledged, Rule::TopicLoss]);
}

#[test]
fn a_flush_covers_topics_and_one_way_calls() {
    for kind in [RouteCall::Publish, RouteCall::OneWay] {
        for consumers in [ALL, &[A, B]] {
            let mut s = HistoryBuilder::fifo();
            let id = s.send_on_route(kind);
            let flush = s.call(C, Call::Flush);
            for member in consumers {
                s.log(*member, Record::Route(RouteRecord::Consumed { from: A, id }));
            }
            s.succeed(C, flush);
            s.expect_violation_if(consumers != ALL, Rule::RouteFlush);
        }
    }
}

#[test]
fn a_lost_topic_message_needs_a_gap_in_its_place() {
    for gap_position in 0..4 {
        let mut s = HistoryBuilder::fifo();
        for position in 0..4 {
            let id = s.send_on_route(RouteCall::Publish);
            if position == gap_position {
                s.log(B, Record::Route(RouteRecord::Gap(String::new())));
            }
            if position != 1 {
                s.consume(id);
            }
        }
        s.expect_violation_if(matches!(gap_position, 0 | 3), Rule::TopicLoss);
    }
}

#[test]
fn a_survivor_gets_the_last_topic_message_and_one_way_call() {
    for (kind, rule) in [(RouteCall::Publish, Rule::TopicLoss), (RouteCall::OneWay, Rule::OneWay)] {
        let mut s = HistoryBuilder::fifo();
        let id = s.send_on_route(kind);
        s.log(A, Record::Route(RouteRecord::Consumed { from: A, id }));
        s.survive(&[A, B]);
        s.expect(&[rule]);
        s.consume(id);
        s.expect(&[]);
    }
}

#[test]
fn a_clean_leave_causes_no_gap() {
    for ok in [false, true] {
        let mut s = HistoryBuilder::fifo();
        s.log(C, Record::Closing);
        s.log(C, Record::Closed { ok });
        s.log(B, Record::Route(RouteRecord::Gap(String::new())));
        s.view(&[A, B], 2, &[A, B]);
        s.expect_violation_if(ok, Rule::GapCause);
    }
}

#[test]
fn a_publish_must_not_fail() {
    let mut s = HistoryBuilder::fifo();
    s.expect(&[]);
    s.log(A, Record::Route(RouteRecord::Error("deadlock".into())));
    s.expect(&[Rule::Publish]);
}

/// The final calls of B, after the sequencer A has crashed.
struct FinalCalls {
    ordering: Ordering,
    /// The member that raises `FlushIncomplete`.
    event_at: Option<MemberId>,
    send: Outcome,
    flush: Outcome,
}

impl FinalCalls {
    /// C has lost the tail, and the send lists it in `failed`.
    fn reporting_lost_tail() -> Self {
        let flush = Outcome { success: true, ..Outcome::default() };
        Self { ordering: Ordering::Total, event_at: Some(C), send: failure(&[C], &[]), flush }
    }

    fn are_excused(self) -> bool {
        let mut s = HistoryBuilder::new(Stack::Tcp, self.ordering);
        if let Some(member) = self.event_at {
            s.log(member, Record::Notice(Notice::FlushIncomplete(vec![A])));
        }
        s.view(&[B, C], 2, &[B, C]);
        let send = Call::Send(Send { level: Some(Level::Deliver), ..plain() });
        for (call, outcome) in [(send, self.send), (Call::Flush, self.flush)] {
            let id = s.call(B, call);
            s.log(B, Record::Return { id, result: CallResult::Outcome(outcome) });
        }
        let caller = s.history.member(B).unwrap();
        assert!(!confirmation::succeeded(caller));
        confirmation::only_reports_lost_tail(&s.history, caller)
    }
}

fn failure(failed: &[MemberId], missing: &[MemberId]) -> Outcome {
    let unacknowledged = [failed, missing].concat();
    Outcome { unacknowledged, failed: failed.into(), ..Outcome::default() }
}

#[test]
fn lost_tail_excuses_a_final_send_that_lists_the_member_as_failed() {
    assert!(FinalCalls::reporting_lost_tail().are_excused());
    assert!(FinalCalls { event_at: Some(B), ..FinalCalls::reporting_lost_tail() }.are_excused());
}

#[test]
fn lost_tail_excuses_no_other_failure_of_the_final_calls() {
    let excused = FinalCalls::reporting_lost_tail;
    for (difference, calls) in [
        ("the member is missing", FinalCalls { send: failure(&[], &[C]), ..excused() }),
        ("another member is missing", FinalCalls { send: failure(&[C], &[B]), ..excused() }),
        ("another member has failed", FinalCalls { send: failure(&[B], &[]), ..excused() }),
        ("no member is listed", FinalCalls { send: failure(&[], &[]), ..excused() }),
        ("the flush fails too", FinalCalls { flush: failure(&[C], &[]), ..excused() }),
        ("no event was raised", FinalCalls { event_at: None, ..excused() }),
        ("there is no sequencer", FinalCalls { ordering: Ordering::Fifo, ..excused() }),
    ] {
        assert!(!calls.are_excused(), "excused although {difference}");
    }
}
