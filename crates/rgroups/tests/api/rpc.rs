//! RPC between members of one process.
//!
//! `config(kind)` returns an isolated configuration for one transport, `join` and `cluster` start
//! members with it, and a `Member` is a channel (`ch`) with its events. The *driver* runs a
//! member's event loop. A *pumped* member has no thread of its own, and runs only when the
//! application calls its `Pump`.
#![cfg(feature = "rpc")]

use crate::common;

use common::{Kind, Member, TIMEOUT, await_view, cluster, config, message};
use rgroups::rpc::{CallOptions, Caller, Dispatcher, Filter, RpcError, ValueCall, Wait};
use rgroups::{Flags, Message, ObjectValue, SendError, block_on};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

fn members(n: usize) -> Vec<Member> {
    cluster(&config(Kind::InProcess), n)
}

fn options() -> CallOptions {
    CallOptions { timeout: TIMEOUT, ..CallOptions::default() }
}

/// Never completes. It stores its wakers to keep the handler's task alive: an executor may drop a
/// task that can no longer be woken, which would fail the RPC instead of leaving it pending.
async fn never<T>() -> T {
    static WAKERS: Mutex<Vec<Waker>> = Mutex::new(Vec::new());
    poll_fn(|cx| {
        WAKERS.lock().expect("not poisoned").push(cx.waker().clone());
        Poll::Pending
    })
    .await
}

/// Returns a dispatcher with handlers that add, fail, panic and hang.
fn adder(m: &Member) -> Dispatcher {
    Dispatcher::builder(&m.ch)
        .handle("add", |_: Caller, (a, b): (i64, i64)| async move { Ok(a + b) })
        .handle("fail", |_: Caller, why: String| async move { Err::<(), _>(why) })
        .handle("panic", |_: Caller, n: Option<u32>| async move { Ok(n.expect("a number")) })
        .handle("hang", |_: Caller, (): ()| never::<Result<(), String>>())
        .build()
}

