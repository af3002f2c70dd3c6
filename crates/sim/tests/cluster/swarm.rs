//! Tests of the swarm itself.

use rgroups_core::plan::Tier;
use rgroups_sim::swarm::{
    Action, Configuration, Generator, Profile, RunSpec, RunSpecSource, Stack, Transport,
    check_packet_size_independence, replay, run, run_seed,
};

/// Asserts that `seeds` violate no invariant with this fault profile and no optional features.
fn assert_profile_passes(profile: Profile, members: usize, seeds: std::ops::Range<u64>) {
    assert_seeds_pass(&RunSpec::new(profile, members), seeds);
}

/// Asserts that `seeds` violate no invariant with `run_spec`. Reports a replay command per failure.
fn assert_seeds_pass(run_spec: &RunSpec, seeds: std::ops::Range<u64>) {
    let summary = run(seeds, std::array::from_ref(run_spec), 2, &|_| true);
    let report: Vec<String> = summary
        .failures
        .iter()
        .flat_map(|o| {
            let command = run_spec.replay_command(o.seed);
            std::iter::once(command).chain(o.violations.iter().map(ToString::to_string))
        })
        .collect();
    // Print the report, because the simulator's panic hook may suppress panic messages.
    println!("{}", report.join("\n"));
    assert!(
        report.is_empty(),
        "{} of {}:\n{}",
        summary.failures.len(),
        summary.seeds,
        report.join("\n")
    );
}

#[test]
fn the_same_seed_gives_the_same_transcript() {
    for profile in [Profile::Lossy, Profile::Mixed] {
        let run_spec = RunSpec::new(profile, 4);
        let (a, b) = (replay(11, &run_spec).0, replay(11, &run_spec).0);
        assert_eq!(a.transcript_hash, b.transcript_hash, "{profile}");
    }
}

#[test]
fn different_seeds_give_different_transcripts() {
    let run_spec = RunSpec::new(Profile::Lossy, 3);
    assert_ne!(run_seed(20, &run_spec).transcript_hash, run_seed(40, &run_spec).transcript_hash);
}

#[test]
fn fragment_and_packet_sizes_do_not_affect_delivery() {
    let run_spec = RunSpec::new(Profile::Lan, 4);
    for seed in 1..4 {
        let c = Configuration::draw(seed, &run_spec);
        assert_eq!(check_packet_size_independence(&c), []);
    }
}

#[test]
fn swarm_passes_with_a_discovery_store() {
    let transport = Some(Transport::Tcp);
    for profile in [Profile::Churn, Profile::Partition, Profile::Mixed] {
        let run_spec = RunSpec { ping_store: true, transport, ..RunSpec::new(profile, 5) };
        assert_seeds_pass(&run_spec, 0..4);
    }
}

#[test]
fn swarm_passes_with_few_seeds() {
    let transport = Some(Transport::Tcp);
    for profile in [Profile::Churn, Profile::Partition] {
        let run_spec = RunSpec { few_seeds: true, transport, ..RunSpec::new(profile, 5) };
        assert_seeds_pass(&run_spec, 34..38);
    }
}

#[test]
fn swarm_passes_with_one_way_cuts() {
    assert_profile_passes(Profile::OneWay, 5, 0..3);
}

#[test]
fn swarm_passes_on_a_lan() {
    assert_profile_passes(Profile::Lan, 4, 0..3);
}

#[test]
fn swarm_passes_with_packet_loss() {
    assert_profile_passes(Profile::Lossy, 5, 0..3);
}

#[test]
fn swarm_passes_with_partitions() {
    assert_profile_passes(Profile::Partition, 5, 0..3);
}

#[test]
fn swarm_passes_with_slow_and_paused_nodes() {
    assert_profile_passes(Profile::Slow, 4, 0..3);
}

#[test]
fn swarm_passes_with_a_cold_start() {
    assert_profile_passes(Profile::ColdStart, 6, 0..3);
}

#[test]
fn swarm_passes_with_churn() {
    assert_profile_passes(Profile::Churn, 5, 0..3);
}

#[test]
fn swarm_passes_with_states_and_total_order() {
    let run_spec = RunSpec { order: true, states: true, ..RunSpec::new(Profile::Churn, 5) };
    assert_seeds_pass(&run_spec, 1..12);
}

#[test]
fn swarm_passes_with_mixed_faults() {
    assert_profile_passes(Profile::Mixed, 5, 0..3);
}

