//! Tests of TCP connection management, on a network with delays.
//!
//! `Net` simulates the network in virtual time, and identifies members by index; a higher index has
//! a higher address.

use crate::node::tests::pipe::{Net, transport};
use crate::node::{Port, RawEvent};
use crate::{DropReason, Trace};
use alloc::vec::Vec;
use core::time::Duration;

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn net(n: usize, seed: u64) -> Net {
    Net::new(n, seed, Vec::new)
}

fn count_link_events(net: &Net, i: usize, change: &str) -> usize {
    let is = |t: &Trace| matches!(t, Trace::Link { what: w, .. } if *w == change);
    net.traces.iter().filter(|(member, _, t)| *member == i && is(t)).count()
}

#[test]
fn first_message_connects_and_the_reply_reuses_it() {
    let mut n = net(2, 1);
    n.multicast(0, b"hello");
    n.run(ms(50));
    n.multicast(1, b"hi");
    n.run(ms(50));
    assert_eq!((n.payloads(1), n.payloads(0)), ([&b"hello"[..]].into(), [&b"hi"[..]].into()));
    assert_eq!(n.streams_between(Port::Transport, 0, 1), 1);
}

#[test]
fn simultaneous_connects_leave_one_connection_and_lose_nothing() {
    for seed in 0..1000 {
        let mut n = net(2, seed);
        let apart = Duration::from_micros(seed * 37 % 6_000);
        n.multicast(0, b"a1");
        n.run(apart);
        n.multicast(1, b"b1");
        n.run(ms(1) + apart);
        n.multicast(0, b"a2");
        n.multicast(1, b"b2");
        n.run(ms(3_000));
        assert_eq!(n.streams_between(Port::Transport, 0, 1), 1, "seed {seed}");
        assert_eq!((n.open_socket_count(0), n.open_socket_count(1)), (1, 1), "seed {seed}");
        for (i, expected) in [(0, [b"b1", b"b2"]), (1, [b"a1", b"a2"])] {
            assert_eq!(n.payloads(i), expected, "seed {seed}, member {i}");
        }
        n.delivered.clear();
        n.multicast(0, b"after");
        n.multicast(1, b"after");
        n.run(ms(20));
        assert_eq!((n.payloads(0).len(), n.payloads(1).len()), (1, 1), "seed {seed}");
    }
}

#[test]
fn simultaneous_connects_survive_long_delays() {
    for seed in 0..300 {
        let mut n = net(2, seed);
        n.delay = (ms(1), ms(400));
        n.multicast(0, b"a");
        n.multicast(1, b"b");
        n.run(ms(8_000));
        assert!(n.payloads(0).len() <= 1 && n.payloads(1).len() <= 1, "seed {seed}");
        n.delivered.clear();
        n.multicast(0, b"after");
        n.multicast(1, b"after");
        n.run(ms(4_000));
        assert_eq!(n.streams_between(Port::Transport, 0, 1), 1, "seed {seed}");
        assert!(!n.payloads(0).is_empty() && !n.payloads(1).is_empty(), "seed {seed}");
    }
}

/// Member 0 abandons its connection for that of member 1 and sends its frame again. Member 1 sees
/// the abandoned connection only afterwards.
#[test]
fn late_handshake_of_an_abandoned_connection_duplicates_nothing() {
    for handshake_delay in [ms(50), ms(3_000)] {
        let mut n = net(2, 1);
        n.delay = (handshake_delay, handshake_delay);
        n.multicast(0, b"once");
        n.delay = (ms(1), ms(1));
        n.multicast(1, b"b");
        n.run(ms(10_000));
        assert_eq!(n.payloads(1), [b"once"], "{handshake_delay:?}");
    }
}

#[test]
fn restart_replaces_a_half_open_connection() {
    for (survivor, restarted) in [(0, 1), (1, 0)] {
        for first_to_send in [survivor, restarted] {
            let mut n = net(2, 5);
            n.multicast(survivor, b"x");
            n.run(ms(3_000));
            n.kill(restarted, true);
            n.start(restarted);
            n.multicast(first_to_send, b"probe");
            n.run(ms(100));
            n.multicast(restarted, b"new");
            n.run(ms(700));
            n.delivered.clear();
            n.multicast(survivor, b"to the new one");
            n.multicast(restarted, b"from the new one");
            n.run(ms(100));
            assert_eq!(n.payloads(restarted), [&b"to the new one"[..]]);
            assert_eq!(n.payloads(survivor), [&b"from the new one"[..]]);
            assert_eq!((n.open_socket_count(0), n.open_socket_count(1)), (1, 1));
        }
    }
}

