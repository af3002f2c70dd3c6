//! Fuzzes sealed datagrams and their challenges; see `rgroups_security::fuzzing::sealed_datagrams`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rgroups_security::fuzzing::sealed_datagrams(data);
});
