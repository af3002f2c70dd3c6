//! Tests with each member in its own network namespace, on two linked bridges. The tests cut,
//! blackhole and throttle the links, and add packet loss, firewalls and NAT. Members have a cluster
//! key, unless a test is about certificates or the absence of a key.
//!
//! The tests run only with `--ignored`. They need root, iproute2 (`ip`, `ss` and `tc`), nftables,
//! dnsmasq, and a kernel with namespaces, bridges and tbf. They run one at a time because they
//! compete for CPU.

mod addresses;
mod backlog;
mod child;
mod churn;
mod firewalls;
mod flood;
mod group;
mod growth;
mod hosts;
mod kubernetes;
mod links;
mod load;
mod load_generator;
mod members;
mod partitions;
mod saturation;
mod soak;
mod transfers;

use libtest_mimic::{Arguments, Completion, Trial};
use rgroups_test_support::Program;
use std::process::ExitCode;

/// The executable under test.
const RGROUPS: Program = Program { path: env!("CARGO_BIN_EXE_rgroups-under-test") };

/// Lists the tests of a module.
macro_rules! tests {
    ($($run:path),+ $(,)?) => {
        pub(crate) fn tests() -> Vec<(&'static str, fn())> {
            vec![$((stringify!($run), $run as fn())),*]
        }
    };
}
pub(crate) use tests;

fn main() -> ExitCode {
    child::run_if_requested();
    let mut arguments = Arguments::from_args();
    arguments.test_threads = Some(1);
    let is_requested = arguments.ignored || arguments.include_ignored;
    let all = [
        links::tests(),
        addresses::tests(),
        partitions::tests(),
        transfers::tests(),
        firewalls::tests(),
        flood::tests(),
        hosts::tests(),
        load::tests(),
        saturation::tests(),
        backlog::tests(),
        kubernetes::tests(),
        churn::tests(),
        soak::tests(),
        growth::tests(),
    ]
    .concat();
    // The flag selects a trial for `--ignored`, but only a completion can carry a reason.
    let trials = all.into_iter().map(|(name, run)| {
        let trial = Trial::ignorable_test(name, move || {
            if !is_requested {
                return Ok(Completion::ignored_with("needs network namespaces"));
            }
            run();
            Ok(Completion::Completed)
        });
        trial.with_ignored_flag(is_requested)
    });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}
