//! Each rule rejects a history with a planted violation, and accepts one that differs in a detail.

use super::{MIN_SUCCESSES_PER_ROUND, Report, Rule, check};
use crate::blackbox::history::{History, MemberLog};
use crate::blackbox::record::{
    CoordinationRecord, Entry, MemberId, OperationId, Record, Request, Response, Status, Time,
    Value,
};
use crate::blackbox::scenario::{Ordering, Scenario, Stack};

const A: MemberId = 1;
const B: MemberId = 2;
const C: MemberId = 3;

const LEASE: Time = 1000;
const GET: Request = Request::Get { key: 0 };

type Invocation = (MemberId, OperationId);

/// Builds a history in which A, B and C use one store. Each record advances the clock.
struct Script {
    history: History,
    time: Time,
}

impl Script {
    fn new() -> Self {
        let scenario = Scenario {
            stack: Stack::Udp,
            ordering: Ordering::Fifo,
            seed: 0,
            rounds: 0,
            insecure: false,
        };
        let members = ["A", "B", "C"].map(|name| MemberLog::new(name.into())).into();
        let mut s = Self { history: History { scenario, start: 0, members }, time: 0 };
        for id in [A, B, C] {
            s.member(id).append(0, Record::Connected(id));
            s.status(id, Some("first"), 0);
        }
        s
    }

    fn member(&mut self, id: MemberId) -> &mut MemberLog {
        &mut self.history.members[id as usize - 1]
    }

    fn log(&mut self, member: MemberId, record: CoordinationRecord) {
        self.time += 1;
        let time = self.time;
        self.member(member).append(time, Record::Coordination(record));
    }

    fn status(&mut self, member: MemberId, id: Option<&str>, state_losses: u64) {
        let status = Status { id: id.map(Into::into), state_losses, is_ready: id.is_some() };
        self.log(member, CoordinationRecord::Status(status));
    }

    fn invoke(&mut self, member: MemberId, request: Request) -> Invocation {
        let id = self.member(member).coordination.operations.len() as OperationId;
        self.log(member, CoordinationRecord::Invoke { id, request });
        (member, id)
    }

    fn complete(&mut self, (member, id): Invocation, response: Response) {
        self.log(member, CoordinationRecord::Complete { id, response });
    }

    fn run(&mut self, member: MemberId, request: Request, response: Response) {
        let invocation = self.invoke(member, request);
        self.complete(invocation, response);
    }

    fn grant(&mut self, (member, id): Invocation, token: u64) -> Invocation {
        self.complete((member, id), Response::Granted { token });
        let (from, until) = (self.time, self.time + LEASE);
        self.log(member, CoordinationRecord::Held { id, from, until });
        (member, id)
    }

    fn lock(&mut self, member: MemberId, token: u64) -> Invocation {
        let invocation = self.invoke(member, Request::Lock { lock: 0 });
        self.grant(invocation, token)
    }

    fn release(&mut self, (member, id): Invocation) {
        self.log(member, CoordinationRecord::Releasing { id });
    }

    fn increment(&mut self, member: MemberId, value: i64) {
        self.run(member, Request::Increment, Response::Counter(value));
    }

    fn put(&mut self, member: MemberId, value: Value, previous: Option<Value>) {
        self.run(member, put(value), Response::Written { previous });
    }

    fn get(&mut self, member: MemberId, value: Value) {
        self.run(member, GET, read(value));
    }
}

fn put(value: Value) -> Request {
    Request::Put { key: 0, value }
}

fn read(value: Value) -> Response {
    Response::Read(Some(Entry { value, version: value }))
}

/// Requires that the script passes, and violates exactly `rules` if its argument is `true`.
#[track_caller]
fn assert_detects(rules: &[Rule], script: impl Fn(&mut Script, bool)) {
    for (is_planted, expected) in [(false, &[][..]), (true, rules)] {
        let (mut s, mut report) = (Script::new(), Report::default());
        script(&mut s, is_planted);
        check(&s.history, &mut report);
        assert_eq!(report.violated(), expected, "planted: {is_planted}\n{report}");
    }
}

#[test]
fn grant_before_the_release_violates_mutual_exclusion() {
    assert_detects(&[Rule::MutualExclusion], |s, bad| {
        let first = s.lock(A, 1);
        if !bad {
            s.release(first);
        }
        s.lock(B, 2);
    });
}

#[test]
fn hold_lasts_until_the_last_promise() {
    assert_detects(&[Rule::MutualExclusion], |s, bad| {
        let (member, id) = s.lock(B, 1);
        s.time += LEASE / 2;
        s.log(member, CoordinationRecord::Held { id, from: s.time, until: s.time + LEASE });
        s.time += if bad { LEASE * 3 / 4 } else { LEASE };
        s.lock(A, 2);
    });
}

#[test]
fn tokens_increase_in_the_order_of_the_holds() {
    for bad_token in [4, 5] {
        assert_detects(&[Rule::FencingToken], |s, bad| {
            // The requests overlap, so only the order of the holds reveals the violation.
            let waiter = s.invoke(A, Request::Lock { lock: 0 });
            let first = s.lock(B, 5);
            s.release(first);
            s.grant(waiter, if bad { bad_token } else { 6 });
        });
    }
}

