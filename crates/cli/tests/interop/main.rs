//! Members of JGroups and of this project in one group, over UDP and TCP.
//!
//! Needs a compiled JGroups 5.5 on the class path in RGROUPS_JGROUPS_CP, and a JDK. Without the
//! variable every test passes at once and says that it was skipped. With RGROUPS_WRITE_TABLE=1
//! each test of the matrix writes what it saw to docs/interop. The soak runs for as long as
//! RGROUPS_SOAK says, and without it not at all.
#![cfg(unix)]

mod calls;
mod caps;
mod chat;
mod counters;
mod cut;
mod maps;
mod matrix;
mod member;
mod merges;
mod order;
mod pairs;
mod peer;
mod shipped;
mod slow;
mod soak;
mod states;
mod strangers;
mod sync;
mod table;
mod world;

/// Not a test of anything: this is where the processes of our members start.
#[test]
fn member_process() {
    member::obey_orders();
}
