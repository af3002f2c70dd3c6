//! A map that all members of a group have, each a copy (JGroups' `ReplicatedHashMap`).
//!
//! A change is a call of a method by number, which every member carries out on its copy ([`Change`] is
//! what is called, [`Replica`] the copy). Copies are equal as long as all carry out the same changes in
//! the same order, which SEQUENCER sees to; without it, changes of one key by two members at a time may
//! come in one order here and in another there. A joiner begins with the state of another member, and
//! carries out what that does not contain.
//!
//! After a merge the copies of two parts differ, and they may after any view that was not synchronous. So
//! members compare them in every view ([`comparison`]); a [`Replicator`] does that for one copy, and fetches the
//! one that goes on. A [`Commit`] sees a change through until it is certain to last (decision 043).
//!
//! Keys are told apart by their encoding: an int 1 and a long 1 are two keys, as in Java.

mod change;
mod commit;
mod comparison;
mod merging;
mod namespace;
mod replica;
mod replicator;
#[cfg(test)]
mod tests;

pub use change::{Change, Unusable};
pub use commit::{Commit, Next, Undone};
pub use merging::{Part, surviving_part};
pub use namespace::Namespace;
pub use replica::{Carried, Difference, Lost, Replica, Unsuitable};
pub use replicator::{Duty, Replicator, Standing};
