//! Counts how many cases each oracle checked, and how many it exempted under which [`Exemption`].
//!
//! A *case* is one obligation, such as one message at one receiver. An oracle reports each case to
//! [`violates`], or to [`checked`] if no exemption can apply. The counts go to the innermost
//! [`collect`] of the calling thread and are discarded if there is none.
//!
//! ```
//! use rgroups_sim::oracle::{Exemption, Invariant, tally};
//!
//! let delivered = false;
//! let crashed = true;
//! let (violated, counts) = tally::collect(|| {
//!     tally::violates(Invariant::Delivery, delivered, crashed.then_some(Exemption::CrashedSender))
//! });
//! assert!(!violated);
//! assert_eq!(counts.of(Invariant::Delivery).exempted(), 1);
//! ```

use super::{Exemption, Invariant};
use rgroups_core::VecMap;
use std::cell::RefCell;

thread_local! {
    static CURRENT: RefCell<Option<Tally>> = const { RefCell::new(None) };
}

/// Case counts by invariant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(VecMap<Invariant, Counts>);

/// The cases of one invariant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of cases in which a failure would have been reported.
    pub checked: u64,
    /// The exempted cases, by the exemption that applied.
    pub exemptions: VecMap<Exemption, Exempted>,
}

/// The cases of one invariant to which one exemption applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exempted {
    /// The number of exempted cases.
    pub cases: u64,
    /// The number of exempted cases that would otherwise have been violations. An exemption that is
    /// never needed can be deleted.
    pub needed: u64,
}

impl Counts {
    /// Returns the number of exempted cases under all exemptions.
    #[must_use]
    pub fn exempted(&self) -> u64 {
        self.exemptions.values().map(|e| e.cases).sum()
    }

    /// Returns the checked cases as a percentage of all cases, rounded down, or 0 if there are no
    /// cases.
    #[must_use]
    pub fn percent_checked(&self) -> u64 {
        (self.checked * 100).checked_div(self.checked + self.exempted()).unwrap_or(0)
    }
}

impl Tally {
    /// Returns the counts of one invariant, which are zero if it had no cases.
    #[must_use]
    pub fn of(&self, invariant: Invariant) -> Counts {
        self.0.get(&invariant).cloned().unwrap_or_default()
    }

    /// Returns every invariant with its counts, in declaration order.
    pub fn rows(&self) -> impl Iterator<Item = (Invariant, &Counts)> {
        self.0.iter().map(|(invariant, counts)| (*invariant, counts))
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Tally) {
        for (invariant, added) in &other.0 {
            let total = self.0.entry(*invariant).or_default();
            total.checked += added.checked;
            for (exemption, exempted) in &added.exemptions {
                let sum = total.exemptions.entry(*exemption).or_default();
                sum.cases += exempted.cases;
                sum.needed += exempted.needed;
            }
        }
    }
}

/// Runs `oracles` and returns their result with the cases that they recorded.
pub fn collect<T>(oracles: impl FnOnce() -> T) -> (T, Tally) {
    let outer = CURRENT.replace(Some(Tally::default()));
    let result = oracles();
    (result, CURRENT.replace(outer).unwrap_or_default())
}

fn record(invariant: Invariant, update: impl FnOnce(&mut Counts)) {
    CURRENT.with_borrow_mut(|tally| {
        if let Some(tally) = tally {
            update(tally.0.entry(invariant).or_default());
        }
    });
}

/// Records `cases` cases to which no exemption applies.
pub fn checked(invariant: Invariant, cases: usize) {
    record(invariant, |counts| counts.checked += cases as u64);
}

/// Records one case and returns whether it is a violation: the property does not hold and no
/// exemption applies.
pub fn violates(invariant: Invariant, holds: bool, exemption: Option<Exemption>) -> bool {
    record(invariant, |counts| match exemption {
        None => counts.checked += 1,
        Some(exemption) => {
            let exempted = counts.exemptions.entry(exemption).or_default();
            exempted.cases += 1;
            exempted.needed += u64::from(!holds);
        }
    });
    !holds && exemption.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_case_without_an_exemption_is_a_violation() {
        let exemption = Some(Exemption::Backpressure);
        let cases =
            [(true, None), (false, None), (true, exemption), (false, exemption), (true, exemption)];
        let (found, mut tally) = collect(|| {
            cases.map(|(holds, applicable)| violates(Invariant::Delivery, holds, applicable))
        });
        assert_eq!(found, [false, true, false, false, false]);
        tally.add(&tally.clone());
        let counts = tally.of(Invariant::Delivery);
        assert_eq!((counts.checked, counts.percent_checked()), (4, 40));
        assert_eq!(counts.exemptions[&Exemption::Backpressure], Exempted { cases: 6, needed: 2 });
    }

    #[test]
    fn rows_are_in_declaration_order() {
        let ((), tally) = collect(|| {
            [Invariant::Convergence, Invariant::NoStaleMembers, Invariant::ViewOrder]
                .into_iter()
                .for_each(|i| checked(i, 1))
        });
        let names: Vec<Invariant> = tally.rows().map(|(name, _)| name).collect();
        assert_eq!(
            names,
            [Invariant::ViewOrder, Invariant::NoStaleMembers, Invariant::Convergence]
        );
    }
}
