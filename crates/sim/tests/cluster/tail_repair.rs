//! Randomized tests of tail repair (requirement S0-21), with 3 to 50 members. A sender crashes at a
//! random point of a burst on a lossy network. All survivors must deliver the same messages from
//! it, and none may report an incomplete flush.
//!
//! The full run takes half an hour on one core, of which
//! `survivors_agree_on_tail_of_crashed_sender` takes 16 minutes:
//!
//! ```text
//! RGROUPS_SEEDS=10000 cargo test --profile swarm -p rgroups-sim --test cluster tail_repair:: -- --nocapture
//! ```
//!
//! `RGROUPS_SEED` sets the first seed. With `RGROUPS_SEEDS=1`, a failing seed prints its
//! transcript.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Rng, Trace};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::oracle::tails;
use rgroups_sim::{Cluster, Outgoing, Settings};
use rgroups_test_support::{SeedRange, number_or};
use std::collections::BTreeSet;

/// Draws a group size from 3 to 50, such that half of the groups have fewer than 12 members.
fn members(rng: &mut Rng) -> usize {
    let drawn = rng.below(1000) as f64 / 1000.0;
    (3.0 * (50.4_f64 / 3.0).powf(drawn)) as usize
}

struct Outcome {
    members: usize,
    /// Number of `FlushIncomplete` events, with which a member reports that the survivors may
    /// differ.
    incomplete: usize,
    /// Whether a survivor received tail messages from another survivor.
    repaired: bool,
}

/// Forms a group and crashes one member during a burst that it sends over a lossy network. Then
/// crashes `extra_crashes` other members at random times.
fn run(seed: u64, extra_crashes: usize) -> Outcome {
    let mut rng = Rng::new(seed);
    let members = members(&mut rng).max(3 + extra_crashes);
    let names: Vec<String> = (0..members).map(|i| format!("M{i}")).collect();
    let settings = Settings::new(seed, StackPlan::udp());
    let keep_lines = number_or("RGROUPS_SEEDS", 0) == 1;
    let mut cluster = Cluster::new(Settings { sampling: None, keep_lines, ..settings });
    cluster.form(&names);
    let victim = &names[rng.below(members as u64) as usize];
    let victim_incarnation = cluster.incarnation(victim).expect("member should be running");
    let identity = cluster.history().id(victim_incarnation);
    let loss = rng.below(400) as f64 / 1000.0;
    cluster.set_links(Link { loss, ..Link::lan() });
    let killed_after = 1 + rng.below(40);
    for _ in 0..killed_after {
        cluster.send(victim, &Outgoing::new(None, 100));
        cluster.run_for(rng.duration(Duration::ZERO, Duration::from_millis(1)));
    }
    cluster.crash(victim);
    for _ in 0..extra_crashes {
        cluster.run_for(rng.duration(Duration::ZERO, Duration::from_millis(30)));
        let living: Vec<&String> =
            names.iter().filter(|n| cluster.incarnation(n).is_some()).collect();
        let next = living[rng.below(living.len() as u64) as usize].clone();
        cluster.crash(&next);
    }
    cluster.set_links(Link { loss: 0.05, ..Link::lan() });
    let survivors: Vec<&String> =
        names.iter().filter(|n| cluster.incarnation(n).is_some()).collect();
    let converged = |c: &Cluster| {
        survivors.iter().all(|n| c.view(n).is_some_and(|v| v.members.len() == survivors.len()))
    };
    assert!(cluster.run_until(Duration::from_secs(90), converged), "seed {seed}: one view");
    cluster.run_for(Duration::from_secs(2));
    let h = cluster.history();
    let violations = tails::check(h);
    if !violations.is_empty() {
        cluster.transcript().lines().iter().for_each(|l| println!("{l}"));
    }
    assert!(violations.is_empty(), "seed {seed}: {violations:?}");
    let incomplete = h
        .entries
        .iter()
        .filter(|f| matches!(f.event, EventKind::Trace(Trace::FlushIncomplete { .. })));
    let incomplete = incomplete.count();
    let delivered = |name: &str| -> BTreeSet<MessageId> {
        let incarnation = cluster.incarnation(name).expect("survivor is running");
        let from_victim = h.entries_of(incarnation).filter_map(|(_, f)| match f.event {
            EventKind::Delivered { message, from, .. } if from == identity => Some(message),
            _ => None,
        });
        from_victim.collect()
    };
    let first = delivered(survivors[0]);
    if incomplete == 0 {
        for n in &survivors {
            assert_eq!(delivered(n), first, "seed {seed}: {n} differs from {}", survivors[0]);
        }
    }
    let repaired = survivors.iter().filter_map(|n| cluster.node(n)).any(|node| {
        let mut moved = 0;
        node.stack().inspect(&mut |_, name, value| {
            if name == "tail_messages_pushed" || name == "tail_messages_fetched" {
                moved += value;
            }
        });
        moved > 0
    });
    Outcome { members, incomplete, repaired }
}

/// Runs all seeds and prints a summary. Returns the number of seeds in which a tail was repaired.
fn run_all(
    seeds: impl Iterator<Item = u64>,
    extra_crashes: usize,
    each: impl Fn(u64, &Outcome),
) -> u64 {
    let (mut runs, mut repaired, mut incomplete, mut largest) = (0, 0, 0, 0);
    for seed in seeds {
        let outcome = run(seed, extra_crashes);
        each(seed, &outcome);
        runs += 1;
        repaired += u64::from(outcome.repaired);
        incomplete += u64::from(outcome.incomplete > 0);
        largest = largest.max(outcome.members);
    }
    println!(
        "{extra_crashes} further crashes: {runs} seeds, up to {largest} members, \
         {repaired} repaired, {incomplete} incomplete"
    );
    repaired
}

#[test]
fn survivors_agree_on_tail_of_crashed_sender() {
    let seeds = SeedRange::from_env(0, 40);
    let total = seeds.total();
    let repaired = run_all(seeds, 0, |seed, outcome| {
        assert_eq!(outcome.incomplete, 0, "seed {seed}: incomplete flush after a single crash");
    });
    assert!(repaired * 4 > total, "only {repaired} seeds needed a repair");
}

#[test]
fn survivors_agree_despite_more_crashes_during_repair() {
    for extra_crashes in [1, 2] {
        let seeds = SeedRange::from_env(0, 40);
        let half = seeds.total().div_ceil(2) as usize;
        run_all(seeds.take(half), extra_crashes, |_, _| {});
    }
}

/// The coordinator excludes a member, its view reaches only M4, and it crashes together with its
/// successor. The next coordinator, M3, has never received that view.
#[test]
fn members_follow_successor_that_missed_a_view() {
    assert_eq!(run(2753, 2).members, 5);
}
