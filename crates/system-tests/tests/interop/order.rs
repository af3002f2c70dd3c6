//! SEQUENCER: two Java and two Rust members multicast concurrently, and the sequencer is killed.

use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions, warnings};
use crate::test_group::TestGroup;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// Join orders. The first member is the sequencer, and the second is its successor.
const JOIN_ORDERS: [[&str; 4]; 4] = [
    ["J1", "R1", "J2", "R2"],
    ["R1", "J1", "J2", "R2"],
    ["J1", "J2", "R1", "R2"],
    ["R1", "R2", "J1", "J2"],
];

/// Multicasts per member that are delivered before the sequencer is killed, and again after the
/// next view.
const LOAD: u64 = 300;

/// A multicast: its sender and its sequence number.
type Multicast = (String, u64);

#[test]
#[ignore = "needs JGroups"]
fn mixed_group_keeps_total_order_on_sequencer_crash() {
    let mut table = Report::new("order");
    table.line(
        "SEQUENCER above MFC and UFC. All four members multicast every millisecond or two. After 300 \
         messages of each, the sequencer is killed (SIGKILL), and the survivors send 300 more. No survivor \
         delivers a message twice or out of its sender's order, and the Rust survivors deliver in one order. \
         A Java survivor may order differently only the messages that were in flight during the failover, \
         and only if every Rust survivor reported `FlushIncomplete` for the sequencer before the new view. \
         A Rust survivor may lack a survivor's message only after that event, and only if Java members \
         alone received it. The last columns count missing messages and pairs of survivors whose orders differ.\n",
    );
    table.line(
        "| stack | members, the sequencer first | delivered by all three | of the sequencer | view after \
         | missing at Java | at Rust | pairs that differ |",
    );
    table.line("|---|---|---|---|---|---|---|---|");
    let (mut seen, mut member_versions) = (BTreeMap::<String, u64>::new(), BTreeSet::new());
    for stack in ["udp", "tcp"] {
        for names in JOIN_ORDERS {
            let world = TestGroup::new(stack);
            let members = group(&world.with_total_order(), &names);
            run(stack, &members, &mut table);
            for (kind, count) in warnings(&members) {
                *seen.entry(kind).or_default() += count;
            }
            member_versions.extend(versions(&members));
        }
    }
    table.line("\n| warnings | |\n|---|---|");
    for (kind, count) in seen {
        table.line(&format!("| {kind} | {count} |"));
    }
    table.print(&member_versions.into_iter().collect::<Vec<_>>());
}

fn group(world: &TestGroup, names: &[&str]) -> Vec<Peer> {
    let mut members: Vec<Peer> = Vec::new();
    for (position, name) in names.iter().enumerate() {
        members.push(match name.starts_with('J') {
            true => world.java(name),
            false => world.rust(name, position as u16),
        });
        for m in &members {
            m.expect_line(&format!("^view {position} {}$", names[..=position].join(",")));
        }
    }
    members
}

