//! The primary partition (PRIMARY) through the public API.
//!
//! `config(kind)` returns an isolated configuration for one transport, `join` and `cluster` start
//! members with it, and a `Member` is a channel (`ch`) with its events. PRIMARY lets at most one
//! partition, which needs a quorum, act as *primary*. A member's status is `Unknown` until the
//! members have agreed, or after it has had no contact to enough of them for the `lease` time.

use crate::common;

use common::{Kind, Member, TIMEOUT, config, join, next};
use rgroups::{Config, Event, Message, PrimaryStatus, SendError, TrySendError, block_on};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Returns a stack with PRIMARY and a quorum of 2. `minority` is the policy of a member that is
/// outside the primary partition.
fn with_primary(minority: &str) -> Config {
    config(Kind::Tcp)
        .insert_above("GMS", "PRIMARY")
        .and_then(|c| c.set("PRIMARY", "quorum", "2"))
        .and_then(|c| c.set("PRIMARY", "minority", minority))
        .and_then(|c| c.set("PRIMARY", "lease", "1s"))
        .and_then(|c| c.set("FD_ALL3", "interval", "500ms"))
        .and_then(|c| c.set("FD_ALL3", "timeout", "4s"))
        .and_then(|c| c.set("MERGE3", "min_interval", "1s"))
        .and_then(|c| c.set("MERGE3", "max_interval", "2s"))
        .expect("valid")
}

/// Waits until the primary status of `m` is `wanted`.
fn await_primary_status(m: &mut Member, wanted: PrimaryStatus) {
    let end = Instant::now() + TIMEOUT * 2;
    while m.ch.primary_status() != Some(wanted) {
        let _ = next(&mut m.events, Duration::from_millis(50));
        assert!(Instant::now() < end, "{}: {:?}, not {wanted}", m.ch.name(), m.ch.primary_status());
    }
}

fn addresses(members: &[Member]) -> Vec<SocketAddr> {
    let physical = block_on(members[0].ch.inspect()).expect("open").physical;
    let of = |m: &Member| physical.iter().find(|(a, _)| *a == m.ch.address()).map(|(_, at)| *at);
    members.iter().filter_map(of).collect()
}

/// Partitions the last member from the others.
fn isolate_last(members: &[Member]) {
    let at = addresses(members);
    let last = members.len() - 1;
    members[..last].iter().for_each(|m| m.ch.admin().block([at[last]]));
    members[last].ch.admin().block(at[..last].iter().copied());
}

#[test]
fn minority_refuses_sends_until_the_merge() {
    let config = with_primary("refuse");
    let mut all: Vec<Member> = ["A", "B", "C"].map(|n| join(&config, n)).into();
    all.iter_mut().for_each(|m| await_primary_status(m, PrimaryStatus::Yes));
    block_on(all[2].ch.send(Message::multicast("together"))).expect("the partition is primary");

    isolate_last(&all);
    await_primary_status(&mut all[2], PrimaryStatus::Unknown);
    let refused = all[2].ch.try_send(Message::multicast("perhaps"));
    assert!(matches!(refused, Err(TrySendError::NoCredits { .. })), "{refused:?}");
    // A send waits while the status is unknown, and is refused once it is `No`.
    let ch = all[2].ch.clone();
    let sender = std::thread::spawn(move || block_on(ch.send(Message::multicast("alone"))));
    await_primary_status(&mut all[2], PrimaryStatus::No);
    let refused = sender.join().expect("the send returns");
    assert!(matches!(refused, Err(SendError::NotPrimary)), "{refused:?}");
    let refused = all[2].ch.try_send(Message::multicast("alone"));
    assert!(matches!(refused, Err(TrySendError::Other(SendError::NotPrimary))), "{refused:?}");
    await_primary_status(&mut all[0], PrimaryStatus::Yes);
    block_on(all[0].ch.send(Message::multicast("most of us"))).expect("the partition is primary");

    all.iter().for_each(|m| m.ch.admin().heal());
    await_primary_status(&mut all[2], PrimaryStatus::Yes);
    block_on(all[2].ch.send(Message::multicast("again"))).expect("the partition is primary");
}

#[test]
fn minority_leaves_if_configured() {
    let config = with_primary("leave");
    let mut all: Vec<Member> = ["A", "B", "C"].map(|n| join(&config, n)).into();
    all.iter_mut().for_each(|m| await_primary_status(m, PrimaryStatus::Yes));
    isolate_last(&all);
    let (mut saw_non_primary, end) = (false, Instant::now() + TIMEOUT * 2);
    // Events queued before the member left remain readable.
    loop {
        let open = all[2].ch.is_open();
        match next(&mut all[2].events, Duration::from_millis(50)) {
            Some(Event::Primary { primary_status: PrimaryStatus::No, .. }) => {
                saw_non_primary = true
            }
            Some(_) => {}
            None if !open => break,
            None => {}
        }
        assert!(Instant::now() < end, "the minority member leaves");
    }
    assert!(saw_non_primary, "the status is reported before the member leaves");
    await_primary_status(&mut all[0], PrimaryStatus::Yes);
}

#[test]
fn must_join_timeout_prevents_founding_a_group() {
    let config = config(Kind::Tcp).set("GMS", "must_join_timeout", "1s").expect("valid");
    let connect = rgroups::Channel::builder(config).name("A").connect("test");
    let error = block_on(connect).expect_err("there is no group");
    assert!(error.to_string().contains("must_join_timeout"), "{error}");
}

#[test]
fn missing_quorum_is_a_configuration_error() {
    let config = config(Kind::Tcp).insert_above("GMS", "PRIMARY").expect("valid position");
    let error = config.check().expect_err("the quorum has no default");
    assert!(error.to_string().contains("PRIMARY.quorum"), "{error}");
}
