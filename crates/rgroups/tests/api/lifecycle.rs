//! The lifecycle of a member: joining, idling, partitions, merges and closing.

use crate::common;

use common::{Kind, Member, TIMEOUT, await_view, cluster, config, join, message, next, numbered};
use rgroups::{AckOptions, Channel, Config, ConnectError, Event, Message, SyncEnd, block_on};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Polls until `done` holds. Panics with `description` on timeout.
fn eventually(description: &str, done: impl Fn() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < end, "{description}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Checks that idle members run few turns.
fn idle_members_sleep(kind: Kind) {
    let members = cluster(&config(kind), 3);
    // Let the work that follows the joins finish.
    thread::sleep(Duration::from_millis(1500));
    let before: Vec<u64> = members.iter().map(|m| m.ch.stats().turns).collect();
    thread::sleep(Duration::from_secs(2));
    for (m, before) in members.iter().zip(before) {
        let turns = m.ch.stats().turns - before;
        assert!(turns < 60, "{} took {turns} turns in two idle seconds", m.ch.name());
    }
}

#[test]
fn idle_udp_members_sleep() {
    idle_members_sleep(Kind::Udp);
}

#[test]
fn idle_tcp_members_sleep() {
    idle_members_sleep(Kind::Tcp);
}

fn partitions_merge_when_healed(kind: Kind) {
    let config = config(kind)
        .set("FD_ALL3", "timeout", "1s")
        .and_then(|c| c.set("FD_ALL3", "interval", "200ms"))
        .and_then(|c| c.set("VERIFY_SUSPECT2", "timeout", "300ms"))
        .and_then(|c| c.set("MERGE3", "min_interval", "500ms"))
        .and_then(|c| c.set("MERGE3", "max_interval", "1s"))
        .expect("valid");
    let mut members = cluster(&config, 3);
    let physical_addrs = block_on(members[0].ch.inspect()).expect("open").physical;
    let physical_addr = |m: &Member| {
        let known = physical_addrs.iter().find(|(a, _)| *a == m.ch.address());
        known.map(|(_, at)| *at).expect("known")
    };
    let (a, b, c) =
        (physical_addr(&members[0]), physical_addr(&members[1]), physical_addr(&members[2]));
    members[0].ch.admin().block([c]);
    members[1].ch.admin().block([c]);
    members[2].ch.admin().block([a, b]);
    await_view(&mut members[0], |v| v.members().len() == 2);
    await_view(&mut members[1], |v| v.members().len() == 2);
    await_view(&mut members[2], |v| v.members().len() == 1);
    for m in &members {
        m.ch.admin().heal();
    }
    for m in &mut members {
        let v = await_view(m, |v| v.members().len() == 3);
        assert!(v.is_merge() && v.subgroups().len() == 2, "{v}");
    }
    block_on(members[2].ch.send(Message::multicast("together"))).expect("sent");
    assert_eq!(message(&mut members[0]).text(), Some("together"));
}

#[test]
fn tcp_coordinator_crash_is_verified_by_port_probe() {
    let config = config(Kind::Tcp).set("VERIFY_SUSPECT2", "timeout", "10m").expect("valid");
    let mut members = cluster(&config, 3);
    // The survivors verify the crash by probing the port range of the killed member. It has the
    // lowest ports, so their own listeners are in that range and must not be mistaken for it.
    members.remove(0).ch.kill();
    for m in &mut members {
        await_view(m, |v| v.members().len() == 2);
    }
}

#[test]
fn partition_heals_over_udp() {
    partitions_merge_when_healed(Kind::Udp);
}

#[test]
fn partition_heals_over_tcp() {
    partitions_merge_when_healed(Kind::Tcp);
}

#[test]
fn partition_heals_in_process() {
    partitions_merge_when_healed(Kind::InProcess);
}

#[test]
fn gauges_name_the_member_that_blocks_a_sender() {
    let mut members = cluster(&config(Kind::InProcess), 2);
    let slow = members[1].ch.address();
    let Member { ch, events } = members.remove(0);
    // The sender's loopback messages are consumed; the other member consumes nothing.
    drop(events);
    let sender = ch.clone();
    thread::spawn(move || {
        for n in 0..1000 {
            if block_on(sender.send(Message::multicast(numbered(n, 20_000)))).is_err() {
                return;
            }
        }
    });
    eventually("the slow member is named", || ch.gauges().blocked_on == [slow]);
    assert_eq!(ch.send_window(None).bytes, 0);
    assert!(ch.stats().msgs_sent > 10);
    drop(members);
    eventually("the sender is unblocked", || ch.gauges().blocked_on.is_empty());
}

#[test]
fn application_can_pump_a_member() {
    let config = config(Kind::InProcess);
    let mut b = join(&config, "B");
    let builder = Channel::builder(config).name("pumped");
    let (mut pump, mut events) = builder.connect_pumped("test").expect("prepared");
    let end = Instant::now() + TIMEOUT;
    while pump.channel().is_none() {
        assert!(pump.pump(Duration::from_millis(10)) && Instant::now() < end);
    }
    let ch = pump.channel().expect("joined");
    ch.try_send(Message::multicast("by hand")).expect("there is credit");
    while !matches!(events.try_next(), Some(Event::Message(_))) {
        assert!(pump.pump(Duration::from_millis(10)) && Instant::now() < end);
    }
    assert_eq!(message(&mut b).text(), Some("by hand"));
    events.ack();
    let leaving = thread::spawn(move || block_on(ch.close()));
    while pump.pump(Duration::from_millis(10)) {
        assert!(Instant::now() < end);
    }
    leaving.join().expect("ends").expect("confirmed");
}

#[test]
fn cancelled_join_leaves_no_member_behind() {
    let config = config(Kind::InProcess);
    let mut a = join(&config, "A");
    // The first attempt is usually still joining when it is cancelled. If it has already joined,
    // leave and try again.
    let cancelled = (0..100).any(|_| {
        let connecting = Channel::builder(config.clone()).name("B").connect("test");
        let mut connecting = std::pin::pin!(connecting);
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        match connecting.as_mut().poll(&mut cx) {
            std::task::Poll::Pending => true,
            std::task::Poll::Ready(joined) => {
                block_on(joined.expect("joins").0.close()).expect("leaves");
                false
            }
        }
    });
    assert!(cancelled, "every join completed before it could be cancelled");
    let c = join(&config, "C");
    await_view(&mut a, |v| v.contains(c.ch.address()) && v.members().len() == 2);
}

#[test]
fn a_receiver_may_close_its_own_channel() {
    for kind in [Kind::InProcess, Kind::Udp, Kind::Tcp] {
        let config = config(kind);
        let mut a = join(&config, "A");
        let (closed, on_close) = mpsc::channel();
        let mut b = join(&config, "B");
        thread::spawn(move || {
            message(&mut b);
            // On a slow machine the leave may not be confirmed in time, which is irrelevant here.
            let _ = block_on(b.ch.clone().close());
            let _ = closed.send(());
        });
        await_view(&mut a, |v| v.members().len() == 2);
        block_on(a.ch.send(Message::multicast("close"))).expect("sent");
        assert_eq!(on_close.recv_timeout(TIMEOUT), Ok(()), "close returns");
        await_view(&mut a, |v| v.members().len() == 1);
    }
}

#[test]
fn synchronous_send_reports_failed_messages() {
    let config = config(Kind::InProcess);
    let mut a = join(&config, "A");
    let Member { ch: b, mut events, .. } = join(&config, "B");
    thread::spawn(move || {
        while let Some(event) = block_on(events.next()) {
            if matches!(event, Event::Message(m) if m.text() == Some("bad")) {
                events.fail();
            }
        }
    });
    let mut c = join(&config, "C");
    await_view(&mut a, |v| v.members().len() == 3);
    let c_address = c.ch.address();
    let reader = thread::spawn(move || {
        while message(&mut c).text() != Some("bad") {}
        c.events.fail();
        // A message counts as consumed only at the next read.
        let _ = c.events.try_next();
        c
    });
    let send = |text: &'static str| {
        let sync = AckOptions::default().with_timeout(TIMEOUT);
        block_on(a.ch.send_and_wait(Message::multicast(text), sync)).expect("sent")
    };
    let bad = send("bad");
    let mut failed = bad.failed.clone();
    failed.sort();
    let mut both = vec![b.address(), c_address];
    both.sort();
    assert_eq!((bad.end, failed), (SyncEnd::Complete, both));
    assert!(bad.is_complete() && !bad.is_success());
    let c = reader.join().expect("the reader finishes");
    drop(c);
    let good = send("good");
    assert!(!good.failed.contains(&b.address()));
    assert!(good.acknowledged.contains(&b.address()));
}

