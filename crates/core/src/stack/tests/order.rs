//! The order in which the run loop processes work.

use super::*;
use crate::{FlowEvent, MembershipEvent};

#[test]
fn emissions_precede_the_passed_message() {
    let mut run = Builder::new()
        .layer("1", EVERYTHING, |call, cx| {
            if let Call::Down(m) = call {
                let n = number(m);
                cx.send_down(numbered(n * 10));
                cx.send_down(numbered(n * 10 + 1));
            }
            Flow::Pass
        })
        .passive("2")
        .start();
    run.send(5);
    assert_eq!(run.calls(), ["1 down 5", "0 down 50", "0 down 51", "0 down 5"]);
}

#[test]
fn emissions_are_processed_depth_first() {
    let double = |factor: i64| {
        move |call: Call<'_>, cx: &mut Cx<'_>| {
            if let Call::Down(m) = call {
                cx.send_down(numbered(number(m) * factor));
            }
            Flow::Pass
        }
    };
    let mut run = Builder::new()
        .layer("1", EVERYTHING, double(10))
        .layer("2", EVERYTHING, double(100))
        .passive("3")
        .start();
    run.send(1);
    let bottom: Vec<String> = run.calls().into_iter().filter(|c| c.starts_with('0')).collect();
    assert_eq!(bottom, ["0 down 1000", "0 down 100", "0 down 10", "0 down 1"]);
}

#[test]
fn emission_below_does_not_reorder_messages() {
    let mut run = Builder::new()
        .layer("1", EVERYTHING, |call, cx| {
            if let Call::Down(_) = call {
                cx.raise(Dir::Up, FlowEvent::Writable);
            }
            Flow::Pass
        })
        .layer("2", EVERYTHING, |call, cx| {
            if let Call::Down(m) = call {
                for n in [1, 2, 3] {
                    cx.send_down(numbered(n));
                }
                *m = Message::default();
                return Flow::Stop;
            }
            Flow::Pass
        })
        .passive("3")
        .start();
    run.send(9);
    let bottom: Vec<String> = run.calls().into_iter().filter(|c| c.starts_with('0')).collect();
    assert_eq!(bottom, ["0 down 1", "0 down 2", "0 down 3"]);
}

#[test]
fn upward_batches_and_events_keep_emission_order() {
    let mut run = Builder::new()
        .layer("1", EVERYTHING, |call, cx| {
            if let Call::Timer(_) = call {
                cx.deliver_up(batch(1));
                cx.raise(Dir::Up, FlowEvent::Writable);
                cx.deliver_up(batch(2));
            } else if let Call::Start = call {
                cx.arm(TimerKey(1), at(1));
            }
            Flow::Pass
        })
        .layer("2", EVERYTHING, |call, cx| {
            if let Call::Up(_) = call {
                cx.raise(Dir::Up, MembershipEvent::AnnounceView);
            }
            Flow::Pass
        })
        .passive("3")
        .start();
    run.advance(1, false);
    let top: Vec<String> = run.calls().into_iter().filter(|c| c.starts_with('3')).collect();
    assert_eq!(top, ["3 Up announce", "3 up 1", "3 Up writable", "3 Up announce", "3 up 2"]);
}

/// The script of a bottom layer that loops every message back.
fn loops_back(call: Call<'_>, cx: &mut Cx<'_>) -> Flow {
    if let Call::Down(m) = call {
        cx.loopback(m.clone());
        take(m, cx);
        return Flow::Stop;
    }
    Flow::Pass
}

#[test]
fn loopback_follows_all_other_work() {
    let mut run = Builder::default()
        .layer("0", EVERYTHING, loops_back)
        .layer("1", EVERYTHING, |call, cx| {
            if let Call::Down(m) = call {
                let n = number(m);
                if n < 10 {
                    cx.send_down(numbered(n + 10));
                }
            }
            Flow::Pass
        })
        .passive("2")
        .start();
    run.send(1);
    let expected = ["1 down 1", "0 down 11", "0 down 1", "1 up 11+1", "2 up 11+1"];
    assert_eq!(run.calls(), expected);
}

#[test]
fn loopback_of_submit_sends_is_batched_by_class() {
    let mut run = Builder::default().layer("0", EVERYTHING, loops_back).passive("1").start();
    let mut urgent = numbered(3);
    urgent.flags |= crate::wire::Flags::OOB;
    run.send_all([numbered(1), numbered(2), urgent, numbered(4)]);
    let down = ["0 down 1", "0 down 2", "0 down 3", "0 down 4"];
    let up = ["1 up 1+2", "1 up 3", "1 up 4"];
    assert_eq!(run.calls(), [&down[..], &up[..]].concat());
}

#[test]
fn running_layer_is_not_reentered() {
    let mut run = Builder::default()
        .layer("0", EVERYTHING, |call, cx| {
            if let Call::Event(Dir::Down, Event::Flow(FlowEvent::Writable)) = call {
                cx.raise(Dir::Up, MembershipEvent::AnnounceView);
            }
            Flow::Pass
        })
        .layer("1", EVERYTHING, |call, cx| {
            if let Call::Timer(_) = call {
                cx.raise(Dir::Down, FlowEvent::Writable);
            } else if let Call::Start = call {
                cx.arm(TimerKey(1), at(1));
            }
            Flow::Pass
        })
        .start();
    run.advance(1, false);
    let expected = ["1 timer 1", "1 done", "0 Down writable", "0 done", "1 Up announce", "1 done"];
    assert_eq!(run.calls_and_returns(), expected);
}
