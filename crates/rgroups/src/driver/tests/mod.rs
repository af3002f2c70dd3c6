//! Tests of the drivers that need access to their parts.

mod batching;
mod schedules;
