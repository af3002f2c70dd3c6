//! Backpressure from the application: how much is buffered while events are not read, and how the
//! stall is reported.

mod common;

use common::{Kind, Member, TIMEOUT, cluster, config, join, message, numbered, numbers};
use rgroups::{AckOptions, Channel, Message, block_on};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};
use tracing::field::{Field, Visit};
use tracing::{Metadata, Subscriber, span};

const CREDITS: u64 = 2_000_000;

/// The minimum credit that flow control charges for a message, in bytes.
const MIN_COST: u64 = 128;

/// Returns a test configuration whose multicast credit is [`CREDITS`] bytes.
fn config_with_small_credit(kind: Kind) -> rgroups::Config {
    config(kind).set("MFC", "max_credits", "2M").expect("valid")
}

/// Waits until `progress` has been silent for 700 ms, and returns its last value.
fn await_stall(progress: &mpsc::Receiver<u32>) -> u32 {
    let mut last = 0;
    while let Ok(n) = progress.recv_timeout(Duration::from_millis(700)) {
        last = n;
    }
    last
}

/// Returns what `m` buffers from `from`: the delivered but unconsumed bytes, and the number of
/// messages that are received but not yet delivered.
fn buffered(m: &Channel, from: rgroups::Address) -> (u64, u64) {
    let inspection = block_on(m.inspect()).expect("open");
    let account = inspection.multicast_credits.iter().find(|c| c.peer == from).expect("a member");
    let windows = inspection.windows.iter().filter(|w| w.kind == "multicast" && w.peer == from);
    let waiting = windows.map(|w| (w.received - w.delivered) as u64).sum();
    (account.unconsumed, waiting)
}

/// At most the credit plus one message is buffered between the socket and the application.
fn unread_bytes_are_bounded_by_the_credit(kind: Kind, count: u32, size: usize) {
    let mut members = cluster(&config_with_small_credit(kind), 2);
    let (a, mut b) = (members.remove(0), members.remove(0));
    let Member { ch, mut events } = a;
    let reader = thread::spawn(move || while block_on(events.next()).is_some() {});
    let (progress, sent) = mpsc::channel();
    let from = ch.address();
    let sender = thread::spawn({
        let ch = ch.clone();
        move || {
            for n in 1..=count {
                block_on(ch.send(Message::multicast(numbered(n, size)))).expect("sent");
                let _ = progress.send(n);
            }
        }
    });
    let cost = (size as u64).max(MIN_COST);
    let sent_count = await_stall(&sent);
    assert!(sent_count < count, "the sender waits");
    assert!(u64::from(sent_count) * cost > CREDITS / 2, "blocked early: {sent_count}");
    let (unconsumed, waiting) = buffered(&b.ch, from);
    let total = unconsumed + waiting * cost;
    assert!(total <= CREDITS + cost, "{total} bytes held, {unconsumed} of them delivered");
    let queued = b.ch.gauges().unconsumed_bytes;
    assert!(queued <= CREDITS + cost, "{queued} bytes queued");
    let numbers_read: Vec<u32> =
        numbers(&mut b, count as usize).into_iter().map(|(_, n)| n).collect();
    assert_eq!(numbers_read, (1..=count).collect::<Vec<_>>(), "nothing is lost");
    sender.join().expect("all sent");
    block_on(ch.close()).expect("left");
    reader.join().expect("ended");
}

#[test]
fn unread_large_udp_messages_are_bounded_by_the_credit() {
    unread_bytes_are_bounded_by_the_credit(Kind::Udp, 400, 20_000);
}

#[test]
fn unread_large_tcp_messages_are_bounded_by_the_credit() {
    unread_bytes_are_bounded_by_the_credit(Kind::Tcp, 400, 20_000);
}

#[test]
fn unread_tiny_messages_are_bounded_by_the_credit() {
    unread_bytes_are_bounded_by_the_credit(Kind::Udp, 40_000, 4);
}

