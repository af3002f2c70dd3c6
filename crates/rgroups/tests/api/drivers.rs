//! A test suite that runs against every driver.
#![cfg(unix)]

use crate::common::{Kind, TIMEOUT, config, number, numbered};
use rgroups::rpc::{CallOptions, Targets};
use rgroups::{
    AckOptions, Channel, CloseError, Config, Driver, Event, Events, Message, Pump, Step,
};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
enum Mode {
    Driver(Driver),
    /// [`Pump::pump`] on a thread.
    Pumped,
    /// [`Pump::step`] in an event loop of the test.
    Stepped,
}

fn event_loop(mut pump: Pump, mut on_step: impl FnMut(&Pump)) {
    let mut poll = mio::Poll::new().expect("a poll");
    let fd = pump.as_raw_fd();
    let source = &mut mio::unix::SourceFd(&fd);
    poll.registry().register(source, mio::Token(0), mio::Interest::READABLE).expect("registered");
    let mut events = mio::Events::with_capacity(1);
    while let Step::Wait(deadline) = pump.step() {
        on_step(&pump);
        let _ =
            poll.poll(&mut events, deadline.map(|at| at.saturating_duration_since(Instant::now())));
    }
}

async fn join(mode: Mode, config: &Config) -> (Channel, Events) {
    let runtime_thread = std::thread::current().id();
    let builder = Channel::builder(config.clone()).serve_bytes("echo", move |_, args| async move {
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(std::thread::current().id(), runtime_thread);
        Ok(args)
    });
    if let Mode::Driver(driver) = mode {
        return builder.driver(driver).connect("drivers").await.expect("joins");
    }
    let (mut pump, events) = builder.connect_pumped("drivers").expect("binds");
    let (joined, channel) = tokio::sync::oneshot::channel();
    let mut joined = Some(joined);
    let mut report = move |pump: &Pump| {
        if let Some((channel, joined)) = pump.channel().and_then(|c| Some((c, joined.take()?))) {
            let _ = joined.send(channel);
        }
    };
    std::thread::spawn(move || match mode {
        Mode::Stepped => event_loop(pump, report),
        _ => {
            while pump.pump(TIMEOUT) {
                report(&pump);
            }
        }
    });
    (channel.await.expect("joins"), events)
}

async fn pair(mode: Mode, kind: Kind) -> [(Channel, Events); 2] {
    let config = config(kind);
    let members = [join(mode, &config).await, join(mode, &config).await];
    for (channel, _) in &members {
        await_size(channel, 2).await;
    }
    members
}

async fn await_size(channel: &Channel, size: usize) {
    let mut views = channel.views();
    while views.latest().members().len() != size {
        let changed = tokio::time::timeout(TIMEOUT, views.next()).await;
        let Ok(Some(_)) = changed else {
            panic!("expected {size} members, the view is {:?}", views.latest());
        };
    }
}

/// Sends more than the credit, so that the sender has to wait for the receiver.
async fn delivers_in_order_under_backpressure(mode: Mode, kind: Kind) {
    const COUNT: u32 = 1_000;
    let [(a, a_events), (_b, mut events)] = pair(mode, kind).await;
    drop(a_events);
    let sending = tokio::spawn(async move {
        for n in 0..COUNT {
            a.send(Message::multicast(numbered(n, 10_000))).await.expect("sent");
        }
        a
    });
    let mut next = 0;
    while next < COUNT {
        if let Event::Message(m) = events.next().await.expect("open") {
            assert_eq!(number(&m).1, next);
            next += 1;
        }
    }
    sending.await.expect("no panic");
}

/// The handler uses a tokio timer, and so needs the ambient runtime.
async fn serves_rpcs_on_the_ambient_runtime(mode: Mode, kind: Kind) {
    let [(a, _a_events), (b, _b_events)] = pair(mode, kind).await;
    let to = Targets::from(b.address());
    let responses = a.call_bytes(to, "echo", "ping", CallOptions::default()).await;
    assert_eq!(responses.expect("sent").ok().count(), 1);
}

