//! Tests that the application receives `FlushIncomplete` if the surviving members cannot agree on
//! the last multicasts of a crashed member.

use crate::common;

use common::{Kind, TIMEOUT, await_view, config, join, next};
use rgroups::{Channel, Config, Event, Events, Pump, View};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Joins a member that runs only while the test calls [`Pump::pump`], so that it can be paused.
fn join_manually_driven(config: &Config, name: &str) -> (Pump, Events) {
    let builder = Channel::builder(config.clone()).name(name);
    let (mut pump, events) = builder.connect_pumped("test").expect("prepared");
    let end = Instant::now() + TIMEOUT;
    while pump.channel().is_none() {
        pump.pump(Duration::from_millis(5));
        assert!(Instant::now() < end, "{name} joins");
    }
    (pump, events)
}

#[test]
fn unresponsive_survivor_causes_flush_incomplete() {
    // Retry: on a busy host another member may also be late, or the paused member may be excluded
    // first.
    assert!((0..3).any(|_| crash_with_paused_survivor()));
}

/// Crashes A while C is paused. Returns whether B receives `FlushIncomplete` for A.
fn crash_with_paused_survivor() -> bool {
    let config = config(Kind::Tcp);
    let (mut a, a_events) = join_manually_driven(&config, "A");
    let departed = a.channel().expect("joined").address();
    let crash = Arc::new(AtomicBool::new(false));
    let crashed = Arc::clone(&crash);
    let a = std::thread::spawn(move || {
        while !crashed.load(Ordering::Relaxed) {
            a.pump(Duration::from_millis(5));
        }
    });
    let mut b = join(&config, "B");
    let (paused, c_events) = join_manually_driven(&config, "C");
    // C is not pumped from here on. D monitors A, which is dropped without leaving.
    let d = join(&config, "D");
    let complete = |v: &View| v.members().len() == 4;
    assert!(complete(&await_view(&mut b, complete)));
    std::thread::sleep(Duration::from_millis(500));
    crash.store(true, Ordering::Relaxed);
    a.join().expect("the pump thread finishes");
    let mut reported = false;
    loop {
        match next(&mut b.events, TIMEOUT) {
            Some(Event::FlushIncomplete { of }) => reported |= of == [departed],
            Some(Event::View(v)) if !v.members().contains(&departed) => break,
            Some(_) => {}
            None => break,
        }
    }
    drop((a_events, c_events, paused, d));
    reported
}
