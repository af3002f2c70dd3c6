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