/// Only the driver's timer can end this wait, as there is no other input.
async fn fires_timers_while_idle(mode: Mode, kind: Kind) {
    let [(a, _a_events), (b, _unread)] = pair(mode, kind).await;
    let options = AckOptions::default().with_timeout(Duration::from_millis(50));
    let outcome = a.send_and_wait(Message::unicast(b.address(), "x"), options).await.expect("sent");
    assert_eq!(outcome.missing, [b.address()]);
}

async fn leaves_gracefully(mode: Mode, kind: Kind) {
    let [(a, _a_events), (b, _b_events)] = pair(mode, kind).await;
    assert_eq!(a.close().await, Ok::<_, CloseError>(()));
    await_size(&b, 1).await;
}

#[track_caller]
fn run(kind: Kind, test: impl Future<Output = ()>) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let result = runtime.block_on(async { tokio::time::timeout(TIMEOUT * 3, test).await });
    assert!(result.is_ok(), "timed out on {kind:?}");
}

fn suite(mode: Mode) {
    for kind in [Kind::Udp, Kind::Tcp, Kind::InProcess] {
        run(kind, delivers_in_order_under_backpressure(mode, kind));
        run(kind, serves_rpcs_on_the_ambient_runtime(mode, kind));
        run(kind, fires_timers_while_idle(mode, kind));
        run(kind, leaves_gracefully(mode, kind));
    }
}

#[test]
fn thread_driver() {
    suite(Mode::Driver(Driver::Thread));
}

#[test]
fn tokio_driver() {
    suite(Mode::Driver(Driver::Tokio));
}

#[test]
fn pump() {
    suite(Mode::Pumped);
}

#[test]
fn pump_in_an_event_loop() {
    suite(Mode::Stepped);
}

#[test]
fn tokio_driver_uses_its_thread_outside_a_runtime() {
    let builder = Channel::builder(config(Kind::InProcess)).driver(Driver::Tokio);
    rgroups::block_on(builder.connect("drivers")).expect("joins");
}

/// Calls `a` until one of its turns has run on the calling thread, which shows
/// that the member is lent to the runtime. `threads` receives the threads that run its turns.
async fn until_lent(a: &Channel, threads: &std::sync::mpsc::Receiver<std::thread::ThreadId>) {
    let deadline = Instant::now() + TIMEOUT;
    while !threads.try_iter().any(|id| id == std::thread::current().id()) {
        assert!(Instant::now() < deadline, "no turn has run on the runtime");
        let responses = a.call_bytes(a.address(), "thread", "", CallOptions::default()).await;
        responses.expect("sent").require_all().expect("answered");
    }
}

/// Returns a member that is lent to `runtime`, and a second one on its own thread.
fn lent_pair(runtime: &tokio::runtime::Runtime, config: &Config) -> [(Channel, Events); 2] {
    let (report, threads) = std::sync::mpsc::channel();
    let lent = Channel::builder(config.clone()).serve_on_driver_thread().serve_bytes(
        "thread",
        move |_, args| {
            let _ = report.send(std::thread::current().id());
            std::future::ready(Ok(args))
        },
    );
    runtime.block_on(async {
        let a = lent.connect("drivers").await.expect("joins");
        let b = join(Mode::Driver(Driver::Thread), config).await;
        await_size(&a.0, 2).await;
        until_lent(&a.0, &threads).await;
        [a, b]
    })
}

fn one_thread() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Asserts that `a` still acknowledges the messages of `b`, in the view that both had before.
fn assert_responsive(a: &Channel, b: &Channel, view: rgroups::ViewId) {
    let options = AckOptions::default().with_level(rgroups::SyncLevel::OnReceive);
    let outcome = rgroups::block_on(b.send_and_wait(Message::unicast(a.address(), "x"), options));
    assert_eq!(outcome.expect("sent").missing, []);
    assert_eq!((a.view().id(), b.view().id()), (view, view));
}

