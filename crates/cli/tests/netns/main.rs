//! Tests with each member in its own network namespace, on two linked bridges. The tests cut,
//! blackhole and throttle the links, and add packet loss, firewalls and NAT.
//!
//! The tests create bridges, so they run only if `RGROUPS_NETNS` is set. They need root, iproute2
//! (`ip`, `ss` and `tc`), nftables, and a kernel with namespaces, bridges and tbf. If a
//! prerequisite is missing, the binary prints the reason and runs no test. Tests run one at a time
//! because they compete for CPU.

#[cfg(feature = "bench")]
mod bench;
#[path = "../common/mod.rs"]
mod common;
mod firewalls;
mod hosts;
mod kubernetes;
mod links;
mod load;
mod load_generator;
mod members;
mod partitions;
mod soak;
mod topology;
mod transfers;

use libtest_mimic::{Arguments, Failed, Trial};
use std::process::ExitCode;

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
    load_generator::run_if_requested();
    let mut arguments = Arguments::from_args();
    arguments.test_threads = Some(1);
    let missing = topology::missing();
    if let Some(why) = &missing {
        println!("skipped: {why}");
    }
    let all = [
        links::tests(),
        partitions::tests(),
        transfers::tests(),
        firewalls::tests(),
        hosts::tests(),
        load::tests(),
        kubernetes::tests(),
        soak::tests(),
        #[cfg(feature = "bench")]
        bench::tests(),
    ]
    .concat();
    let trials = all.into_iter().filter(|_| missing.is_none()).map(|(name, run)| {
        Trial::test(name, move || {
            std::panic::catch_unwind(run).map_err(|panic| {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
                Failed::from(text.unwrap_or("panicked"))
            })
        })
    });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}
