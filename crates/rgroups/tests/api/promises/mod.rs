//! Attempts to refute the promises of `docs/reference/guarantees.md` in the [production] setting.
//!
//! `docs/reference/verification.md` lists the promises that each test checks.

mod acknowledgements;
mod coordination;
mod delivery;
mod flow_control;
mod membership;
mod production;
mod rpc;
mod shortcomings;
mod sockets;
mod topics;