#[test]
fn member_stays_in_the_view_while_its_runtime_is_blocked() {
    std::thread::scope(|scope| {
        for kind in [Kind::Udp, Kind::Tcp] {
            scope.spawn(move || {
                let runtime = one_thread();
                let [(a, _a_events), (b, _b_events)] = lent_pair(&runtime, &config(kind));
                let view = a.view().id();
                runtime.block_on(async { std::thread::sleep(Duration::from_secs(30)) });
                assert_responsive(&a, &b, view);
            });
        }
    });
}

/// If a datagram did not wake the task, only the member's thread would read it.
#[test]
fn datagrams_wake_the_runtime_that_has_borrowed_the_member() {
    let (runtime, config) = (one_thread(), config(Kind::Udp));
    let (report, threads) = std::sync::mpsc::channel();
    let lent = Channel::builder(config.clone()).serve_on_driver_thread().serve_bytes(
        "thread",
        move |_, args| {
            let _ = report.send(std::thread::current().id());
            std::future::ready(Ok(args))
        },
    );
    runtime.block_on(async {
        let a = lent.join("drivers").await.expect("joins");
        let (b, _events) = join(Mode::Driver(Driver::Thread), &config).await;
        await_size(&a, 2).await;
        for targets in [Targets::from(a.address()), Targets::All] {
            let (deadline, mut in_a_row) = (Instant::now() + TIMEOUT, 0);
            until_lent(&a, &threads).await;
            while in_a_row < 10 {
                assert!(Instant::now() < deadline, "the thread handles requests to {targets:?}");
                let responses =
                    b.call_bytes(targets.clone(), "thread", "", CallOptions::default()).await;
                assert_eq!(responses.expect("sent").ok().count(), 1);
                let on_runtime = threads.try_iter().last() == Some(std::thread::current().id());
                in_a_row = if on_runtime { in_a_row + 1 } else { 0 };
            }
        }
    });
}

#[test]
fn member_survives_the_shutdown_of_its_runtime() {
    for kind in [Kind::Udp, Kind::Tcp, Kind::InProcess] {
        let runtime = one_thread();
        let [(a, _a_events), (b, _b_events)] = lent_pair(&runtime, &config(kind));
        let view = a.view().id();
        drop(runtime);
        assert_responsive(&a, &b, view);
        assert_eq!(rgroups::block_on(a.close()), Ok(()));
    }
}

#[test]
fn tokio_driver_uses_its_thread_if_the_runtime_has_no_io_driver() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let mode = Mode::Driver(Driver::Tokio);
    runtime.expect("a runtime").block_on(serves_rpcs_on_the_ambient_runtime(mode, Kind::Tcp));
}

/// The sender still has more than half of its credit, and makes no further request.
#[test]
fn credit_grant_reopens_the_send_window_of_an_idle_sender() {
    let config = config(Kind::InProcess).set("MFC", "max_credits", "100000");
    let config = config.and_then(|c| c.set("MFC", "min_threshold", "0.9")).expect("valid");
    let mut members = crate::common::cluster(&config, 2);
    let sender = members[0].ch.clone();
    let full = sender.gauges().multicast_window;
    rgroups::block_on(sender.send(Message::multicast(vec![0; 30_000]))).expect("sent");
    members.iter_mut().for_each(|member| drop(crate::common::message(member)));
    assert!(sender.gauges().multicast_window <= full - 30_000);
    // The next read marks the message as consumed.
    members.iter_mut().for_each(|member| drop(member.events.try_next()));
    let deadline = Instant::now() + TIMEOUT;
    while sender.gauges().multicast_window < full {
        assert!(Instant::now() < deadline, "{:?}", sender.gauges());
        std::thread::sleep(Duration::from_millis(5));
    }
}
