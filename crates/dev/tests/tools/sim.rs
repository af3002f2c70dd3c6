//! `sim`.

use crate::PROGRAM;

#[test]
fn sim_run_lists_uncovered_cells_only_on_request() {
    let mentions_coverage = |options: &[&str]| {
        let ended = PROGRAM.run(&[&["sim", "run", "--seeds=1", "--members=2"], options].concat());
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout.concat().contains("coverage table")
    };
    assert!(!mentions_coverage(&[]));
    assert!(mentions_coverage(&["--coverage"]));
}

#[test]
fn sim_run_lists_unreached_marks() {
    let ended = PROGRAM.run(&["sim", "run", "--seeds=1", "--members=2"]);
    let list = ended.stdout.iter().find(|line| line.contains("unreached marks"));
    assert!(list.is_some_and(|line| line.contains("rpc-covered-by-state")), "{ended:?}");
}

#[test]
fn sim_reach_prints_a_scenario_only_if_a_seed_reaches_the_mark() {
    let reach = ["sim", "reach", "sole-member-gets-no-state", "--states", "--seeds=1"];
    let alone = PROGRAM.run(&[&reach[..], &["--members=1"]].concat());
    assert_eq!(alone.code, Some(0), "{alone:?}");
    assert_eq!(alone.stdout[0], "reaches sole-member-gets-no-state");
    let pair = PROGRAM.run(&[&reach[..], &["--members=2"]].concat());
    assert!(pair.code != Some(0) && pair.stdout.is_empty(), "{pair:?}");
}

#[test]
fn commands_with_a_fixed_stack_have_no_connection_options() {
    let commands: [&[&str]; 3] = [
        &["sim", "replay", "7"],
        &["bench", "idle", "--time=1ms"],
        &["bench", "compare", "a", "b"],
    ];
    for command in commands {
        let ended = PROGRAM.run(&[command, &["--insecure"]].concat());
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains("unexpected argument '--insecure'"), "{ended:?}");

        let help = PROGRAM.run(&[command, &["--help"]].concat()).stdout.join("\n");
        assert!(help.contains("Output options"), "{help}");
        assert!(!help.contains("Connection options"), "{help}");
    }
}
