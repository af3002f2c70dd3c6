//! Tokens, timers, group state, and starting and stopping a stack.

use super::*;
use crate::MembershipEvent;

#[test]
fn a_resolved_token_reaches_its_owner() {
    let mut run = Builder::new()
        .passive("1")
        .layer("2", EVERYTHING, |call, cx| {
            match call {
                Call::Start => cx.arm(TimerKey(1), at(1)),
                Call::Timer(_) => {
                    let mut m = numbered(4);
                    m.token = Some(cx.own_token(44));
                    cx.send_down(m);
                }
                _ => {}
            }
            Flow::Pass
        })
        .start();
    run.advance(1, false);
    assert_eq!(run.calls(), ["2 timer 1", "1 down 4", "0 down 4", "2 sent 44 true"]);
    assert_eq!(run.stack.tokens_outstanding(), 0);
}

#[test]
fn application_operation_completes_once() {
    let mut run = Builder::new().passive("1").start();
    run.send_as(1, Some(3));
    let events: Vec<AppEvent> = core::iter::from_fn(|| run.stack.poll_app()).collect();
    let [AppEvent::Resolved { op: OpId(3), result: OpResult::Sent }] = &events[..] else {
        panic!("expected one result, got {events:?}");
    };
}

#[test]
fn deferrable_timers_wait_while_input_is_left() {
    let armed = |call: Call<'_>, cx: &mut Cx<'_>| {
        if let Call::Start = call {
            cx.arm(TimerKey(1), at(1));
        }
        Flow::Pass
    };
    let deferrable = Interests { deferrable_timers: true, ..NOTHING };
    let mut run = Builder::new().layer("1", deferrable, armed).layer("2", NOTHING, armed).start();
    run.advance(1, true);
    assert_eq!(run.calls(), ["2 timer 1"]);
    run.advance(1, false);
    assert_eq!(run.calls(), ["1 timer 1"]);
}

#[test]
fn a_timer_disarmed_by_an_earlier_one_does_not_fire() {
    let mut run = Builder::new()
        .layer("1", NOTHING, |call, cx| {
            match call {
                Call::Start => {
                    cx.arm(TimerKey(1), at(1));
                    cx.arm(TimerKey(2), at(1));
                    cx.arm(TimerKey(3), at(1));
                }
                Call::Timer(TimerKey(1)) => {
                    cx.disarm(TimerKey(2));
                    cx.arm(TimerKey(3), at(5));
                }
                _ => {}
            }
            Flow::Pass
        })
        .start();
    run.advance(1, false);
    assert_eq!(run.calls(), ["1 timer 1"]);
    assert_eq!(run.stack.poll_deadline(), Some(at(5)));
}

#[test]
fn timer_rearmed_for_now_fires_once_per_turn() {
    let mut run = Builder::new()
        .layer("1", NOTHING, |call, cx| {
            if let Call::Start | Call::Timer(_) = call {
                cx.arm(TimerKey(1), at(0));
            }
            Flow::Pass
        })
        .start();
    run.advance(1, false);
    assert_eq!(run.calls(), ["1 timer 1"]);
}

#[test]
fn end_turn_runs_from_the_top_down() {
    let mut run = Builder::new()
        .layer("1", EVERYTHING, |call, cx| {
            if let Call::EndTurn = call {
                cx.send_down(numbered(1));
            }
            Flow::Pass
        })
        .passive("2")
        .start();
    run.stack.end_turn(Time::ZERO);
    assert_eq!(run.calls(), ["2 end", "1 end", "0 down 1", "0 end"]);
}

#[test]
fn group_change_is_visible_only_to_the_next_layer() {
    let seen = Log::default();
    let record = {
        let seen = Arc::clone(&seen);
        move |label: &str, cx: &Cx<'_>| {
            seen.lock().unwrap().push(format!("{label} {}", cx.group().members().len()));
        }
    };
    let below = record.clone();
    let mut run = Builder::new()
        .layer("1", EVERYTHING, move |call, cx| {
            if let Call::Event(Dir::Down, Event::Membership(MembershipEvent::View(_))) = call {
                below("below", cx);
            }
            Flow::Pass
        })
        .layer("2", EVERYTHING, move |call, cx| {
            match call {
                Call::Start => cx.arm(TimerKey(1), at(1)),
                Call::Timer(_) => {
                    let v = view(1, &[1, 2]);
                    cx.change(GroupChange::View(Some(Arc::clone(&v))));
                    record("writer", cx);
                    cx.raise(
                        Dir::Down,
                        MembershipEvent::View(crate::ViewChange::new(None, v, cx.local())),
                    );
                }
                _ => {}
            }
            Flow::Pass
        })
        .start();
    run.advance(1, false);
    assert_eq!(*seen.lock().unwrap(), ["writer 0", "below 2"]);
}

#[test]
fn layers_start_from_the_bottom_and_stop_from_the_top() {
    let mut run = Builder::new().passive("1").build();
    run.connect();
    run.stack.stop(Time::ZERO);
    let expected = ["0 start", "1 start", "1 Down connect", "0 Down connect", "1 stop", "0 stop"];
    assert_eq!(run.calls(), expected);
}

#[test]
fn stopped_stack_has_no_timers_and_ignores_packets() {
    let mut run = Builder::new()
        .layer("1", NOTHING, |call, cx| {
            if let Call::Start | Call::Stop = call {
                cx.arm(TimerKey(1), at(1));
            }
            Flow::Pass
        })
        .start();
    run.stack.stop(Time::ZERO);
    let _ = run.calls();
    run.packet();
    run.advance(9, false);
    assert_eq!(run.calls(), [] as [String; 0]);
    assert_eq!(run.stack.poll_deadline(), None);
}

#[test]
fn nothing_is_received_before_the_start() {
    let mut run = Builder::new().passive("1").build();
    run.packet();
    assert_eq!(run.calls(), [] as [String; 0]);
}
