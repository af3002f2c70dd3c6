//! Collects the [coverage marks](LayerMark) that a run reaches. See `docs/internals/testing.md`.

mod sim_mark;

pub use rgroups_core::stack::marks::Mark as LayerMark;
pub use sim_mark::SimMark;

use crate::oracle::tally::Tally;
use crate::oracle::{Exemption, Invariant};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use strum::VariantArray;

thread_local! {
    static REACHED: RefCell<Option<BTreeSet<Mark>>> = const { RefCell::new(None) };
}

/// A branch that a scenario can name after `reaches`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A branch in a node.
    Layer(LayerMark),
    /// A branch in the simulator or in an oracle.
    Simulator(SimMark),
    /// A case that would violate the invariant without the exemption, written `INVARIANT:EXEMPTION`.
    Exempted(Invariant, Exemption),
}

impl Mark {
    /// Returns all marks that are placed in the code, which are all but the exemptions.
    pub fn placed() -> impl Iterator<Item = Mark> {
        let in_layers = LayerMark::VARIANTS.iter().copied().map(Mark::Layer);
        in_layers.chain(SimMark::VARIANTS.iter().copied().map(Mark::Simulator))
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mark::Layer(mark) => write!(f, "{mark}"),
            Mark::Simulator(mark) => write!(f, "{mark}"),
            Mark::Exempted(invariant, exemption) => write!(f, "{invariant}:{exemption}"),
        }
    }
}

impl FromStr for Mark {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = match name.split_once(':') {
            Some((invariant, anchor)) => {
                let invariant = invariant.parse()?;
                let exemption = Exemption::ALL.iter().find(|e| e.anchor() == anchor);
                exemption.map(|exemption| Mark::Exempted(invariant, *exemption))
            }
            None => Mark::placed().find(|mark| mark.to_string() == name),
        };
        found.ok_or_else(|| format!("unknown coverage mark {name:?}"))
    }
}

/// Calls `run`, and returns its result with the marks that it reached on this thread.
pub fn collect<T>(run: impl FnOnce() -> T) -> (T, BTreeSet<Mark>) {
    let outer = REACHED.replace(Some(BTreeSet::new()));
    let result = run();
    (result, REACHED.replace(outer).unwrap_or_default())
}

/// Adds `mark` to the result of the innermost [`collect`], if there is one.
pub(crate) fn record(mark: Mark) {
    REACHED.with_borrow_mut(|reached| {
        if let Some(reached) = reached {
            reached.insert(mark);
        }
    });
}

/// Records a mark for each exemption that `tally` counts as needed.
pub(crate) fn record_exemptions(tally: &Tally) {
    for (invariant, counts) in tally.rows() {
        for (exemption, exempted) in &counts.exemptions {
            if exempted.needed > 0 {
                record(Mark::Exempted(invariant, *exemption));
            }
        }
    }
}
