//! The primitives with which the driver and the application hand work to each other.
//!
//! They are those of `std`, except in this crate's unit tests. There, they let the schedule explorer
//! switch threads (docs/internals/testing.md).

#[cfg(all(test, unix))]
pub(crate) mod explorer;
#[cfg(all(test, unix))]
mod instrumented;

#[cfg(all(test, unix))]
pub(crate) use instrumented::{AtomicBool, Condvar, Mutex, MutexGuard};
#[cfg(not(all(test, unix)))]
pub(crate) use std::sync::{Condvar, Mutex, MutexGuard, atomic::AtomicBool};
