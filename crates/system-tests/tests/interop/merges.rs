//! Repeatedly partitions two Java and two Rust members into mixed halves and heals the partition,
//! while all members send.
//!
//! ```text
//! RGROUPS_FULL_SIZE=1 cargo test -p rgroups-system-tests --test interop merges -- --ignored
//! ```

use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions, warnings};
use crate::test_group::TestGroup;
use rgroups_test_support::is_full_size;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Settings for fast suspicion and merging, in milliseconds as Java requires. Java derives
/// `check_interval` (1.6 times `max_interval`) from its file before these apply, so `JAVA_SETTINGS` sets it
/// explicitly.
const SETTINGS: [&str; 4] = [
    "FD_ALL3.timeout=3000",
    "FD_ALL3.interval=1000",
    "MERGE3.min_interval=1000",
    "MERGE3.max_interval=3000",
];

const JAVA_SETTINGS: [&str; 1] = ["MERGE3.check_interval=4800"];

/// Join orders. The halves are {J1, R1} and {J2, R2}. The coordinator of a half is the member that
/// joined first, and one of the two coordinators leads the merge.
const JOIN_ORDERS: [[&str; 4]; 4] = [
    ["J1", "J2", "R1", "R2"],
    ["R1", "R2", "J1", "J2"],
    ["J1", "R2", "R1", "J2"],
    ["R1", "J2", "J1", "R2"],
];

/// Rounds per group. The next group uses another join order.
const ROUNDS_PER_GROUP: usize = 5;

#[test]
#[ignore = "needs JGroups"]
fn merges_of_halves_over_tcp() {
    run("tcp");
}

#[test]
#[ignore = "needs JGroups"]
fn merges_of_halves_over_udp() {
    run("udp");
}

fn run(stack: &'static str) {
    let rounds: usize = if is_full_size() { 20 } else { 2 };
    let mut table = Report::new(&format!("merges-{stack}"));
    table.line(&format!(
        "{stack}.xml, FD_ALL3 timeout 3 s, MERGE3 1 to 3 s. Two halves, each with a Java and a \
         Rust member, drop each other's traffic (DISCARD) until each has its own view, and are \
         then healed. Partitioned: time until each half has its view. Healed: time until all members \
         have the MergeView. Each member sends a multicast and three unicasts every 20 ms.\
         \n\n\
         Each round checks that all members install one MergeView and no other view, that no \
         multicast sent during the partition crosses it, that both members of the other half \
         resume at the same multicast, that later messages arrive once and in order, and that \
         nothing is lost within a half. During the partition, each member also sends a unicast \
         to each member outside its view. rgroups refuses these immediately. JGroups keeps its \
         connections and retransmits them after the merge. The last two columns count those \
         delivered at Java and at Rust members, out of two each.\n"
    ));
    table.line(
        "| round | halves, coordinator first | partitioned | healed | led by | late at Java | at Rust |",
    );
    table.line("|---|---|---|---|---|---|---|");
    let mut healed = Vec::new();
    let (mut seen, mut member_versions) = (BTreeMap::<String, u64>::new(), Vec::new());
    // Even a short run uses two groups, so that both Java and Rust lead a merge.
    let per_group = ROUNDS_PER_GROUP.min(rounds.div_ceil(2));
    for first in (0..rounds).step_by(per_group) {
        let world = TestGroup::new(stack);
        let members = group(&world, JOIN_ORDERS[first / per_group % JOIN_ORDERS.len()]);
        for round in first..rounds.min(first + per_group) {
            let took = Round::new(&members, round).run(&mut table);
            println!("{stack}: round {round} healed in {took:?}");
            healed.push(took);
        }
        for m in &members {
            m.request("steady off");
        }
        for (kind, count) in warnings(&members) {
            *seen.entry(kind).or_default() += count;
        }
        member_versions = versions(&members);
    }
    let slowest = healed.iter().max().expect("a round").as_secs_f64();
    let average = healed.iter().sum::<Duration>().as_secs_f64() / healed.len() as f64;
    table.line(&format!("\n{average:.1} s on average, at most {slowest:.1} s.\n"));
    table.line("| warnings | |\n|---|---|");
    for (kind, count) in seen {
        table.line(&format!("| {kind} | {count} |"));
    }
    table.print(&member_versions);
}

