//! Feeds packet sequences to the members of a running group; see `rgroups_sim::fuzzing`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rgroups_sim::fuzzing::joined_node(data));