#[test]
fn new_connection_reveals_a_restart_without_reset() {
    // Of two competing connections, the one opened by the higher address normally wins. The
    // surviving member has the higher address, so that rule alone would keep its dead connection.
    let mut n = net(2, 5);
    n.multicast(1, b"x");
    n.run(ms(3_000));
    n.kill(0, true);
    n.start(0);
    n.multicast(0, b"new");
    n.run(ms(600));
    n.delivered.clear();
    n.multicast(1, b"answer");
    n.run(ms(20));
    assert_eq!(n.payloads(0), [b"answer"]);
}

#[test]
fn garbage_closes_its_own_connection_only() {
    let mut n = net(2, 3);
    n.multicast(0, b"one");
    n.run(ms(20));
    let web = n.foreign_connect(transport(1), Port::Transport);
    n.run(ms(5));
    n.foreign_write(web, b"GET / HTTP/1.1\r\n\r\n");
    n.run(ms(20));
    assert!(n.foreign_events.iter().any(|(_, ev)| matches!(ev, RawEvent::Closed { .. })));
    let node = n.nodes[1].as_ref().expect("the node is running");
    assert_eq!(node.stack().dropped(DropReason::Undecodable), 1);
    n.multicast(0, b"two");
    n.run(ms(20));
    assert_eq!(n.payloads(1), [b"one", b"two"]);
    assert_eq!(count_link_events(&n, 0, "connected"), 1);
}

#[test]
fn huge_frame_length_closes_the_connection() {
    let mut n = net(2, 3);
    let s = n.foreign_connect(transport(1), Port::Transport);
    n.run(ms(5));
    // A handshake: the JGroups cookie "bela", the version and the address of the sender.
    n.foreign_write(s, b"bela\x29\x46\x00\x07\x04\x7f\x00\x00\x01\x1e\xff\x7f\xff\xff\xff");
    n.run(ms(20));
    assert!(n.foreign_events.iter().any(|(_, ev)| matches!(ev, RawEvent::Closed { .. })));
}

#[test]
fn undecodable_packet_keeps_the_connection() {
    let mut n = net(2, 3);
    let s = n.foreign_connect(transport(1), Port::Transport);
    n.run(ms(5));
    n.foreign_write(s, b"bela\x29\x46\x00\x07\x04\x7f\x00\x00\x01\x1e\xff\x00\x00\x00\x02\x29\x46");
    n.run(ms(20));
    assert!(!n.foreign_events.iter().any(|(_, ev)| matches!(ev, RawEvent::Closed { .. })));
    let node = n.nodes[1].as_ref().expect("the node is running");
    assert_eq!(node.stack().dropped(DropReason::Undecodable), 1);
}

#[test]
fn handshake_times_out_after_one_second() {
    let mut n = net(1, 3);
    let s = n.foreign_connect(transport(0), Port::Transport);
    n.run(ms(5));
    n.foreign_write(s, b"bela\x29");
    n.run(ms(900));
    assert!(!n.foreign_events.iter().any(|(_, ev)| matches!(ev, RawEvent::Closed { .. })));
    n.run(ms(120));
    assert!(n.foreign_events.iter().any(|(_, ev)| matches!(ev, RawEvent::Closed { .. })));
}

#[test]
fn unreachable_peer_gets_backoff_and_no_queue() {
    let mut n = net(2, 3);
    n.kill(1, false);
    for _ in 0..100 {
        n.multicast(0, b"anybody?");
        n.run(ms(20));
    }
    let refused = count_link_events(&n, 0, "refused");
    assert!((3..=7).contains(&refused), "{refused} attempts in two seconds");
    n.start(1);
    n.run(ms(1_000));
    n.multicast(0, b"there you are");
    n.run(ms(20));
    assert_eq!(n.payloads(1), [b"there you are"]);
}

#[test]
fn backoff_prolongs_a_short_outage_by_less_than_half_a_second() {
    for steps in (50..150).step_by(10) {
        let mut n = net(2, 3);
        n.kill(1, false);
        for step in 0..steps + 25 {
            if step == steps {
                n.start(1);
            }
            n.multicast(0, b"anybody?");
            n.run(ms(20));
        }
        assert!(!n.payloads(1).is_empty(), "after {} ms", steps * 20);
    }
}

