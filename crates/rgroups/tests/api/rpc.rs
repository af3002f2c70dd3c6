//! RPC between members of one process.

use crate::common;

use common::{Kind, Member, TIMEOUT, await_view, cluster_with, config, message};
use rgroups::rpc::{
    CallError, CallOptions, Caller, Filter, HandlerError, Method, RpcError, Targets, ValueCall,
    Wait,
};
use rgroups::{
    Address, Channel, ChannelBuilder, CloseError, Flags, Message, ObjectValue, SendError, block_on,
};
use std::future::{Future, pending};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

const ADD: Method<(i64, i64), i64> = Method::new("add");
const FAIL: Method<String, ()> = Method::new("fail");
const PANIC: Method<Option<u32>, u32> = Method::new("panic");
const HANG: Method<(), ()> = Method::new("hang");
const NOTE: Method<u32, ()> = Method::new("note");

fn members(n: usize) -> Vec<Member> {
    members_with(n, |_, builder| adder(builder))
}

fn members_with(n: usize, serve: impl Fn(usize, ChannelBuilder) -> ChannelBuilder) -> Vec<Member> {
    cluster_with(&config(Kind::InProcess), n, serve)
}

/// Returns the channels of the first two members, and the address of the second.
fn pair(group: &[Member]) -> (&Channel, &Channel, Address) {
    (&group[0].ch, &group[1].ch, group[1].ch.address())
}

fn options() -> CallOptions {
    CallOptions::default().with_timeout(TIMEOUT)
}

/// Registers handlers that add, fail, panic and hang.
fn adder(builder: ChannelBuilder) -> ChannelBuilder {
    builder
        .serve(ADD, |_, (a, b)| async move { Ok(a + b) })
        .serve(FAIL, |_, why| async move { Err(why) })
        .serve(PANIC, |_, n| async move { Ok(n.expect("a number")) })
        .serve(HANG, |_, ()| pending())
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
        let group = cluster_with(&config(kind), 3, |_, builder| adder(builder));
        let sums = block_on(group[1].ch.call_all(ADD, &(2, 3))).expect("sent");
        let five: Vec<_> = group.iter().map(|m| (m.ch.address(), 5)).collect();
        assert_eq!(sums.require_all(), Ok(five));
    }
}

#[test]
fn excluded_targets_have_no_response() {
    let group = members(3);
    let exclude = vec![group[0].ch.address()];
    let options = options().with_exclude(exclude);
    let sums = block_on(group[0].ch.call_many(Targets::All, ADD, &(2, 3), options)).expect("sent");
    let called: Vec<_> = sums.ok().map(|(m, _)| m).collect();
    assert_eq!(called, [group[1].ch.address(), group[2].ch.address()]);
}

#[test]
fn rpc_failures_are_reported_per_member() {
    let group = members(2);
    let (a, _, to) = pair(&group);
    let failed = block_on(a.call(to, FAIL, &"no luck".into()));
    assert_eq!(failed, Err(CallError::Handler("no luck".into())));
    let unknown = RpcError::NoSuchMethod { from: to, method: "note".into() };
    assert_eq!(block_on(a.call(to, NOTE, &1)), Err(unknown.into()));
    let message = "the handler panicked or was cancelled before it responded".into();
    let panicked = RpcError::Remote { from: to, class: None, message };
    assert_eq!(block_on(a.call(to, PANIC, &None)), Err(panicked.into()));
    let other_arguments = Method::<&str, i64>::new("add");
    let Err(CallError::Rpc(RpcError::Remote { message, .. })) =
        block_on(a.call(to, other_arguments, &"no pair of numbers"))
    else {
        panic!("the arguments must not decode")
    };
    assert!(message.starts_with("failed to decode the arguments"), "{message}");
    let sum = block_on(a.call(to, Method::<_, String>::new("add"), &(1, 2)));
    assert!(matches!(sum, Err(CallError::Rpc(RpcError::Decode { .. }))), "{sum:?}");
    let non_member = members(1)[0].ch.address();
    let sum = block_on(a.call(non_member, ADD, &(1, 2)));
    assert_eq!(sum, Err(RpcError::NotMember(non_member).into()));
    // The server still responds after all of these failures.
    assert_eq!(block_on(a.call(to, ADD, &(1, 2))), Ok(3));
}

