//! The requirements of rgroups, each with the tests that verify it. Most run on a simulated
//! [`rgroups_sim::Cluster`] in virtual time.
//!
//! Every requirement has an id ([`catalogue`]), and each module lists its tests with the ids that
//! they cover. The tests support filters and run in parallel like any others:
//!
//! ```text
//! cargo test -p rgroups-system-tests --test requirements
//! ```
//!
//! One test checks that `docs/reference/verification.md` matches the catalogue; with
//! `RGROUPS_REWRITE=1` it regenerates the page. Tests that need many seeds or large amounts of data
//! run at a reduced size ([`workload_size`]). `RGROUPS_FULL_SIZE=1` selects the full size and
//! prints the amounts and run times.

mod ack_levels;
mod digests;
mod flow_control;
mod flush;
mod helpers;
mod scenarios;
mod stability;
mod sync_send_gaps;
mod sync_sends;
mod table;
mod tail_repair;

use libtest_mimic::{Arguments, Failed, Trial};
use rgroups_system_tests::catalogue;
use rgroups_test_support::is_full_size;
use std::cell::RefCell;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Instant;
use table::Outcome;

/// A test and the requirements that it covers.
pub(crate) struct Test {
    ids: &'static [&'static str],
    name: &'static str,
    run: fn(),
}

/// Lists the tests of a module: `tests![a_test => "S0-1", "S0-15"; another => "S0-2"]`.
macro_rules! tests {
    ($($run:path => $($id:literal),+);* $(;)?) => {
        pub(crate) fn tests() -> Vec<$crate::Test> {
            vec![$($crate::Test { ids: &[$($id),+], name: stringify!($run), run: $run }),*]
        }
    };
}
pub(crate) use tests;

thread_local! {
    /// The amounts used by the test that runs on this thread.
    static AMOUNTS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Returns `full_size` in a full-size run and `usual` otherwise, and records the amount with its
/// `unit`.
pub(crate) fn workload_size(usual: u64, full_size: u64, unit: &str) -> u64 {
    let n = if is_full_size() { full_size } else { usual };
    AMOUNTS.with_borrow_mut(|all| all.push(format!("{} {unit}", table::grouped(n))));
    n
}

/// Returns the tests of all modules.
fn all() -> Vec<Test> {
    let mut all = Vec::new();
    all.extend(flow_control::tests());
    all.extend(stability::tests());
    all.extend(digests::tests());
    all.extend(tail_repair::tests());
    all.extend(scenarios::tests());
    all.extend(sync_sends::tests());
    all.extend(flush::tests());
    all.extend(sync_send_gaps::tests());
    all.extend(ack_levels::tests());
    all
}

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let tests = all();
    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let rows: Vec<(&'static str, &'static [&'static str])> =
        tests.iter().map(|t| (t.name, t.ids)).collect();
    let mut trials: Vec<Trial> = tests.into_iter().map(|test| trial(test, &outcomes)).collect();
    let listed = rows.clone();
    trials.push(Trial::test("page_is_up_to_date", move || {
        table::check_page(&listed);
        Ok(())
    }));
    let conclusion = libtest_mimic::run(&arguments, trials);
    let outcomes = outcomes.lock().expect("all tests have finished");
    let problems = catalogue::errors(&rows);
    if !problems.is_empty() {
        eprintln!("{}", problems.join("\n"));
        return ExitCode::FAILURE;
    }
    if !arguments.list && is_full_size() {
        table::print_amounts(&outcomes);
    }
    conclusion.exit_code()
}

fn trial(test: Test, outcomes: &Arc<Mutex<Vec<Outcome>>>) -> Trial {
    let outcomes = Arc::clone(outcomes);
    let name = format!("{} {}", test.ids.join(","), test.name);
    Trial::test(name, move || {
        let began = Instant::now();
        let ran = std::panic::catch_unwind(test.run);
        outcomes.lock().expect("pushing does not panic").push(Outcome {
            name: test.name,
            passed: ran.is_ok(),
            took: began.elapsed(),
            amounts: AMOUNTS.take(),
        });
        ran.map_err(|panic| Failed::from(panic_message(&*panic)))
    })
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("panicked").to_owned()
}
