use super::*;

/// Asserts that `seeds` violate no invariant with this fault profile and no optional features.
fn passes(profile: Profile, members: usize, seeds: std::ops::Range<u64>) {
    passes_all(&Task::new(profile, members), seeds);
}

/// Asserts that `seeds` violate no invariant with `task`. Reports a replay command per failure.
fn passes_all(task: &Task, seeds: std::ops::Range<u64>) {
    let summary = run(seeds, std::array::from_ref(task), 2, &|_| true);
    let report: Vec<String> = summary
        .failures
        .iter()
        .flat_map(|o| {
            let command = task.replay_command(o.seed);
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
        let task = Task::new(profile, 4);
        let (a, b) = (run_seed(11, &task), run_seed(11, &task));
        assert_eq!(a.transcript_hash, b.transcript_hash, "{profile}");
    }
}

#[test]
fn different_seeds_give_different_transcripts() {
    let task = Task::new(Profile::Lossy, 3);
    assert_ne!(run_seed(1, &task).transcript_hash, run_seed(2, &task).transcript_hash);
}

#[test]
fn fragment_and_packet_sizes_do_not_affect_delivery() {
    let task = Task::new(Profile::Lan, 4);
    for seed in 1..4 {
        let c = Configuration::draw(seed, &task);
        assert_eq!(check_packet_size_independence(&c), []);
    }
}

#[test]
fn swarm_passes_with_one_way_cuts() {
    passes(Profile::OneWay, 5, 0..3);
}

#[test]
fn swarm_passes_on_a_lan() {
    passes(Profile::Lan, 4, 0..3);
}

#[test]
fn swarm_passes_with_packet_loss() {
    passes(Profile::Lossy, 5, 0..3);
}

#[test]
fn swarm_passes_with_partitions() {
    passes(Profile::Partition, 5, 0..3);
}

#[test]
fn swarm_passes_with_slow_and_paused_nodes() {
    passes(Profile::Slow, 4, 0..3);
}

#[test]
fn swarm_passes_with_a_cold_start() {
    passes(Profile::ColdStart, 6, 0..3);
}

#[test]
fn swarm_passes_with_churn() {
    passes(Profile::Churn, 5, 0..3);
}

#[test]
fn swarm_passes_with_states_and_total_order() {
    let task = Task { order: true, states: true, ..Task::new(Profile::Churn, 5) };
    passes_all(&task, 1..12);
}

#[test]
fn swarm_passes_with_mixed_faults() {
    passes(Profile::Mixed, 5, 0..3);
}

#[test]
fn swarm_passes_with_synchronous_sends() {
    for profile in Profile::listed("sends").unwrap() {
        passes_all(&Task { sends: true, ..Task::new(profile, 5) }, 0..1);
    }
}

#[test]
fn all_kinds_of_synchronous_send_are_drawn() {
    let task = Task { sends: true, ..Task::new(Profile::Lossy, 5) };
    let all: Vec<_> = (1..9).flat_map(|seed| Configuration::draw(seed, &task).schedule).collect();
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
        passes_all(&Task { stack: Stack::Windows, ..Task::new(profile, 5) }, 0..2);
    }
}

#[test]
fn swarm_passes_with_counters() {
    for profile in [Profile::Churn, Profile::Partition, Profile::Slow] {
        passes_all(&Task { counters: true, ..Task::new(profile, 5) }, 0..2);
    }
}

#[test]
fn replay_command_includes_the_task_options() {
    let mut task = Task::new(Profile::Lossy, 5);
    assert_eq!(task.replay_command(42), "rgroups sim replay 42 --profile lossy --members 5");
    task.stack = Stack::Windows;
    assert!(task.replay_command(42).ends_with("--members 5 --stack new"));
    task.counters = true;
    assert!(task.replay_command(42).ends_with("--stack new --counters"));
    task.mutant = Some("credits-granted-twice".into());
    assert!(task.replay_command(42).ends_with("--mutant credits-granted-twice"));
}

#[test]
fn profile_names_round_trip() {
    for p in Profile::ALL {
        assert_eq!(p.name().parse(), Ok(p));
    }
    assert!("lossi".parse::<Profile>().is_err());
}
