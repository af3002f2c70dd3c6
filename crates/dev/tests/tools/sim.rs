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
fn commands_with_a_fixed_stack_refuse_connection_options() {
    let cases: [(&[&str], &str); 4] = [
        (&["sim", "replay", "7", "-D", "MFC.max_credits=1M"], "`-D` has no effect on `sim`"),
        (&["sim", "--config=tcp.xml", "replay", "7"], "`--config` has no effect on `sim`"),
        (
            &["bench", "idle", "--time=1ms", "--insecure"],
            "`--insecure` has no effect on `bench idle`",
        ),
        (
            &["bench", "compare", "a", "b", "--key-file=k"],
            "`--key-file` has no effect on `bench compare`",
        ),
    ];
    for (arguments, message) in cases {
        let ended = PROGRAM.run(arguments);
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains(message), "{ended:?}");
    }
}