#[test]
fn connect_attempt_times_out() {
    let mut n = net(2, 3);
    n.filtered.push(transport(1));
    n.multicast(0, b"anybody?");
    n.run(ms(1_990));
    assert_eq!(count_link_events(&n, 0, "unreachable"), 0);
    n.run(ms(20));
    assert_eq!(count_link_events(&n, 0, "unreachable"), 1);
    assert_eq!(n.open_socket_count(0), 0);
}

#[test]
fn incoming_connection_replaces_a_hanging_connect() {
    // Member 1 has the higher address. SYN packets to member 0 are dropped.
    let mut n = net(2, 3);
    n.filtered.push(transport(0));
    n.multicast(1, b"held up");
    n.run(ms(100));
    n.multicast(0, b"this way");
    n.run(ms(600));
    assert_eq!(n.payloads(1), [b"this way"]);
    assert_eq!(n.payloads(0), [b"held up"]);
}

#[test]
fn leave_closes_gracefully_and_stops_connecting() {
    let mut n = net(2, 3);
    n.multicast(0, b"x");
    n.run(ms(20));
    n.leave(0);
    n.run(ms(20));
    assert!(n.nodes[0].as_ref().expect("the node exists").is_finished());
    assert_eq!(count_link_events(&n, 1, "closed by the peer"), 1);
    n.multicast(0, b"too late");
    n.run(ms(100));
    assert_eq!(n.payloads(1), [b"x"]);
    assert_eq!((n.open_socket_count(0), n.open_socket_count(1)), (0, 0));
}

#[test]
fn an_idle_mesh_has_no_timers() {
    let mut n = net(3, 3);
    n.multicast(0, b"x");
    n.multicast(1, b"x");
    n.run(ms(5_000));
    n.leave(2);
    n.run(ms(5_000));
    assert_eq!(n.nodes.iter().flatten().filter_map(crate::node::Node::poll_deadline).min(), None);
}

#[test]
fn view_closes_old_connections_to_non_members() {
    let mut n = net(3, 3);
    n.multicast(0, b"x");
    n.run(ms(100));
    n.install(1, &[0, 1]);
    n.run(ms(20));
    assert_eq!(n.open_socket_count(0), 2, "the third may be about to join");
    n.run(ms(2_000));
    n.install(2, &[0, 1]);
    n.run(ms(20));
    assert_eq!((n.streams_between(Port::Transport, 0, 1), n.open_socket_count(2)), (1, 0));
    assert_eq!(count_link_events(&n, 2, "closed by the peer"), 1);
}

#[test]
fn paused_peer_does_not_delay_other_peers() {
    let mut n = net(3, 3);
    n.multicast(0, b"x");
    n.run(ms(20));
    n.frozen[2] = true;
    for _ in 0..10 {
        n.multicast(0, b"y");
    }
    n.run(ms(20));
    assert_eq!(n.payloads(1).len(), 11);
    n.thaw(2);
    n.run(ms(20));
    assert_eq!(n.payloads(2).len(), 11);
}

#[test]
fn random_restarts_leave_one_connection_per_pair() {
    for seed in 0..200 {
        let mut n = net(3, seed);
        let mut rng = crate::Rng::new(seed);
        for _ in 0..12 {
            let i = rng.below(3) as usize;
            match rng.below(4) {
                0 => {
                    n.kill(i, rng.chance(0.5));
                    n.start(i);
                }
                1 => n.leave(i),
                _ => {}
            }
            if n.nodes[i].as_ref().is_none_or(crate::node::Node::is_finished) {
                n.run(Duration::from_micros(rng.below(3_000)));
                n.kill(i, false);
                n.start(i);
            }
            n.multicast(rng.below(3) as usize, b"noise");
            n.run(Duration::from_micros(rng.below(4_000)));
        }
        for _ in 0..4 {
            (0..3).for_each(|i| n.multicast(i, b"settling"));
            n.run(ms(1_000));
        }
        n.delivered.clear();
        (0..3).for_each(|i| n.multicast(i, b"after"));
        n.run(ms(50));
        for i in 0..3 {
            assert_eq!(n.payloads(i), [b"after", b"after"], "seed {seed}, member {i}");
            assert_eq!(n.open_socket_count(i), 2, "seed {seed}, member {i}");
        }
    }
}
