//! Fuzzes TLS sessions with a cluster key; see `rgroups_security::fuzzing::session`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rgroups_security::fuzzing::session(data);
});