#[test]
fn tokens_of_unused_grants_increase() {
    for bad_token in [4, 5] {
        assert_detects(&[Rule::FencingToken], |s, bad| {
            for token in [5, if bad { bad_token } else { 6 }] {
                s.run(A, Request::Lock { lock: 0 }, Response::Granted { token });
            }
        });
    }
}

#[test]
fn concurrent_increments_return_distinct_values() {
    assert_detects(&[Rule::Counter], |s, bad| {
        let slow = s.invoke(A, Request::Increment);
        s.increment(B, if bad { 1 } else { 2 });
        s.complete(slow, Response::Counter(1));
    });
}

#[test]
fn increments_follow_real_time() {
    assert_detects(&[Rule::Counter], |s, bad| {
        s.increment(A, if bad { 2 } else { 1 });
        s.increment(B, if bad { 1 } else { 2 });
    });
}

#[test]
fn counter_read_is_not_stale() {
    assert_detects(&[Rule::Counter], |s, bad| {
        s.increment(A, 1);
        s.run(B, Request::ReadCounter, Response::Counter(i64::from(!bad)));
    });
}

#[test]
fn only_an_uncertain_increment_explains_a_skipped_value() {
    assert_detects(&[Rule::Counter], |s, bad| {
        let failure = if bad { Response::NotApplied } else { Response::MaybeApplied };
        s.run(A, Request::Increment, failure);
        s.increment(B, 2);
        s.invoke(C, Request::Increment);
    });
}

#[test]
fn counter_and_map_never_reset() {
    assert_detects(&[Rule::Counter, Rule::Map], |s, bad| {
        s.increment(A, 1);
        s.put(A, 1, None);
        s.increment(A, if bad { 1 } else { 2 });
        s.run(A, GET, if bad { Response::Read(None) } else { read(1) });
    });
}

#[test]
fn map_read_is_not_stale() {
    assert_detects(&[Rule::Map], |s, bad| {
        s.put(A, 1, None);
        s.put(A, 2, Some(1));
        s.get(B, if bad { 1 } else { 2 });
    });
}

#[test]
fn map_read_does_not_precede_its_write() {
    assert_detects(&[Rule::Map], |s, bad| {
        let early = (!bad).then(|| s.invoke(A, put(1)));
        s.get(B, 1);
        let write = early.unwrap_or_else(|| s.invoke(A, put(1)));
        s.complete(write, Response::Written { previous: None });
    });
}

#[test]
fn two_writes_do_not_replace_the_same_value() {
    assert_detects(&[Rule::Map], |s, bad| {
        let slow = s.invoke(A, put(1));
        s.put(B, 2, (!bad).then_some(1));
        s.complete(slow, Response::Written { previous: None });
    });
}

#[test]
fn write_that_failed_for_certain_is_not_visible() {
    for write in [put(1), Request::Replace { key: 0, expected: None, value: 1 }] {
        assert_detects(&[Rule::Map], |s, bad| {
            s.run(A, write, if bad { Response::NotApplied } else { Response::MaybeApplied });
            s.get(B, 1);
        });
    }
}

#[test]
fn observed_uncertain_write_does_not_vanish() {
    assert_detects(&[Rule::Map], |s, bad| {
        s.run(A, put(9), Response::MaybeApplied);
        s.put(B, 1, None);
        s.get(B, 9);
        s.put(B, 10, Some(if bad { 1 } else { 9 }));
    });
}

#[test]
fn conditional_write_is_refused_only_after_a_change() {
    assert_detects(&[Rule::Map], |s, bad| {
        s.put(A, 1, None);
        s.invoke(B, put(2));
        let replace = Request::Replace { key: 0, expected: Some(1), value: 3 };
        s.run(A, replace, read(if bad { 1 } else { 2 }));
    });
}

#[test]
fn versions_increase_with_every_write() {
    for bad_version in [4, 5] {
        assert_detects(&[Rule::MapVersion], |s, bad| {
            s.put(A, 5, None);
            s.get(A, 5);
            s.put(A, 6, Some(5));
            let version = if bad { bad_version } else { 6 };
            s.run(A, GET, Response::Read(Some(Entry { value: 6, version })));
        });
    }
}

#[test]
fn store_id_never_changes() {
    assert_detects(&[Rule::StateLoss], |s, bad| {
        s.status(B, None, 0);
        s.status(B, Some(if bad { "second" } else { "first" }), 0);
    });
}

#[test]
fn no_status_counts_a_state_loss() {
    assert_detects(&[Rule::StateLoss], |s, bad| s.status(B, Some("first"), u64::from(bad)));
}

#[test]
fn no_operation_reports_a_state_loss() {
    assert_detects(&[Rule::StateLoss], |s, bad| {
        s.run(A, Request::Increment, if bad { Response::StateLost } else { Response::NotApplied });
    });
}

#[test]
fn too_few_successes_of_any_kind_fail_the_run() {
    for lacking in 0..4 {
        assert_detects(&[Rule::Progress], |s, bad| {
            s.history.scenario.rounds = 1;
            let range =
                |kind| 1..=MIN_SUCCESSES_PER_ROUND as u64 - u64::from(bad && kind == lacking);
            for token in range(0) {
                let hold = s.lock(A, token);
                s.release(hold);
            }
            range(1).for_each(|value| s.increment(A, value as i64));
            range(2).for_each(|_| s.run(A, GET, Response::Read(None)));
            range(3).for_each(|value| s.put(A, value, Some(value - 1).filter(|v| *v > 0)));
        });
    }
}
