//! Fault layers, for tests and drills: they are protocols like any other and may stand anywhere.

pub mod delay;
pub mod discard;
pub mod drop;
pub mod dupl;
pub mod shuffle;

pub use delay::Delay;
pub use delay::DelayConfig;
pub use discard::Discard;
pub use discard::DiscardConfig;
pub use drop::Drop;
pub use drop::DropConfig;
pub use drop::ProtocolNames;
pub use dupl::Dupl;
pub use dupl::DuplConfig;
pub use shuffle::Shuffle;
pub use shuffle::ShuffleConfig;