/// Starts the four members, which send numbered multicasts and unicasts continuously.
fn group(world: &TestGroup, names: [&str; 4]) -> Vec<Peer> {
    let mut members: Vec<Peer> = Vec::new();
    for (position, name) in names.iter().enumerate() {
        members.push(match name.starts_with('J') {
            true => {
                world.stock_java(name, position as u16, &[&SETTINGS[..], &JAVA_SETTINGS].concat())
            }
            false => world.stock_rust(name, position as u16, &SETTINGS),
        });
        for m in &members {
            m.expect_line(&format!("^view {position} {}$", names[..=position].join(",")));
        }
    }
    for m in &members {
        let others: Vec<&str> = names.into_iter().filter(|n| *n != m.name).collect();
        m.send_line(&format!("steady 20 0 {}", others.join(" ")));
    }
    members
}

/// Sequence numbers of delivered messages, by kind (`multicast` or `unicast`) and sender.
type Seqnos<'a> = BTreeMap<(&'a str, &'a str), Vec<u64>>;

/// One partition and merge.
struct Round<'a> {
    members: &'a [Peer],
    index: usize,
    /// The number of lines that each member had printed before the partition (`began`) and when the
    /// partition was healed (`healed`).
    began: Vec<usize>,
    healed: Vec<usize>,
    /// Each member's send counts, by destination, when the partition was healed and after the
    /// merge.
    sent_before_heal: Vec<BTreeMap<String, u64>>,
    sent_after_merge: Vec<BTreeMap<String, u64>>,
}

impl<'a> Round<'a> {
    fn new(members: &'a [Peer], index: usize) -> Self {
        let (healed, sent_before_heal, sent_after_merge) = Default::default();
        Round {
            members,
            index,
            began: line_counts(members),
            healed,
            sent_before_heal,
            sent_after_merge,
        }
    }

    fn run(mut self, table: &mut Report) -> Duration {
        let partition_time = Instant::now();
        for m in self.members {
            m.request(&format!("ignore {}", self.others(m, false).join(" ")));
        }
        for m in self.members {
            m.expect_line(&format!(" {}$", self.half(m).join(",")));
        }
        let partition_time = partition_time.elapsed();
        for m in self.members {
            for to in self.others(m, false) {
                m.request(&format!("beyond {to} beyond-{}", self.index));
            }
        }
        self.healed = line_counts(self.members);
        self.sent_before_heal = self.members.iter().map(sent).collect();
        let healed = Instant::now();
        self.members.iter().for_each(|m| m.send_line("ignore"));
        let merged: Vec<String> = self.members.iter().map(|m| m.expect_line("^merge ")).collect();
        let healed = healed.elapsed();
        self.await_traffic();
        let [to_java, to_rust] = self.check(&merged);
        let halves: Vec<String> = self.halves().iter().map(|h| h.join(", ")).collect();
        let leader = merged[0].split([' ', ',']).nth(2).expect("a member");
        table.line(&format!(
            "| {} | {} / {} | {:.1} s | {:.1} s | {leader} | {to_java} | {to_rust} |",
            self.index + 1,
            halves[0],
            halves[1],
            partition_time.as_secs_f64(),
            healed.as_secs_f64(),
        ));
        healed
    }

    /// Returns the half that contains `m`, in join order.
    fn half(&self, m: &Peer) -> Vec<&str> {
        let same = |o: &&Peer| o.name[1..] == m.name[1..];
        self.members.iter().filter(same).map(|o| o.name.as_str()).collect()
    }

    fn halves(&self) -> [Vec<&str>; 2] {
        let first = self.half(&self.members[0]);
        let in_second = |m: &&Peer| !first.contains(&m.name.as_str());
        let second = self.half(self.members.iter().find(in_second).expect("two halves"));
        [first, second]
    }

    /// Returns the other members of `m`'s half if `same_half` is true, otherwise the other half.
    fn others(&self, m: &Peer, same_half: bool) -> Vec<&str> {
        let half = self.half(m);
        let names = self.members.iter().map(|o| o.name.as_str()).filter(|o| *o != m.name);
        names.filter(|o| half.contains(o) == same_half).collect()
    }

    /// Waits until new messages arrive in all directions.
    fn await_traffic(&mut self) {
        self.sent_after_merge = self.members.iter().map(sent).collect();
        for (from, sent) in self.members.iter().zip(&self.sent_after_merge) {
            for to in self.members {
                let later = format!("{} {:08}", from.name, sent["all"] + 10);
                to.expect_any(&format!("^multicast {later}"), TIMEOUT);
                if let Some(n) = sent.get(&to.name) {
                    let later = format!("{} {:08}", from.name, n + 10);
                    to.expect_any(&format!("^unicast {later}"), TIMEOUT);
                }
            }
        }
    }

