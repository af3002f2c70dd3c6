//! Tests that flow control works with a `max_credits` of any size (requirement S0-8), and that a
//! group can omit flow control if all its calls are synchronous (S0-14).

use super::*;
use rgroups::{Channel, Config, Event, block_on};
use rgroups_core::SyncLevel;
use rgroups_core::stack::app::SyncEnd;
use rgroups_core::types::send::AckOptions;
use rgroups_sim::cluster::Consumption;
use std::sync::{Arc, Mutex};
use tracing::field::{Field, Visit};
use tracing::{Metadata, Subscriber, span};

crate::tests![
    max_credits_above_32_bit_signed_range_works => "S0-8";
    credit_above_the_memory_budget_warns_once => "S0-8";
    synchronous_calls_are_bounded_without_flow_control => "S0-14";
];

/// With this `max_credits`, UFC in JGroups 5.5.6 has −1,294,967,296 credits and blocks every
/// unicast forever, including the join response (experiment X5 in `catalogue`).
fn max_credits_above_32_bit_signed_range_works() {
    const HUGE: u64 = 3_000_000_000;
    let mut c = group(credits(StackPlan::udp(), HUGE, 0.1), &["A", "B"]);
    let mut sent = Vec::new();
    for (from, to) in [("A", Some("B")), ("B", Some("A")), ("A", None)] {
        sent.push(send(&mut c, from, to, 1_000_000));
    }
    assert!(c.run_until(5 * SECOND, |c| delivered(c, "B").len() == 2));
    assert!(sent.iter().all(|m| is_sent(&c, *m)));
    for pool in [Pool::Multicast, Pool::Unicast] {
        let a = account(&c, "A", pool, "B");
        assert_eq!((a.max, a.balance), (HUGE, HUGE - 1_000_000));
    }
}

/// Collects the warnings that credit exceeds the memory budget (RG0414).
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

/// The fields of one log event, formatted as text.
struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0 += &format!(" {}={value:?}", field.name());
    }
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == tracing::Level::WARN
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Line(String::new());
        event.record(&mut line);
        if line.0.contains("RG0414") {
            self.0.lock().expect("no panic").push(line.0);
        }
    }
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Each of two members grants the other 11 MB of credit: 3 MB for multicasts, 2 MB for unicasts, and twice
/// 3 MB for direct routes. A memory budget of exactly 11 MB causes no warning, and one byte less causes one.
fn credit_above_the_memory_budget_warns_once() {
    let warnings = Warnings::default();
    // Members run on their own threads, so the subscriber must be global. No other test sets one.
    tracing::subscriber::set_global_default(warnings.clone()).expect("no other subscriber");
    let config = Config::in_process().set("MFC", "max_credits", "3M").expect("valid");
    let config = config.set("UFC", "max_credits", "2M").expect("valid");
    let join = |budget| {
        let builder = Channel::builder(config.clone()).memory_budget(budget);
        block_on(builder.connect("credit-limits")).expect("joined")
    };
    let (_first, mut events) = join(u64::MAX);
    let mut members = |n| {
        let view = async {
            while !matches!(events.next().await, Some(Event::View(v)) if v.members().len() == n) {}
        };
        block_on(view);
    };
    let (enough, _) = join(11_000_000);
    members(2);
    block_on(enough.close()).expect("the member leaves");
    // The next member must not join while the previous one is still in the view.
    members(1);
    let (second, _) = join(10_999_999);
    // Closing waits for the log thread, so all warnings have been recorded afterwards.
    block_on(second.close()).expect("the member leaves");
    let logged = warnings.0.lock().expect("no panic").clone();
    let [line] = &logged[..] else { panic!("warned {} times", logged.len()) };
    assert!(line.contains("11000000") && line.contains("10999999"), "{line}");
}

/// Four callers send without flow control, and each send completes when the receiver has consumed
/// the request. The synchronous sends alone throttle the callers.
fn synchronous_calls_are_bounded_without_flow_control() {
    const CALLERS: usize = 4;
    const REQUEST: u64 = 10_000;
    let servers = ["B", "C", "D"];
    let mut c = group(StackPlan::udp().without("MFC").without("UFC"), &["A", "B", "C", "D"]);
    servers.iter().for_each(|s| c.consumption(s, Consumption::Rate(100_000)));
    let bound = CALLERS as u64 * REQUEST * servers.len() as u64;
    let sync = AckOptions { level: SyncLevel::OnDeliver, timeout: None, to: None };
    let (since, end) = (history_len(&c), c.now() + 60 * SECOND);
    let mut calls: Vec<Vec<MessageId>> = vec![Vec::new(); CALLERS];
    let (mut read, mut done) = (since, 0u64);
    while c.now() < end {
        for call in &mut calls {
            if call.is_empty() {
                for s in servers {
                    let m = Outgoing::new(Some(s), REQUEST as usize);
                    let m = Outgoing { sync: Some(sync.clone()), ..m };
                    call.push(c.send("A", &m).expect("A runs"));
                }
            }
        }
        c.run_for(ms(10));
        for f in &c.history().entries[read..] {
            let EventKind::Resolved(m, op_result) = &f.event else { continue };
            let OpResult::Synced(outcome) = op_result else { panic!("{op_result:?}") };
            assert_eq!(outcome.end, SyncEnd::Complete);
            calls.iter_mut().for_each(|call| call.retain(|open| open != m));
            done += 1;
        }
        read = history_len(&c);
        let held = ["unacked_bytes", "waiting_bytes"].map(|g| gauge(&c, "A", g));
        // The margin covers acknowledgements, which are messages too.
        assert!(held[0] + held[1] <= bound + 1_000, "{held:?} at A");
    }
    for s in servers {
        let queued = max_lead(&c, ByteTotal::Delivered(s), ByteTotal::Consumed(s), since);
        assert!(queued <= CALLERS as u64 * REQUEST, "{queued} at {s}");
    }
    // Each server consumes 100 kB/s, which is 10 requests per second.
    assert!((1_700..=1_800).contains(&done), "{done} requests");
}