/// Returns the RPC gauge `name` once `good` holds for it, or its last value on timeout.
fn gauge(m: &Member, name: &str, good: impl Fn(u64) -> bool) -> u64 {
    let end = Instant::now() + TIMEOUT;
    loop {
        let inspected = block_on(m.ch.inspect()).expect("open");
        let found = inspected.counters.iter().find(|(l, n, _)| l == "RPC" && n == name);
        let value = found.expect("the gauge exists").2;
        if good(value) || Instant::now() > end {
            return value;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn call_all_returns_responses_in_view_order() {
    for kind in [Kind::InProcess, Kind::Tcp] {
        let group = cluster(&config(kind), 3);
        let all: Vec<Dispatcher> = group.iter().map(adder).collect();
        let sums =
            block_on(all[1].call_all::<_, i64>("add", (2i64, 3i64), options())).expect("sent");
        let five: Vec<_> = group.iter().map(|m| (m.ch.address(), 5)).collect();
        assert_eq!(sums.all_ok(), Ok(five));
    }
}

#[test]
fn excluded_targets_have_no_response() {
    let group = members(3);
    let all: Vec<Dispatcher> = group.iter().map(adder).collect();
    let exclude = vec![group[0].ch.address()];
    let options = CallOptions { exclude, ..options() };
    let sums = block_on(all[0].call_all::<_, i64>("add", (2i64, 3i64), options)).expect("sent");
    let called: Vec<_> = sums.ok().map(|(m, _)| m).collect();
    assert_eq!(called, [group[1].ch.address(), group[2].ch.address()]);
}

#[test]
fn rpc_failures_are_reported_per_member() {
    let group = members(2);
    let (a, _b) = (adder(&group[0]), adder(&group[1]));
    let to = group[1].ch.address();
    let call = |method: &str, args: &str| {
        block_on(a.call::<_, ()>(to, method, args.to_owned(), options()))
    };
    let remote =
        |message: &str| RpcError::Remote { from: to, class: None, message: message.into() };
    assert_eq!(call("fail", "no luck"), Err(remote("no luck")));
    let unknown = RpcError::NoSuchMethod { from: to, method: "nothing".into() };
    assert_eq!(call("nothing", ""), Err(unknown));
    let ended = "the handler panicked or was cancelled before it responded";
    let panicked = block_on(a.call::<_, u32>(to, "panic", None::<u32>, options()));
    assert_eq!(panicked, Err(remote(ended)));
    let Err(RpcError::Remote { message, .. }) = call("add", "no pair of numbers") else {
        panic!("the arguments must not decode")
    };
    assert!(message.starts_with("failed to decode the arguments"), "{message}");
    let sum = block_on(a.call::<_, String>(to, "add", (1i64, 2i64), options()));
    assert!(matches!(sum, Err(RpcError::Decode { .. })), "{sum:?}");
    let non_member = members(1)[0].ch.address();
    let sum = block_on(a.call::<_, i64>(non_member, "add", (1i64, 2i64), options()));
    assert_eq!(sum, Err(RpcError::NotMember(non_member)));
    // The server still responds after all of these failures.
    assert_eq!(block_on(a.call::<_, i64>(to, "add", (1i64, 2i64), options())), Ok(3));
}

#[test]
fn member_without_handlers_returns_no_such_method() {
    let group = members(2);
    let a = adder(&group[0]);
    let to = group[1].ch.address();
    let sum = block_on(a.call::<_, i64>(to, "add", (1i64, 2i64), options()));
    let unknown = RpcError::NoSuchMethod { from: to, method: "add".into() };
    assert_eq!(sum, Err(unknown.clone()));
    let b = adder(&group[1]);
    assert_eq!(block_on(a.call::<_, i64>(to, "add", (1i64, 2i64), options())), Ok(3));
    drop(b);
    let sum = block_on(a.call::<_, i64>(to, "add", (1i64, 2i64), options()));
    assert_eq!(sum, Err(unknown), "handlers are dropped with their dispatcher");
}

/// Returns a single-threaded dispatcher whose handler calls its client back recursively.
fn recursive_dispatcher(m: &Member) -> Dispatcher {
    Dispatcher::builder(&m.ch)
        .threads(1)
        .handle("deep", |caller: Caller, left: u32| async move {
            if left == 0 {
                return Ok(0u32);
            }
            let options = CallOptions { timeout: caller.remaining(), ..CallOptions::default() };
            let rpc = caller.dispatcher().ok_or("the dispatcher is gone")?;
            let below = rpc.call::<_, u32>(caller.from, "deep", left - 1, options).await;
            below.map(|n| n + 1).map_err(|e| e.to_string())
        })
        .build()
}

#[test]
fn nested_rpcs_complete_with_one_thread_per_member() {
    let group = members(2);
    let (a, _b) = (recursive_dispatcher(&group[0]), recursive_dispatcher(&group[1]));
    let to = group[1].ch.address();
    assert_eq!(block_on(a.call::<_, u32>(to, "deep", 100u32, options())), Ok(100));
}

#[test]
fn rpcs_from_one_client_run_concurrently() {
    const CALLS: usize = 5;
    let group = members(2);
    let barrier = Arc::new(tokio::sync::Barrier::new(CALLS));
    // No handler finishes before all have started.
    let handler = move |_: Caller, n: u32| {
        let barrier = Arc::clone(&barrier);
        async move {
            barrier.wait().await;
            Ok(n)
        }
    };
    let a = adder(&group[0]);
    let _b = Dispatcher::builder(&group[1].ch).threads(1).handle("meet", handler).build();
    let to = group[1].ch.address();
    let calls: Vec<_> = (0..CALLS as u32)
        .map(|n| {
            let rpc = a.clone();
            std::thread::spawn(move || block_on(rpc.call::<_, u32>(to, "meet", n, options())))
        })
        .collect();
    for (n, call) in calls.into_iter().enumerate() {
        assert_eq!(call.join().expect("the thread finishes"), Ok(n as u32));
    }
}

#[test]
fn rpc_times_out_if_the_handler_hangs() {
    let group = members(2);
    let (a, b) = (adder(&group[0]), adder(&group[1]));
    let to = group[1].ch.address();
    let timeout = Duration::from_millis(300);
    let began = Instant::now();
    let short = CallOptions { timeout, ..options() };
    let outcome = block_on(a.call::<_, ()>(to, "hang", (), short));
    assert_eq!(outcome, Err(RpcError::Timeout { from: to, sent: true }));
    assert!(began.elapsed() >= timeout);
    let sum = block_on(b.call::<_, i64>(to, "add", (1i64, 2i64), options()));
    assert_eq!(sum, Ok(3), "other RPCs are not blocked");
}

#[test]
fn wait_first_does_not_await_other_responses() {
    let group = members(3);
    let a = adder(&group[0]);
    let hangs = |m: &Member| {
        let hang = |_: Caller, _: (i64, i64)| never::<Result<i64, String>>();
        Dispatcher::builder(&m.ch).handle("add", hang).build()
    };
    let _others = (hangs(&group[1]), hangs(&group[2]));
    let first = CallOptions { wait: Wait::First, ..options() };
    let sums = block_on(a.call_all::<_, i64>("add", (1i64, 2i64), first)).expect("sent");
    assert_eq!(sums.of(group[0].ch.address()), Some(&Ok(3)));
    let other = group[1].ch.address();
    assert_eq!(sums.of(other), Some(&Err(RpcError::NotAwaited(other))));
    assert_eq!(sums.into_first(), Some((group[0].ch.address(), 3)));
}

#[test]
fn dropping_an_rpc_future_cancels_it() {
    let group = members(2);
    let (a, _b) = (adder(&group[0]), adder(&group[1]));
    let to = group[1].ch.address();
    {
        let mut call = pin!(a.call::<_, ()>(to, "hang", (), options()));
        let polled = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(polled, Poll::Pending));
        assert_eq!(gauge(&group[0], "calls_pending", |n| n == 1), 1);
    }
    assert_eq!(gauge(&group[0], "calls_pending", |n| n == 0), 0);
    assert_eq!(gauge(&group[0], "calls_withdrawn", |n| n == 1), 1);
}

#[test]
fn closing_the_channel_fails_its_rpcs() {
    let group = members(2);
    let (a, _b) = (adder(&group[0]), adder(&group[1]));
    let to = group[1].ch.address();
    let rpc = a.clone();
    let call = std::thread::spawn(move || block_on(rpc.call::<_, ()>(to, "hang", (), options())));
    assert_eq!(gauge(&group[1], "requests_running", |n| n == 1), 1);
    block_on(group[0].ch.clone().close()).expect("leaves");
    assert_eq!(call.join().expect("the thread finishes"), Err(RpcError::Send(SendError::Closed)));
    let after = block_on(a.call::<_, ()>(to, "hang", (), options()));
    assert_eq!(after, Err(RpcError::Send(SendError::Closed)));
}

#[test]
fn rpc_fails_with_left_if_the_target_leaves() {
    let group = members(2);
    let (a, _b) = (adder(&group[0]), adder(&group[1]));
    let to = group[1].ch.address();
    let rpc = a.clone();
    let call = std::thread::spawn(move || block_on(rpc.call::<_, ()>(to, "hang", (), options())));
    assert_eq!(gauge(&group[1], "requests_running", |n| n == 1), 1);
    block_on(group[1].ch.clone().close()).expect("leaves");
    assert_eq!(call.join().expect("the thread finishes"), Err(RpcError::Left(to)));
}

#[test]
fn rpcs_do_not_appear_as_message_events() {
    let mut group = members(2);
    let (a, _b) = (adder(&group[0]), adder(&group[1]));
    let to = group[1].ch.address();
    assert_eq!(block_on(a.call::<_, i64>(to, "add", (1i64, 2i64), options())), Ok(3));
    block_on(group[0].ch.send(Message::unicast(to, "plain"))).expect("sent");
    assert_eq!(message(&mut group[1]).text(), Some("plain"));
}

#[test]
fn jgroups_values_round_trip_through_rpc() {
    let group = members(2);
    let echo = |m: &Member| {
        let first = |_: Caller, args: Vec<ObjectValue>| async move {
            args.into_iter().next().ok_or_else(|| "no argument".to_owned())
        };
        Dispatcher::builder(&m.ch).handle_values("echo", first).handle_values(7, first).build()
    };
    let (a, _b) = (echo(&group[0]), echo(&group[1]));
    let to = group[1].ch.address();
    let values = [
        ObjectValue::Null,
        true.into(),
        7.into(),
        (1i64 << 40).into(),
        0.5.into(),
        "text".into(),
        vec![1u8, 2, 3].into(),
    ];
    for value in values {
        for call in [ValueCall::new("echo"), ValueCall::new(7i16)] {
            let responses = block_on(a.call_values(to, call.arg(value.clone()), options()));
            assert_eq!(responses.expect("sent").of(to), Some(&Ok(value.clone())));
        }
    }
    let responses = block_on(a.call_values(to, ValueCall::new("echo"), options())).expect("sent");
    let remote = RpcError::Remote { from: to, class: None, message: "no argument".into() };
    assert_eq!(responses.of(to), Some(&Err(remote)));
}

#[test]
fn handlers_can_run_on_a_custom_executor() {
    let group = members(1);
    let started = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&started);
    let a = Dispatcher::builder(&group[0].ch)
        .handle("add", |_: Caller, (a, b): (i64, i64)| async move { Ok(a + b) })
        .spawn_with(move |task| {
            counted.fetch_add(1, Ordering::Relaxed);
            std::thread::spawn(move || block_on(task));
        })
        .build();
    let to = group[0].ch.address();
    assert_eq!(block_on(a.call::<_, i64>(to, "add", (1i64, 2i64), options())), Ok(3));
    assert_eq!(started.load(Ordering::Relaxed), 1);
}

#[test]
fn channel_thread_handlers_run_in_order_and_may_nest() {
    let group = members(2);
    let to = group[1].ch.address();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&seen);
    let a = adder(&group[0]);
    let _b = Dispatcher::builder(&group[1].ch)
        .handle("note", move |_: Caller, n: u32| {
            let thread = std::thread::current().name().map(str::to_owned);
            noted.lock().expect("not poisoned").push((n, thread));
            async { Ok(()) }
        })
        .handle("sum", |caller: Caller, pair: (i64, i64)| async move {
            let rpc = caller.dispatcher().expect("the dispatcher exists");
            rpc.call::<_, i64>(caller.from, "add", pair, options()).await.map_err(|e| e.to_string())
        })
        .on_channel_thread()
        .build();
    for n in 0..20u32 {
        assert_eq!(block_on(a.call::<_, ()>(to, "note", n, options())), Ok(()));
    }
    let seen = seen.lock().expect("not poisoned");
    assert!(seen.iter().map(|(n, _)| *n).eq(0..20), "{seen:?}");
    // A channel's thread is named after the channel; pool threads are named "rgroups handler".
    let of_channel = |t: &Option<String>| t.as_deref().is_some_and(|t| t != "rgroups handler");
    assert!(seen.iter().all(|(_, t)| of_channel(t)), "{seen:?}");
    assert_eq!(block_on(a.call::<_, i64>(to, "sum", (2i64, 3i64), options())), Ok(5));
}