#[test]
fn block_on_sends_receives_and_closes_without_a_runtime() {
    let builder = Channel::builder(config(Kind::InProcess)).name("A");
    let (ch, mut events) = block_on(builder.connect("test")).expect("joins");
    block_on(ch.send(Message::multicast("hello"))).expect("sent");
    assert!(matches!(block_on(events.next()), Some(Event::View(_))));
    assert!(
        matches!(block_on(events.next()), Some(Event::Message(m)) if m.text() == Some("hello"))
    );
    assert_eq!(ch.view().members(), [ch.address()]);
    block_on(ch.close()).expect("leaves");
    assert_eq!(block_on(events.next()), None);
}

#[test]
fn invalid_multicast_address_is_refused_with_a_hint() {
    let config = config(Kind::Udp).set("UDP", "mcast_addr", "127.0.0.5").expect("an address");
    let e = block_on(Channel::builder(config).connect("test")).expect_err("no multicast");
    let ConnectError::Config(e) = e else { panic!("{e}") };
    assert!(e.to_string().contains("not a multicast address; use one in 239.0.0.0/8"), "{e}");
}

#[test]
fn an_empty_cluster_name_is_refused() {
    let e = block_on(Channel::builder(Config::in_process()).connect("")).expect_err("empty");
    assert!(matches!(e, ConnectError::ClusterName(0)));
}

#[test]
fn view_stream_skips_to_the_latest_view() {
    let config = config(Kind::InProcess);
    let mut a = join(&config, "A");
    let mut views = a.ch.views();
    assert_eq!(views.latest().members().len(), 1);
    let _b = join(&config, "B");
    let _c = join(&config, "C");
    await_view(&mut a, |v| v.members().len() == 3);
    let newest = block_on(views.next()).expect("open");
    assert_eq!(newest.members().len(), 3);
    assert!(next(&mut a.events, Duration::ZERO).is_none());
}

#[test]
fn foreign_clusters_on_the_same_address_are_reported() {
    let config = config(Kind::Udp);
    let a = join(&config, "A");
    let builder = Channel::builder(config).name("B");
    let (_b, _events) = block_on(builder.connect("stag\x1b[2Jing")).expect("joins");
    eventually("the foreign cluster is reported", || {
        let inspection = block_on(a.ch.inspect()).expect("open");
        let seen = inspection.foreign_clusters.iter().find(|h| h.what == "stag\\u{1b}[2Jing");
        let counted = inspection.dropped.iter().any(|(why, n)| why == "wrong_cluster" && *n > 0);
        counted && seen.is_some_and(|h| h.times > 0 && h.from.is_some())
    });
}