#[test]
fn member_without_handlers_returns_no_such_method() {
    let group = members_with(2, |i, builder| if i == 0 { adder(builder) } else { builder });
    let (a, b, to) = pair(&group);
    let unknown = RpcError::NoSuchMethod { from: to, method: "add".into() };
    assert_eq!(block_on(a.call(to, ADD, &(1, 2))), Err(unknown.into()));
    assert_eq!(block_on(b.call(a.address(), ADD, &(1, 2))), Ok(3));
}

/// Returns a runtime with one worker thread, which is named `worker`.
fn one_thread() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("worker").build().expect("starts")
}

#[test]
fn nested_rpcs_complete_with_one_thread_per_member() {
    const DEEP: Method<u32, u32> = Method::new("deep");
    let call_back = |caller: Caller, left: u32| async move {
        let Some(left) = left.checked_sub(1) else { return Ok(0) };
        let options = CallOptions::default().with_timeout(caller.remaining());
        let below = caller.channel().call_with(caller.source, DEEP, &left, options).await;
        below.map(|n| n + 1).map_err(|e| e.to_string())
    };
    let runtimes = [one_thread(), one_thread()];
    let group = members_with(2, |i, builder| {
        builder.runtime(runtimes[i].handle().clone()).serve(DEEP, call_back)
    });
    let (a, _, to) = pair(&group);
    assert_eq!(block_on(a.call_with(to, DEEP, &100, options())), Ok(100));
}

#[test]
fn rpcs_from_one_client_run_concurrently() {
    const CALLS: usize = 5;
    const MEET: Method<u32, u32> = Method::new("meet");
    let barrier = Arc::new(tokio::sync::Barrier::new(CALLS));
    // No handler finishes before all have started.
    let handler = move |_: Caller, n: u32| {
        let barrier = Arc::clone(&barrier);
        async move {
            barrier.wait().await;
            Ok(n)
        }
    };
    let runtime = one_thread();
    let group = members_with(2, |_, builder| {
        builder.runtime(runtime.handle().clone()).serve(MEET, handler.clone())
    });
    let (a, _, to) = pair(&group);
    let calls: Vec<_> = (0..CALLS as u32)
        .map(|n| {
            let rpc = a.clone();
            std::thread::spawn(move || block_on(rpc.call_with(to, MEET, &n, options())))
        })
        .collect();
    for (n, call) in calls.into_iter().enumerate() {
        assert_eq!(call.join().expect("the thread finishes"), Ok(n as u32));
    }
}

#[test]
fn rpc_times_out_if_the_handler_hangs() {
    let group = members(2);
    let (a, b, to) = pair(&group);
    let timeout = Duration::from_millis(300);
    let began = Instant::now();
    let short = options().with_timeout(timeout);
    let outcome = block_on(a.call_with(to, HANG, &(), short));
    assert_eq!(outcome, Err(RpcError::Timeout { from: to, sent: true }.into()));
    assert!(began.elapsed() >= timeout);
    let sum = block_on(b.call_with(to, ADD, &(1, 2), options()));
    assert_eq!(sum, Ok(3), "other RPCs are not blocked");
}

#[test]
fn wait_first_does_not_await_other_responses() {
    let group = members_with(3, |i, builder| match i {
        0 => adder(builder),
        _ => builder.serve(ADD, |_, _| pending()),
    });
    let a = &group[0].ch;
    let first = options().with_wait(Wait::First);
    let sums = block_on(a.call_many(Targets::All, ADD, &(1, 2), first)).expect("sent");
    assert_eq!(sums.of(group[0].ch.address()), Some(&Ok(3)));
    let other = group[1].ch.address();
    assert_eq!(sums.of(other), Some(&Err(RpcError::NotAwaited(other).into())));
    assert_eq!(sums.into_first(), Some((group[0].ch.address(), 3)));
}

