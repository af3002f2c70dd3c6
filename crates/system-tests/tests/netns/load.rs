//! A rolling restart of all members while all of them send.
//!
//! Each member multicasts numbered messages between the commands `go` and `quiet`. On `tally` it
//! prints, for each sender, the message count, the last number and the `breaks` (gaps or
//! duplicates).

use crate::group::{GROUP_FORMATION_TIMEOUT, NAMES, Testbed};
use rgroups_test_support::{Proc, is_full_size, names};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

crate::tests![all_members_are_restarted_one_by_one_under_load];

/// Returns the minimum total rate in messages per second. The default is low because debug builds
/// share a busy machine; the full size is meant for a release build.
fn rate() -> u64 {
    if is_full_size() { 10_000 } else { 500 }
}

/// A running or departed member, with its send and receive statistics.
struct Member {
    name: String,
    host: usize,
    proc: Option<Proc>,
    /// The number of messages sent, known once the member has stopped sending.
    sent: Option<u64>,
    /// By sender: the message count, the last sequence number and the number of discontinuities.
    received: BTreeMap<String, [u64; 3]>,
    /// The installed views: the member names, and whether the view results from a merge.
    views: Vec<(Vec<String>, bool)>,
    warnings: String,
}

impl Member {
    fn start(world: &Testbed, host: usize, name: String) -> Member {
        // Divide the rate among four members, because one of the five is down during each restart.
        let each = rate() as f64 / (NAMES.len() - 1) as f64;
        let proc = Some(world.start_load_generator(host, &name, each));
        let (received, views) = (BTreeMap::new(), Vec::new());
        Member { name, host, proc, sent: None, received, views, warnings: String::new() }
    }

    fn command(&mut self, word: &str) {
        if let Some(p) = &mut self.proc {
            p.write(word);
        }
    }

    fn read(&mut self) {
        let lines = self.proc.as_mut().map(Proc::lines).unwrap_or_default();
        self.take(&lines);
    }

    fn take(&mut self, lines: &[String]) {
        for line in lines {
            let v: Value = serde_json::from_str(line).expect(line);
            let number = |name: &str| v[name].as_u64().expect("a number");
            match v["type"].as_str() {
                Some("view") => {
                    let members = names(&v).into_iter().map(str::to_owned).collect();
                    self.views.push((members, v["merge"] == true));
                }
                Some("sent") => self.sent = Some(number("messages")),
                Some("tally") => {
                    let from = v["from"].as_str().expect("a name").to_owned();
                    self.received.insert(from, ["messages", "last", "breaks"].map(number));
                }
                _ => panic!("{line}"),
            }
        }
    }

    /// Returns whether the latest view consists of these members.
    fn has_view(&self, members: &[String]) -> bool {
        let same = |(v, _): &(Vec<String>, bool)| {
            v.len() == members.len() && members.iter().all(|m| v.contains(m))
        };
        self.views.last().is_some_and(same)
    }

    /// Makes the member leave by closing its standard input.
    fn leave(&mut self) {
        let mut p = self.proc.take().expect("the member is running");
        p.close_input();
        let ended = p.wait(GROUP_FORMATION_TIMEOUT);
        assert_eq!(ended.code, Some(0), "{} left: {}", self.name, ended.stderr);
        self.take(&ended.stdout);
        self.warnings = ended.warnings();
    }
}

/// Reads the output of all members until `done` returns true.
fn run(all: &mut [Member], mut done: impl FnMut(&[Member]) -> bool) {
    let end = Instant::now() + 2 * GROUP_FORMATION_TIMEOUT;
    while !done(all) {
        assert!(Instant::now() < end, "timed out");
        all.iter_mut().for_each(Member::read);
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Lets the members run for a short, arbitrary time.
fn run_briefly(all: &mut [Member]) {
    let end = Instant::now() + Duration::from_secs(1);
    run(all, |_| Instant::now() >= end);
}

fn running(all: &[Member]) -> Vec<String> {
    all.iter().filter(|m| m.proc.is_some()).map(|m| m.name.clone()).collect()
}

fn await_common_view(all: &mut [Member]) {
    let live = running(all);
    run(all, |all| all.iter().filter(|m| m.proc.is_some()).all(|m| m.has_view(&live)));
}

/// Checks that `m` received each sender's messages without gaps or duplicates and, if `m` is still
/// running, up to the last one sent.
fn check(m: &Member, all: &[Member]) {
    for (from, [_, last, breaks]) in &m.received {
        assert_eq!(*breaks, 0, "{}: of {from}", m.name);
        let sender = all.iter().find(|s| s.name == *from).expect("the sender is known");
        if m.proc.is_some() {
            assert_eq!(Some(last + 1), sender.sent, "{}: of {from}", m.name);
        }
    }
}

fn all_members_are_restarted_one_by_one_under_load() {
    for transport in ["udp", "tcp"] {
        let world = Testbed::new(transport);
        let mut all: Vec<Member> = Vec::new();
        for (i, name) in NAMES.iter().enumerate() {
            all.push(Member::start(&world, i + 1, (*name).into()));
            await_common_view(&mut all);
        }
        all.iter_mut().for_each(|m| m.command("go"));
        let began = Instant::now();
        for i in 0..NAMES.len() {
            run_briefly(&mut all);
            let (host, name) = (all[i].host, format!("{}2", all[i].name));
            all[i].leave();
            await_common_view(&mut all);
            let mut new = Member::start(&world, host, name);
            new.command("go");
            all.push(new);
            await_common_view(&mut all);
        }
        run_briefly(&mut all);
        let took = began.elapsed().as_secs_f64();
        all.iter_mut().for_each(|m| m.command("quiet"));
        run(&mut all, |all| all.iter().all(|m| m.sent.is_some()));
        // Waits for the messages in flight.
        let sent: BTreeMap<String, u64> =
            all.iter().map(|m| (m.name.clone(), m.sent.unwrap_or(0))).collect();
        let live = running(&all);
        let has_all = |m: &Member| {
            live.iter().all(|s| m.received.get(s).is_some_and(|[_, last, _]| last + 1 == sent[s]))
        };
        let end = Instant::now() + GROUP_FORMATION_TIMEOUT;
        while !all.iter().filter(|m| m.proc.is_some()).all(has_all) && Instant::now() < end {
            all.iter_mut().for_each(|m| m.command("tally"));
            std::thread::sleep(Duration::from_millis(200));
            all.iter_mut().for_each(Member::read);
        }
        for m in &all {
            check(m, &all);
            assert!(m.views.iter().all(|(_, merge)| !merge), "{}: {:?}", m.name, m.views);
            assert_eq!(m.warnings, "", "{}", m.name);
            assert!(m.proc.is_none() || has_all(m), "{}: {:?} of {sent:?}", m.name, m.received);
        }
        for protocol in ["FD_SOCK2", "FD_ALL3"] {
            let suspicions = world.sum(5, &format!("{protocol}.num_suspect_events"));
            assert_eq!(suspicions, 0, "{transport}: {protocol} suspected a leaver");
        }
        let messages: u64 = sent.values().sum();
        println!(
            "{transport}: {messages} messages, {:.0} per second, all members restarted, nothing lost",
            messages as f64 / took
        );
    }
}