#[test]
fn dropping_the_last_dispatcher_leaves_the_group() {
    let mut group = members(2);
    let b = recursive_dispatcher(&group[1]);
    drop(group.pop());
    let view_size = |m: &mut Member| m.ch.view().members().len();
    assert_eq!(view_size(&mut group[0]), 2, "the dispatcher holds the channel");
    drop(b);
    await_view(&mut group[0], |v| v.members().len() == 1);
}

/// The timeout starts when the RPC is issued, not when the driver processes it.
#[test]
fn rpc_timeout_includes_time_in_the_command_queue() {
    let builder = rgroups::Channel::builder(config(Kind::InProcess)).name("A");
    let (mut pump, _events) = builder.connect_pumped("test").expect("prepared");
    let end = Instant::now() + TIMEOUT;
    let ch = loop {
        pump.pump(Duration::from_millis(5));
        assert!(Instant::now() < end, "joins");
        if let Some(ch) = pump.channel() {
            break ch;
        }
    };
    let rpc = Dispatcher::builder(&ch)
        .handle("hang", |_: Caller, (): ()| never::<Result<(), String>>())
        .build();
    let timeout = Duration::from_secs(2);
    let options = CallOptions { timeout, ..options() };
    let mut call = pin!(rpc.call_all::<_, ()>("hang", (), options));
    let mut cx = Context::from_waker(Waker::noop());
    assert!(call.as_mut().poll(&mut cx).is_pending());
    std::thread::sleep(timeout);
    assert!((0..3).all(|_| pump.pump(Duration::ZERO)));
    let Poll::Ready(Ok(responses)) = call.as_mut().poll(&mut cx) else {
        panic!("the RPC has not timed out")
    };
    let responses: Vec<_> = responses.iter().map(|(_, response)| response.is_err()).collect();
    assert_eq!(responses, [true]);
}