fn run(stack: &str, members: &[Peer], table: &mut Report) {
    for m in members {
        m.send_line("steady 1 0");
    }
    let names: Vec<&str> = members.iter().map(|m| m.name.as_str()).collect();
    let survivors = &members[1..];
    for from in members {
        await_delivery(survivors, from, LOAD);
    }
    let delivered_before_crash = delivered_by_all(survivors);
    members[0].signal("-KILL");
    let killed = Instant::now();
    for m in survivors {
        m.expect_line(&format!("^view 4 {}$", names[1..].join(",")));
    }
    let view = killed.elapsed();
    // The first seqno that each survivor certainly sends after the new view. It is one more than
    // `sent` reports, because a send may be in progress.
    let first_new: BTreeMap<&str, u64> =
        survivors.iter().map(|m| (m.name.as_str(), sent(m) + 1)).collect();
    let in_flight = |m: &Multicast| {
        !delivered_before_crash.contains(m)
            && first_new.get(m.0.as_str()).is_some_and(|first| m.1 < *first)
    };
    for from in survivors {
        await_delivery(survivors, from, first_new[from.name.as_str()] + LOAD);
    }
    for m in survivors {
        m.request("steady off");
    }
    for from in survivors {
        // A final multicast, which is delivered after all others from its sender.
        from.request("mcastn 1 0");
        await_delivery(survivors, from, sent(from) - 1);
    }
    let deliveries: Vec<(&str, Vec<Multicast>)> =
        survivors.iter().map(|m| (m.name.as_str(), multicasts(m))).collect();
    let context = format!("{stack}, {names:?}");
    let (mut at_java, mut missing_at_rust) = (0, 0);
    for (m, (name, all)) in survivors.iter().zip(&deliveries) {
        let unique: BTreeSet<_> = all.iter().collect();
        assert_eq!(unique.len(), all.len(), "{context}: {name} delivered duplicates");
        for from in survivors {
            let of: Vec<u64> =
                all.iter().filter(|(f, _)| *f == from.name).map(|(_, n)| *n).collect();
            assert!(of.is_sorted(), "{context}: {name} reordered the messages of {}", from.name);
            let lacks = of.windows(2).map(|w| w[1] - w[0] - 1).sum::<u64>();
            match name.starts_with('J') {
                true => at_java += lacks,
                false => {
                    for n in of.windows(2).flat_map(|w| w[0] + 1..w[1]) {
                        let lacking = (from.name.clone(), n);
                        let have: Vec<_> = deliveries
                            .iter()
                            .filter(|(_, all)| all.contains(&lacking))
                            .map(|h| h.0)
                            .collect();
                        let java_alone =
                            !have.is_empty() && have.iter().all(|h| h.starts_with('J'));
                        assert!(
                            java_alone && reported_flush_incomplete(m, names[0]),
                            "{context}: {name} lacks {lacking:?}, {have:?} have it"
                        );
                    }
                    missing_at_rust += lacks;
                }
            }
        }
    }
    let mut rust = survivors.iter().filter(|m| m.name.starts_with('R'));
    let reported = rust.all(|m| reported_flush_incomplete(m, names[0]));
    let mut differing = 0;
    for (i, (a, of_a)) in deliveries.iter().enumerate() {
        for (b, of_b) in &deliveries[i + 1..] {
            let may_differ = reported && (a.starts_with('J') || b.starts_with('J'));
            let difference = first_difference(of_a, of_b, |m| may_differ && in_flight(m));
            assert_eq!(difference, None, "{context}: the orders of {a} and {b}");
            differing += usize::from(first_difference(of_a, of_b, |_| false).is_some());
        }
    }
    let of_sequencer = |all: &[Multicast]| -> BTreeSet<u64> {
        all.iter().filter(|(f, _)| f == names[0]).map(|(_, n)| *n).collect()
    };
    let rust_tails = deliveries.iter().filter(|(name, _)| name.starts_with('R'));
    let rust_tails: BTreeSet<_> = rust_tails.map(|(_, all)| of_sequencer(all)).collect();
    assert_eq!(rust_tails.len(), 1, "{context}: Rust members delivered different tails");
    let common = delivered_by_all(survivors);
    let of_first = common.iter().filter(|(f, _)| f == names[0]).count();
    assert!(of_first > 100, "{context}: {of_first} messages of the sequencer");
    table.line(&format!(
        "| {stack} | {} | {} | {of_first} | {:.1} s | {at_java} | {missing_at_rust} | {differing} |",
        names.join(", "),
        common.len(),
        view.as_secs_f64(),
    ));
}

/// The sequencer's last ordered message, which comes from the Java member, reaches only the Rust
/// members. The Java member forwards that message to the next sequencer, which by then has ordered
/// a message of its own. Java and Rust members therefore deliver the two messages in different
/// orders, and the Rust members must report this.
#[test]
#[ignore = "needs JGroups"]
fn tail_missed_by_java_is_reordered_and_reported() {
    let world = TestGroup::new("tcp");
    let members = group(&world.with_total_order(), &JOIN_ORDERS[0]);
    let [j1, r1, j2, r2] = &members[..] else { unreachable!("four members") };
    j2.request("ignore J1");
    // This send blocks until the sender delivers its own message.
    j2.send_line("mcastn 1 0");
    for m in [r1, r2] {
        m.expect_line("^multicast J2 ");
        m.request("ignore J1");
    }
    r1.request("mcastn 1 0");
    j1.expect_line("^multicast R1 ");
    assert_failover_orders(&members, ["J2", "R1"], ["R1", "J2"]);
}

/// The sequencer's last messages reach only the Java member. That member discards delivered
/// messages, and JGroups offers no way to ask for its delivery order. The Rust members therefore
/// cannot reproduce that order: they deliver in a different one and must report this.
#[test]
#[ignore = "needs JGroups"]
fn tail_only_at_java_is_reordered_and_reported() {
    let world = TestGroup::new("tcp");
    let members = group(&world.with_total_order(), &JOIN_ORDERS[0]);
    let [_, r1, j2, r2] = &members[..] else { unreachable!("four members") };
    for m in [r1, r2] {
        m.request("ignore J1");
    }
    for m in [r2, r1] {
        m.request("mcastn 1 0");
        j2.expect_line(&format!("^multicast {} ", m.name));
    }
    assert_failover_orders(&members, ["R1", "R2"], ["R2", "R1"]);
}

/// Kills the sequencer. Checks that each survivor delivers the senders' messages in the order
/// `at_rust` or `at_java`, and that each Rust survivor reports `FlushIncomplete` for the sequencer.
fn assert_failover_orders(members: &[Peer], at_rust: [&str; 2], at_java: [&str; 2]) {
    members[0].signal("-KILL");
    for m in &members[1..] {
        m.expect_any("^view 4 ", TIMEOUT);
        for from in at_rust {
            m.expect_any(&format!("^multicast {from} "), TIMEOUT);
        }
        let senders: Vec<String> = multicasts(m).into_iter().map(|(from, _)| from).collect();
        let java = m.name.starts_with('J');
        assert_eq!(senders, if java { at_java } else { at_rust }, "the order at {}", m.name);
        assert!(java || reported_flush_incomplete(m, &members[0].name), "{} has no event", m.name);
    }
}

