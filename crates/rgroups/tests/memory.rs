//! The memory that unread or kept messages occupy is proportional to their size.
//!
//! The allocator counts the bytes of all threads, so this binary has only one test.

mod common;

use bytes::Bytes;
use common::{Kind, TIMEOUT, cluster, cluster_with, config};
use futures_util::future::join_all;
use rgroups::codec::Raw;
use rgroups::rpc::CallOptions;
use rgroups::{AckOptions, Channel, Message, block_on};
use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

struct CountingAllocator;

// SAFETY: all calls are forwarded to the system allocator, and counting does not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE_BYTES.fetch_add(layout.size(), Relaxed);
        // SAFETY: the caller's contract is the same as that of the system allocator.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        LIVE_BYTES.fetch_sub(layout.size(), Relaxed);
        // SAFETY: as above; the memory came from the system allocator.
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Publishes 32 MB that no member subscribes to, and calls `send_small` after every 40 kB.
async fn interleave(sender: &Channel, send_small: impl AsyncFn()) {
    let busy = sender.topic::<Bytes>("busy").with_codec::<Raw>();
    let large = Bytes::from(vec![7; 20_000]);
    for _ in 0..800 {
        send_small().await;
        busy.publish(&large).await.expect("published");
        busy.publish(&large).await.expect("published");
    }
    let options = AckOptions::default().with_timeout(TIMEOUT);
    assert!(busy.publish_and_wait_with(&large, options).await.expect("published").is_complete());
}

/// Waits until `count` messages are queued. An RPC response can overtake the last of them.
fn wait_for_unread(channel: &Channel, count: u64) {
    let deadline = Instant::now() + TIMEOUT;
    while channel.gauges().events_queued < count {
        assert!(Instant::now() < deadline, "expected {count} messages: {:?}", channel.gauges());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn memory_is_proportional_to_the_messages_that_are_needed() {
    kept_by_the_application();
    unread_by_many_subscriptions();
    between_topic_messages();
    between_rpc_responses(Kind::Tcp);
    between_rpc_responses(Kind::Udp);
}

/// Returns two TCP members whose windows are small.
fn small_cluster() -> Vec<common::Member> {
    let config = config(Kind::Tcp)
        .set("MFC", "max_credits", "600k")
        .and_then(|config| config.set("STABLE", "max_bytes", "200k"))
        .expect("valid");
    cluster(&config, 2)
}

/// The subscriber keeps one in 100 small messages.
fn kept_by_the_application() {
    const COUNT: usize = 60_000;
    let members = small_cluster();
    let topic = |index: usize| members[index].ch.topic::<Bytes>("t").with_codec::<Raw>();
    let mut subscription = block_on(topic(1).subscribe());
    let publisher = topic(0);
    let publishing = std::thread::spawn(move || {
        for _ in 0..COUNT {
            block_on(publisher.publish(&Bytes::from_static(&[7; 700]))).expect("published");
        }
    });
    let mut kept = Vec::new();
    for number in 0..COUNT {
        let item = block_on(subscription.next()).expect("open");
        if number % 100 == 0 {
            kept.push(item.into_message().expect("a message").value);
        }
    }
    publishing.join().expect("no panic");
    let with_messages = LIVE_BYTES.load(Relaxed);
    drop(kept);
    let held = with_messages.saturating_sub(LIVE_BYTES.load(Relaxed));
    assert!(held < 4_000_000, "{held} bytes");
}

/// Each of 500 subscriptions stops after the first of 1,500 messages.
fn unread_by_many_subscriptions() {
    let members = small_cluster();
    let topic = |index: usize| members[index].ch.topic::<u32>("t");
    let mut subscriptions = block_on(join_all((0..500).map(|_| topic(1).subscribe())));
    let before = LIVE_BYTES.load(Relaxed);
    for number in 0..1_500 {
        block_on(topic(0).publish(&number)).expect("published");
    }
    wait_for_unread(&members[1].ch, 1_500);
    for subscription in &mut subscriptions {
        block_on(subscription.next()).expect("open");
    }
    let growth = LIVE_BYTES.load(Relaxed).saturating_sub(before);
    assert!(growth < 8_000_000, "{growth} bytes");
}

/// The caller uses no named route, and does not read its raw messages.
fn between_rpc_responses(kind: Kind) {
    let large = Bytes::from(vec![7; 40_000]);
    let members = cluster_with(&config(kind), 2, |_, builder| {
        let large = large.clone();
        builder.serve_bytes("large", move |_, _| std::future::ready(Ok(large.clone())))
    });
    let (server, caller) = (&members[0].ch, &members[1].ch);
    let run = async |sends_small: bool| {
        for _ in 0..800 {
            if sends_small {
                server.send(Message::unicast(caller.address(), "x")).await.expect("sent");
            }
            let options = CallOptions::default().with_timeout(TIMEOUT);
            caller.call_bytes(server.address(), "large", "", options).await.expect("answered");
        }
    };
    block_on(run(false));
    let before = LIVE_BYTES.load(Relaxed);
    block_on(run(true));
    wait_for_unread(caller, 800);
    let growth = LIVE_BYTES.load(Relaxed).saturating_sub(before);
    assert!(growth < 4_000_000, "{kind:?}: {growth} bytes");
}

fn between_topic_messages() {
    for kind in [Kind::Tcp, Kind::Udp] {
        let config = config(kind)
            .set("MFC", "max_credits", "600k")
            .and_then(|config| config.set("STABLE", "max_bytes", "200k"))
            .expect("valid");
        let members = cluster(&config, 2);
        let sender = &members[0].ch;
        let _unread = block_on(members[1].ch.topic::<u8>("quiet").subscribe());
        let mut busy =
            block_on(members[1].ch.topic::<Bytes>("busy").with_codec::<Raw>().subscribe());
        std::thread::spawn(move || while block_on(busy.next()).is_some() {});
        // Let buffers and windows reach their working size.
        block_on(interleave(sender, async || {}));
        let before = LIVE_BYTES.load(Relaxed);
        block_on(interleave(sender, async || {
            sender.topic::<u8>("quiet").publish(&1).await.expect("published");
            sender.send(Message::multicast("x")).await.expect("sent");
        }));
        wait_for_unread(&members[1].ch, 1_600);
        let growth = LIVE_BYTES.load(Relaxed).saturating_sub(before);
        assert!(growth < 4_000_000, "{kind:?}: {growth} bytes");
        for member in members {
            drop(member.events);
            block_on(member.ch.close()).expect("closed");
        }
    }
}
