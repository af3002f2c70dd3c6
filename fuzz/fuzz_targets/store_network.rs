//! Fuzzes the store's streams, pings and relays; see `rgroups_store::fuzz_network`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rgroups_store::fuzz_network(data);
});
