//! Minimum numbers of [cases](super::tally) that the oracles must check in a swarm.
//!
//! Without them, a swarm would pass unnoticed if an oracle checked nothing or exempted every case.

use super::tally::Tally;
use std::str::FromStr;

/// The thresholds for all invariants, parsed from the file given to `sim run --thresholds`.
///
/// Each line has an invariant, the minimum number of checked cases, and the minimum percentage of
/// its cases that is checked rather than exempted: `C5 20000 85%`. `#` starts a comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckThresholds(Vec<Threshold>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Threshold {
    invariant: String,
    /// The minimum number of checked cases.
    checked: u64,
    /// The minimum percentage of cases that is checked rather than exempted.
    percent: u64,
}

impl Threshold {
    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [invariant, checked, percent] = fields[..] else { return None };
        let percent = percent.strip_suffix('%')?.parse().ok().filter(|p| *p <= 100)?;
        Some(Self { invariant: invariant.to_owned(), checked: checked.parse().ok()?, percent })
    }
}

impl FromStr for CheckThresholds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lines =
            text.lines().map(|raw_line| raw_line.split('#').next().unwrap_or_default().trim());
        let thresholds =
            (1..).zip(lines).filter(|(_, raw_line)| !raw_line.is_empty()).map(|(n, line)| {
                Threshold::parse(line).ok_or_else(|| {
                    format!("line {n}: expected `INVARIANT COUNT PERCENT%`, found {line:?}")
                })
            });
        thresholds.collect::<Result<_, _>>().map(Self)
    }
}

impl CheckThresholds {
    /// Describes each threshold that the counts in `tally` do not reach.
    #[must_use]
    pub fn missed(&self, tally: &Tally) -> Vec<String> {
        let missed = self.0.iter().filter_map(|threshold| {
            let counts = tally.of(&threshold.invariant);
            let (checked, percent) = (counts.checked, counts.percent_checked());
            (checked < threshold.checked || percent < threshold.percent).then(|| {
                format!(
                    "{}: {checked} cases checked ({percent}%), but the minimum is {} ({}%)",
                    threshold.invariant, threshold.checked, threshold.percent
                )
            })
        });
        missed.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Exemption, tally};
    use super::*;

    #[test]
    fn low_count_low_share_and_absent_invariant_miss_floors() {
        let (_, tally) = tally::collect(|| {
            tally::checked("C5", 3);
            tally::violates("C5", true, Some(Exemption::Backpressure))
        });
        let missed = |text: &str| text.parse::<CheckThresholds>().unwrap().missed(&tally).len();
        assert_eq!(missed("# comment\n\nC5 3 75% # reached"), 0);
        assert_eq!(missed("C5 4 75%\nC5 3 76%\nC6 1 0%"), 3);
    }

    #[test]
    fn parse_error_names_the_line() {
        assert!("C5 3 75%\nC6 3".parse::<CheckThresholds>().unwrap_err().starts_with("line 2:"));
    }
}
