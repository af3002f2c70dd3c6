//! The black-box test. It has a binary of its own, because other tests would disturb its timing.
#![cfg(unix)]

mod stacks;