#[test]
fn filter_selects_responses_and_may_reject_all() {
    let group = members(3);
    let rank = |(m, n): (&Member, u32)| {
        Dispatcher::builder(&m.ch)
            .handle("rank", move |_: Caller, (): ()| async move { Ok(n) })
            .build()
    };
    let rpcs: Vec<Dispatcher> = group.iter().zip(0..).map(rank).collect();
    let call = |wait, accepts: fn(u32) -> bool| {
        let options =
            CallOptions { wait, filter: Some(Filter::new(move |_, n| accepts(n))), ..options() };
        block_on(rpcs[0].call_all::<_, u32>("rank", (), options)).expect("called")
    };
    assert_eq!(call(Wait::First, |n| n == 2).into_first(), Some((group[2].ch.address(), 2)));
    assert_eq!(call(Wait::Majority, |n| n > 0).ok().count(), 2);
    for responses in [call(Wait::First, |_| false), call(Wait::All, |_| panic!("a faulty filter"))]
    {
        assert_eq!(responses.errors().filter(|(m, e)| **e == RpcError::Rejected(*m)).count(), 3);
    }
}

#[test]
fn in_order_serializes_rpcs_per_client_except_oob() {
    let group = members(2);
    let shared = Arc::new((tokio::sync::Notify::new(), Mutex::new(Vec::new())));
    let captured = Arc::clone(&shared);
    let handler = move |_: Caller, n: u32| {
        let captured = Arc::clone(&captured);
        async move {
            if n == 0 {
                captured.0.notified().await;
            }
            assert_ne!(n, 2, "a faulty handler must not block later RPCs");
            captured.1.lock().expect("not poisoned").push(n);
            Ok(())
        }
    };
    let a = adder(&group[0]);
    let b = Dispatcher::builder(&group[1].ch).in_order().handle("note", handler).build();
    let to = [group[1].ch.address()];
    let note = |by: &Dispatcher, n: u32, options| {
        block_on(by.call_some::<_, ()>(&to, "note", n, options)).expect("called");
    };
    (0..4).for_each(|n| note(&a, n, CallOptions { wait: Wait::None, ..options() }));
    assert_eq!(gauge(&group[1], "requests", |n| n == 4), 4);
    note(&a, 10, CallOptions { flags: Flags::OOB, ..options() });
    note(&b, 11, options());
    shared.0.notify_one();
    note(&a, 4, options());
    assert_eq!(*shared.1.lock().expect("not poisoned"), [10, 11, 0, 1, 3, 4]);
}
