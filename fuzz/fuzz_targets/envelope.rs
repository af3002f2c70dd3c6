//! Fuzzes envelope decoding. The checks are in `rgroups_wire::fuzzing`, shared with the regular
//! tests.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rgroups_wire::fuzzing::envelope(data));