#[test]
fn swarm_passes_with_synchronous_sends() {
    for profile in Profile::parse_list("sends").unwrap() {
        assert_seeds_pass(&RunSpec { sends: true, ..RunSpec::new(profile, 5) }, 0..1);
    }
}

#[test]
fn all_kinds_of_synchronous_send_are_drawn() {
    let run_spec = RunSpec { sends: true, ..RunSpec::new(Profile::Lossy, 5) };
    let all: Vec<_> =
        (1..9).flat_map(|seed| Configuration::draw(seed, &run_spec).schedule).collect();
    let sent: Vec<_> = all
        .iter()
        .filter_map(|(_, a)| match a {
            Action::Send(_, m) => m.sync.as_ref().map(|s| (s, m)),
            _ => None,
        })
        .collect();
    let levels: std::collections::BTreeSet<_> =
        sent.iter().map(|(s, _)| format!("{:?}", s.level)).collect();
    assert_eq!(levels.len(), 3);
    assert!(sent.iter().any(|(s, _)| s.timeout.is_none()));
    assert!(sent.iter().any(|(s, _)| s.timeout.is_some()));
    assert!(sent.iter().any(|(_, m)| m.to.is_some()));
    let to_some = || sent.iter().filter(|(_, m)| m.among.as_ref().is_some_and(|a| a.len() > 1));
    assert!(to_some().any(|(_, m)| !m.try_only));
    assert!(to_some().any(|(_, m)| m.try_only));
}

#[test]
fn swarm_passes_on_nakack4() {
    for profile in [Profile::Lossy, Profile::Slow, Profile::Mixed] {
        assert_seeds_pass(&RunSpec { stack: Stack::WindowBased, ..RunSpec::new(profile, 5) }, 0..2);
    }
}

#[test]
fn swarm_passes_with_counters() {
    for profile in [Profile::Churn, Profile::Partition, Profile::Slow] {
        assert_seeds_pass(&RunSpec { counters: true, ..RunSpec::new(profile, 5) }, 0..2);
    }
}

#[test]
fn replay_command_includes_the_task_options() {
    let mut run_spec = RunSpec::new(Profile::Lossy, 5);
    assert_eq!(run_spec.replay_command(42), "cargo dev sim replay 42 --profile lossy --members 5");
    run_spec.stack = Stack::WindowBased;
    assert!(run_spec.replay_command(42).ends_with("--members 5 --stack new"));
    run_spec.counters = true;
    assert!(run_spec.replay_command(42).ends_with("--stack new --counters"));
    run_spec.mutant = Some("credits-granted-twice".into());
    assert!(run_spec.replay_command(42).ends_with("--mutant credits-granted-twice"));
}

#[test]
fn profile_names_round_trip() {
    for &p in Profile::ALL {
        assert_eq!(p.name().parse(), Ok(p));
    }
    assert!("lossi".parse::<Profile>().is_err());
}

#[test]
fn runs_and_failures_are_counted_per_tier() {
    let native = RunSpec::new(Profile::Lan, 2);
    let compatible = RunSpec { stack: Stack::WindowBased, ..native.clone() };
    // NAKACK4 does not support view synchrony, so this run fails.
    let failing = RunSpec { vsync: true, ..compatible.clone() };
    let summary = run(1..4, &[native, compatible, failing], 1, &|_| true);
    assert_eq!(Tier::ALL.map(|tier| summary.seeds_in(tier)), [1, 2]);
    assert_eq!(Tier::ALL.map(|tier| summary.failures_in(tier)), [0, 1]);
}

#[test]
fn four_fifths_of_the_drawn_stacks_are_native() {
    let generator = Generator::default();
    let tier = |seed| Configuration::draw(seed, &generator.run_spec(seed)).plan().tier();
    let native = (1..=1_500).filter(|seed| tier(*seed) == Tier::Native).count();
    println!("{native} of 1,500 seeds are native");
    assert!((1_200..1_350).contains(&native), "expected 80 % to 90 %");
}

#[test]
fn total_order_on_nakack4_is_an_invalid_plan() {
    let run_spec =
        RunSpec { stack: Stack::WindowBased, order: true, ..RunSpec::new(Profile::Lan, 3) };
    let error = Configuration::draw(1, &run_spec).validate().unwrap_err();
    assert!(error.contains("SEQUENCER with NAKACK4"), "{error}");
}
