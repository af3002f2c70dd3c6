//! Fuzzes the decoders of the replicated store. The checks are in `rgroups_store::fuzz`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| rgroups_store::fuzz(data));