#[test]
fn unread_fragmented_messages_are_bounded_by_the_credit_and_one_message() {
    let kind = Kind::InProcess;
    unread_bytes_are_bounded_by_the_credit(kind, 16, 500_000);
}

/// Collects the warnings of this process as text.
#[derive(Debug, Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0 += &format!("{}={value:?} ", field.name());
    }
}

impl Subscriber for Log {
    fn enabled(&self, m: &Metadata<'_>) -> bool {
        *m.level() == tracing::Level::WARN
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        let mut text = Text(String::new());
        event.record(&mut text);
        self.0.lock().expect("no panic").push(text.0);
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// Sends 100 MB without reading. The sender blocks because it receives its own multicasts.
#[test]
fn self_blocked_sender_is_warned_and_resumes_on_read() {
    let log = Log::default();
    tracing::subscriber::set_global_default(log.clone()).expect("the only subscriber");
    let mut a = join(&config_with_small_credit(Kind::InProcess), "unread-events");
    let ch = a.ch.clone();
    let (progress, sent) = mpsc::channel();
    let sender = thread::spawn(move || {
        for n in 1..=1000 {
            block_on(ch.send(Message::multicast(numbered(n, 100_000)))).expect("sent");
            let _ = progress.send(n);
        }
    });
    let sent_count = await_stall(&sent);
    let state = (
        buffered(&a.ch, a.ch.address()),
        a.ch.gauges(),
        block_on(a.ch.inspect()).map(|i| i.multicast_credits),
    );
    assert!(sent_count < 60, "exceeds the credit plus the overdraft: {sent_count}: {state:?}");
    let end = Instant::now() + TIMEOUT;
    while a.ch.gauges().blocked_on != [a.ch.address()] {
        assert!(Instant::now() < end, "{:?}", a.ch.gauges());
        thread::sleep(Duration::from_millis(10));
    }
    // Another thread emits the warning, so it can appear after the gauge.
    let own = loop {
        let logged = log.0.lock().expect("no panic").clone();
        if let Some(own) = logged.iter().find(|l| l.contains("unread-events")) {
            break own.clone();
        }
        assert!(Instant::now() < end, "no warning was logged: {logged:?}");
        thread::sleep(Duration::from_millis(10));
    };
    assert!(own.contains("RG0410") && own.contains("is not being polled"), "{own}");
    assert_eq!(numbers(&mut a, 1000).len(), 1000);
    sender.join().expect("all sent");
}

#[test]
fn synchronous_send_from_the_reading_task_completes() {
    let mut members = cluster(&config(Kind::Udp), 2);
    let (mut a, mut b) = (members.remove(0), members.remove(0));
    let reader = thread::spawn(move || {
        for _ in 0..20 {
            message(&mut b);
        }
        b.events.try_next();
        b
    });
    for n in 0..20 {
        let sent = a.ch.send_and_wait(Message::multicast(numbered(n, 1000)), AckOptions::default());
        let outcome = block_on(sent).expect("open");
        assert!(outcome.is_complete(), "{outcome:?}");
        message(&mut a);
    }
    reader.join().expect("all read");
}

/// Each member waits for the other to read and neither does, so both sends time out.
#[test]
fn mutually_blocked_synchronous_sends_time_out() {
    let members = cluster(&config(Kind::InProcess), 2);
    let addresses: Vec<_> = members.iter().map(|m| m.ch.address()).collect();
    let sync = AckOptions::default().with_timeout(Duration::from_secs(1));
    let wait = |m: &Member| {
        let (ch, sync) = (m.ch.clone(), sync.clone());
        thread::spawn(move || block_on(ch.send_and_wait(Message::multicast("x"), sync)))
    };
    let waits: Vec<_> = members.iter().map(wait).collect();
    for (i, w) in waits.into_iter().enumerate() {
        let outcome = w.join().expect("ends").expect("open");
        assert_eq!(outcome.missing, [addresses[1 - i]], "{outcome:?}");
    }
}