#[test]
fn dropping_an_rpc_future_cancels_it() {
    let group = members(2);
    let (a, _, to) = pair(&group);
    {
        let mut call = pin!(a.call_with(to, HANG, &(), options()));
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
    let (a, _, to) = pair(&group);
    let rpc = a.clone();
    let call = std::thread::spawn(move || block_on(rpc.call_with(to, HANG, &(), options())));
    assert_eq!(gauge(&group[1], "requests_running", |n| n == 1), 1);
    block_on(group[0].ch.clone().close()).expect("leaves");
    assert_eq!(
        call.join().expect("the thread finishes"),
        Err(RpcError::Send(SendError::Closed).into())
    );
    let after = block_on(a.call_with(to, HANG, &(), options()));
    assert_eq!(after, Err(RpcError::Send(SendError::Closed).into()));
}

#[test]
fn rpc_fails_with_left_if_the_target_leaves() {
    let group = members(2);
    let (a, _, to) = pair(&group);
    let rpc = a.clone();
    let call = std::thread::spawn(move || block_on(rpc.call_with(to, HANG, &(), options())));
    assert_eq!(gauge(&group[1], "requests_running", |n| n == 1), 1);
    let left = block_on(group[1].ch.shutdown(Duration::from_secs(2)));
    assert_eq!(left, Err(CloseError::Abandoned { running: 1 }));
    assert_eq!(call.join().expect("the thread finishes"), Err(RpcError::Left(to).into()));
}

#[test]
fn rpcs_do_not_appear_as_message_events() {
    let mut group = members(2);
    let (a, _, to) = pair(&group);
    assert_eq!(block_on(a.call_with(to, ADD, &(1, 2), options())), Ok(3));
    block_on(group[0].ch.send(Message::unicast(to, "plain"))).expect("sent");
    assert_eq!(message(&mut group[1]).text(), Some("plain"));
}

#[test]
fn jgroups_values_round_trip_through_rpc() {
    let first = |_: Caller, args: Vec<ObjectValue>| async move {
        args.into_iter().next().ok_or_else(|| "no argument".to_owned())
    };
    let group =
        members_with(2, |_, builder| builder.serve_values("echo", first).serve_values(7, first));
    let (a, _, to) = pair(&group);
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
fn handlers_can_run_on_a_chosen_runtime() {
    const THREAD: Method<(), Option<String>> = Method::new("thread");
    let runtime = one_thread();
    let group = members_with(1, |_, builder| {
        let thread = |_, ()| async { Ok(std::thread::current().name().map(str::to_owned)) };
        builder.runtime(runtime.handle().clone()).serve(THREAD, thread)
    });
    let a = &group[0].ch;
    assert_eq!(block_on(a.call(a.address(), THREAD, &())), Ok(Some("worker".into())));

    drop(runtime);
    let orphaned = block_on(a.call(a.address(), THREAD, &()));
    assert!(matches!(orphaned, Err(CallError::Rpc(RpcError::Remote { .. }))), "{orphaned:?}");
    assert!(a.is_open(), "the member outlives the runtime of its handlers");
}

#[test]
fn driver_thread_handlers_run_in_order_and_may_nest() {
    const SUM: Method<(i64, i64), i64> = Method::new("sum");
    let seen = Arc::new(Mutex::new(Vec::new()));
    let group = members_with(2, |_, builder| {
        let noted = Arc::clone(&seen);
        adder(builder)
            .serve(NOTE, move |_, n| {
                let thread = std::thread::current().name().map(str::to_owned);
                noted.lock().expect("not poisoned").push((n, thread));
                async { Ok(()) }
            })
            .serve(SUM, |caller, pair| async move {
                caller.channel().call(caller.source, ADD, &pair).await.map_err(|e| e.to_string())
            })
            .serve_on_driver_thread()
    });
    let (a, _, to) = pair(&group);
    for n in 0..20u32 {
        assert_eq!(block_on(a.call_with(to, NOTE, &n, options())), Ok(()));
    }
    let seen = seen.lock().expect("not poisoned");
    assert!(seen.iter().map(|(n, _)| *n).eq(0..20), "{seen:?}");
    // A channel's thread is named after the channel; pool threads are named "rgroups handler".
    let of_channel = |t: &Option<String>| t.as_deref().is_some_and(|t| t != "rgroups handler");
    assert!(seen.iter().all(|(_, t)| of_channel(t)), "{seen:?}");
    assert_eq!(block_on(a.call_with(to, SUM, &(2, 3), options())), Ok(5));
}

#[test]
fn handlers_do_not_keep_a_dropped_member_in_the_group() {
    let mut group = members(2);
    let (a, _, to) = pair(&group);
    assert_eq!(block_on(a.call(to, ADD, &(1, 2))), Ok(3));
    drop(group.pop());
    await_view(&mut group[0], |v| v.members().len() == 1);
}

/// The timeout starts when the RPC is issued, not when the driver processes it.
#[test]
fn rpc_timeout_includes_time_in_the_command_queue() {
    let builder = adder(Channel::builder(config(Kind::InProcess)).name("A"));
    let (mut pump, _events) = builder.connect_pumped("test").expect("prepared");
    let end = Instant::now() + TIMEOUT;
    let ch = loop {
        pump.pump(Duration::from_millis(5));
        assert!(Instant::now() < end, "joins");
        if let Some(ch) = pump.channel() {
            break ch;
        }
    };
    let timeout = Duration::from_secs(2);
    let options = options().with_timeout(timeout);
    let mut call = pin!(ch.call_many(Targets::All, HANG, &(), options));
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
    const RANK: Method<(), usize> = Method::new("rank");
    let group =
        members_with(3, |i, builder| builder.serve(RANK, move |_, ()| async move { Ok(i) }));
    let call = |wait, accepts: fn(usize) -> bool| {
        let options =
            options().with_wait(wait).with_filter(Filter::new(RANK, move |_, n| accepts(n)));
        block_on(group[0].ch.call_many(Targets::All, RANK, &(), options)).expect("called")
    };
    assert_eq!(call(Wait::First, |n| n == 2).into_first(), Some((group[2].ch.address(), 2)));
    assert_eq!(call(Wait::Majority, |n| n > 0).ok().count(), 2);
    for responses in [call(Wait::First, |_| false), call(Wait::All, |_| panic!("a faulty filter"))]
    {
        assert_eq!(
            responses.errors().filter(|(m, e)| **e == RpcError::Rejected(*m).into()).count(),
            3
        );
    }
}

#[test]
fn in_order_serializes_rpcs_per_client_except_oob() {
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
    let group = members_with(2, |_, builder| builder.serve_in_order().serve(NOTE, handler.clone()));
    let (a, b, to) = pair(&group);
    let note = |by: &Channel, n: u32, options| {
        block_on(by.call_many(to, NOTE, &n, options)).expect("called");
    };
    (0..4).for_each(|n| note(a, n, options().with_wait(Wait::None)));
    assert_eq!(gauge(&group[1], "requests", |n| n == 4), 4);
    note(a, 10, options().with_flags(Flags::OOB));
    note(b, 11, options());
    shared.0.notify_one();
    note(a, 4, options());
    assert_eq!(*shared.1.lock().expect("not poisoned"), [10, 11, 0, 1, 3, 4]);
}

#[test]
fn registering_a_method_twice_fails_the_join() {
    let builder = adder(Channel::builder(config(Kind::InProcess))).serve(HANG, |_, ()| pending());
    let error = block_on(builder.join("test")).expect_err("the name is ambiguous");
    assert!(error.to_string().contains("\"hang\" has two handlers"), "{error}");
}

#[test]
fn method_with_a_run_time_name_reports_each_kind_of_failure() {
    let name = format!("check {}", std::process::id());
    let method = Method::<u32, u32, u64>::from_name(&name).limit(2);
    assert!(std::ptr::eq(method.name(), Method::<(), ()>::from_name(&name).name()));
    let builder = Channel::builder(config(Kind::InProcess));
    let builder = builder.serve_dynamic(method, |_, number| async move {
        match number {
            0 => Err(HandlerError::Typed(7)),
            1 => Err(HandlerError::InvalidArguments("expected an even number".to_owned())),
            2 => Err(HandlerError::Unexpected("out of luck".to_owned())),
            _ => Ok(number),
        }
    });
    let channel = block_on(builder.join("test")).expect("joins");
    let from = channel.address();
    let call = |number: u32| block_on(channel.call(from, method, &number));
    let remote = |message: &str| {
        Err(CallError::Rpc(RpcError::Remote { from, class: None, message: message.to_owned() }))
    };

    assert_eq!(call(0), Err(CallError::Handler(7)));
    assert_eq!(call(1), remote("failed to decode the arguments: expected an even number"));
    assert_eq!(call(2), remote("out of luck"));
    assert_eq!(call(4), Ok(4));
}
