//! Fault-injection layers for tests and drills. They are ordinary protocols and can be placed
//! anywhere in a stack.

pub mod delay;
pub mod discard;
pub mod drop;
pub mod dupl;
pub mod shuffle;

pub use delay::{Delay, DelayConfig};
pub use discard::{Discard, DiscardConfig};
pub use drop::{Drop, DropConfig, ProtocolNames};
pub use dupl::{Dupl, DuplConfig};
pub use shuffle::{Shuffle, ShuffleConfig};

use crate::{Facility, Interests, Spec, Traffic};

/// Returns the specification of the fault-injection layer `name`.
fn spec(name: &'static str) -> Spec {
    let interests = Interests { down: Traffic::Both, up: Traffic::Both, ..Interests::default() };
    Spec { interests, provides: &[Facility::Faults], ..Spec::new(name) }
}
