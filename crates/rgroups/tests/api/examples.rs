//! Runs the examples that terminate on their own, and limits the length of all examples.

#[path = "../../examples/counter.rs"]
mod counter;
#[path = "../../examples/job_pool.rs"]
mod job_pool;
#[path = "../../examples/lock.rs"]
mod lock;
#[path = "../../examples/map.rs"]
mod map;
#[path = "../../examples/rate_limiter.rs"]
mod rate_limiter;
#[path = "../../examples/rpc.rs"]
mod rpc;
#[path = "../../examples/state_transfer.rs"]
mod state_transfer;

#[test]
fn state_transfer_example_misses_no_increment() {
    state_transfer::main().expect("both members count to the end");
}

#[test]
fn rpc_example_computes_the_sum() {
    rpc::main().expect("the sum is correct");
}

#[test]
fn map_example_assigns_each_seat_once() {
    map::main().expect("the replicas are equal");
}

#[test]
fn counter_example_issues_unique_tickets() {
    counter::main().expect("every ticket is unique");
}

#[test]
fn lock_example_loses_no_write() {
    lock::main().expect("no write is lost");
}

#[test]
fn job_pool_example_finishes_every_job_once() {
    job_pool::main().expect("all jobs are done");
}

#[test]
fn rate_limiter_example_keeps_its_limit_while_instances_change() {
    rate_limiter::main().expect("the limit holds");
}

#[test]
fn examples_are_short() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/examples");
    for entry in std::fs::read_dir(folder).expect("the directory exists") {
        let path = entry.expect("a file").path();
        // The applications with several files have their own tests.
        if path.is_dir() {
            continue;
        }
        let lines = std::fs::read_to_string(&path).expect("text").lines().count();
        // The two `custom_*` examples get a higher limit, because they also define a configuration
        // type. They are tested in `extensions.rs`.
        let limit = if path.to_string_lossy().contains("custom_") { 100 } else { 80 };
        assert!(lines < limit, "{} has {lines} lines", path.display());
    }
}