    /// Checks the views and deliveries of the round.
    ///
    /// Returns how many unicasts were delivered although their receiver was outside the sender's
    /// view when they were sent: first the count at Java receivers, then that at Rust receivers.
    /// Such unicasts may come only from Java senders, because JGroups keeps its connections to
    /// former members.
    fn check(&self, merged: &[String]) -> [u64; 2] {
        let (mut resume_seqnos, mut late) = (BTreeMap::new(), [0; 2]);
        for (i, m) in self.members.iter().enumerate() {
            let lines = m.lines();
            let (partitioned, after_heal) =
                (&lines[self.began[i]..self.healed[i]], &lines[self.healed[i]..]);
            let views: Vec<&String> = after_heal.iter().filter(|l| is_view(l)).collect();
            assert_eq!(views, [&merged[0]], "{}: one MergeView and no other view", m.name);
            let merges = partitioned.iter().filter(|l| l.starts_with("merge ")).count();
            assert_eq!(merges, 0, "{}: merge during the partition", m.name);
            let delivered = lines[self.began[i]..].iter().filter(|l| l.starts_with("unicast "));
            for line in delivered.filter(|l| l.contains(" beyond-")) {
                let from_java = line.starts_with("unicast J");
                assert!(from_java, "{}: {line}: sent to a member outside the view", m.name);
                late[usize::from(!m.name.starts_with('J'))] += 1;
            }
            let (before, after) = (seqnos(partitioned), seqnos(after_heal));
            for (s, from) in self.members.iter().enumerate() {
                let of = |kind, seqnos: &Seqnos| {
                    seqnos.get(&(kind, from.name.as_str())).cloned().unwrap_or_default()
                };
                let context = format!("{}, of {}", m.name, from.name);
                let multicasts = [of("multicast", &before), of("multicast", &after)];
                let unicasts = [of("unicast", &before), of("unicast", &after)];
                if self.half(m).contains(&from.name.as_str()) {
                    assert_contiguous(&multicasts.concat(), &format!("multicasts to {context}"));
                    if from.name != m.name {
                        assert_contiguous(&unicasts.concat(), &format!("unicasts to {context}"));
                    }
                    continue;
                }
                assert_contiguous(&multicasts[0], &format!("multicasts to {context}, before"));
                assert_contiguous(&multicasts[1], &format!("multicasts to {context}, after"));
                let (first, sent_before) = (multicasts[1][0], self.sent_before_heal[s]["all"]);
                assert!(
                    first >= sent_before,
                    "{context}: {first} was sent before {sent_before}, during the partition"
                );
                let same =
                    *resume_seqnos.entry((from.name.as_str(), &m.name[1..])).or_insert(first);
                assert_eq!(first, same, "{context}: receivers resumed at different multicasts");
                let ordered = unicasts.concat().windows(2).all(|w| w[0] < w[1]);
                assert!(ordered, "unicasts to {context}: {unicasts:?}");
                let later = self.sent_after_merge[s][&m.name];
                let later = unicasts[1].iter().copied().filter(|n| *n >= later);
                assert_contiguous(
                    &later.collect::<Vec<_>>(),
                    &format!("unicasts to {context}, after"),
                );
            }
        }
        late
    }
}

/// Returns each member's output line count.
fn line_counts(members: &[Peer]) -> Vec<usize> {
    members.iter().map(|m| m.lines().len()).collect()
}

fn is_view(line: &str) -> bool {
    line.starts_with("view ") || line.starts_with("merge ")
}

/// Returns the number of messages that `m` has sent, by destination (`all` for multicasts).
fn sent(m: &Peer) -> BTreeMap<String, u64> {
    let reply = m.request("tally");
    let lines = reply.iter().filter_map(|l| l.strip_prefix("sent "));
    let words = lines.map(|l| l.split(' ').collect::<Vec<_>>());
    words.map(|w| (w[0].to_owned(), w[1].parse().expect("a number"))).collect()
}

fn seqnos(lines: &[String]) -> Seqnos<'_> {
    let mut seqnos = Seqnos::new();
    for line in lines {
        let words: Vec<&str> = line.split(' ').collect();
        if let [kind @ ("multicast" | "unicast"), from, seqno] = words[..]
            && let Ok(seqno) = seqno.parse()
        {
            seqnos.entry((kind, from)).or_default().push(seqno);
        }
    }
    seqnos
}

/// Asserts that the sequence numbers have no gap and no duplicate.
fn assert_contiguous(seqnos: &[u64], context: &str) {
    let gap = seqnos.windows(2).find(|w| w[1] != w[0] + 1);
    assert_eq!(gap, None, "{context}");
}