/// Returns whether a Rust member reported `FlushIncomplete` for the sequencer before the view
/// without it.
fn reported_flush_incomplete(m: &Peer, sequencer: &str) -> bool {
    let event = format!("flush incomplete {sequencer}");
    m.lines().iter().take_while(|l| !l.starts_with("view 4 ")).any(|l| *l == event)
}

/// Waits until all of `members` have delivered multicast `seqno` of `from`.
fn await_delivery(members: &[Peer], from: &Peer, seqno: u64) {
    for m in members {
        m.expect_any(&format!("^multicast {} {seqno:08}", from.name), TIMEOUT);
    }
}

fn delivered_by_all(members: &[Peer]) -> BTreeSet<Multicast> {
    let sets = members.iter().map(|m| BTreeSet::from_iter(multicasts(m)));
    sets.reduce(|a, b| &a & &b).unwrap_or_default()
}

/// Returns the first position at which two members disagree, among the messages that both delivered
/// and that are not `ignored`.
fn first_difference<'a>(
    a: &'a [Multicast],
    b: &'a [Multicast],
    ignored: impl Fn(&Multicast) -> bool,
) -> Option<(&'a Multicast, &'a Multicast)> {
    let (in_a, in_b) = (BTreeSet::from_iter(a), BTreeSet::from_iter(b));
    let is_compared = |m: &&Multicast| in_a.contains(m) && in_b.contains(m) && !ignored(m);
    a.iter().filter(is_compared).zip(b.iter().filter(is_compared)).find(|(x, y)| x != y)
}

/// Returns the number of multicasts that `m` has sent.
fn sent(m: &Peer) -> u64 {
    let reply = m.request("tally");
    let all = reply.iter().find_map(|l| l.strip_prefix("sent all "));
    let count = all.and_then(|l| l.split(' ').next());
    count.expect("a count of sent multicasts").parse().expect("a number")
}

/// Returns the multicasts that `m` has delivered, in order.
fn multicasts(m: &Peer) -> Vec<Multicast> {
    let lines = m.lines();
    let delivered = lines.iter().filter_map(|l| l.strip_prefix("multicast "));
    delivered
        .filter_map(|l| {
            let (from, seqno) = l.split_once(' ')?;
            Some((from.to_owned(), seqno.parse().ok()?))
        })
        .collect()
}

/// The successor misses the last multicasts of a leaving sequencer. Their Java author has delivered
/// them and does not forward them again, so the sequencer must stay until they are retransmitted.
#[test]
#[ignore = "needs JGroups"]
fn leaving_rust_sequencer_loses_no_message() {
    let world = TestGroup::new("tcp");
    let members = group(&world.with_total_order(), &JOIN_ORDERS[3]);
    let [r1, r2, j1, _] = &members[..] else { unreachable!("four members") };
    let survivors = &members[1..];
    j1.request("steady 1 0");
    await_delivery(survivors, j1, LOAD);
    r2.request("ignore R1");
    await_delivery(&members[2..], j1, sent(j1) + 10);
    r1.send_line("leave");
    r2.request("ignore");
    for m in survivors {
        m.expect_any("^view 4 ", TIMEOUT);
    }
    j1.request("steady off");
    j1.request("mcastn 1 0");
    let count = sent(j1);
    await_delivery(survivors, j1, count - 1);
    for m in survivors {
        let seqnos = multicasts(m).into_iter().map(|(_, seqno)| seqno);
        let first_gap = seqnos.zip(0..).find(|(seqno, expected)| seqno != expected);
        assert_eq!(first_gap, None, "the delivered and the expected seqno at {}", m.name);
    }
}

/// JGroups discards the fragments of a removed member, even if it has received the remaining ones.
#[test]
#[ignore = "needs JGroups"]
fn slow_java_member_receives_the_large_multicasts_of_a_member_that_leaves() {
    // The first member is the sequencer, and R1 is the author.
    for names in [&["J1", "R1"][..], &["R2", "R1", "J1"], &["R1", "J1"], &["R1", "R2", "J1"]] {
        let world = TestGroup::new("tcp").with_total_order();
        let members = group(&world, names);
        let named = |name| members.iter().find(|m| m.name == name).expect("a member");
        let (author, java) = (named("R1"), named("J1"));
        java.request("slowFragments 100");
        author.request("mcastn 2 200000");
        author.send_line("leave");
        author.expect_line("^left");
        java.send_line("expect multicast R1 2");
        assert!(java.prints("^got multicast R1 2 400000 ", TIMEOUT), "{names:?}");
    }
}
