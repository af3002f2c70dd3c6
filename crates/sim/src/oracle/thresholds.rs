//! Minimum numbers of [cases](super::tally) that the oracles must check in a swarm.
//!
//! Without them, a swarm would pass unnoticed if an oracle checked nothing or exempted every case.

use super::Invariant;
use super::tally::Tally;
use std::str::FromStr;

/// The thresholds for all invariants, parsed from the file given to `sim run --floors`.
///
/// Each line has an invariant, the minimum number of checked cases, and the minimum percentage of
/// its cases that is checked rather than exempted: `delivery 20000 85%`. `#` starts a comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckThresholds(Vec<Threshold>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Threshold {
    invariant: Invariant,
    /// The minimum number of checked cases.
    checked: u64,
    /// The minimum percentage of cases that is checked rather than exempted.
    percent: u64,
}

impl Threshold {
    fn parse(line: &str) -> Result<Self, String> {
        let malformed = || format!("expected `INVARIANT COUNT PERCENT%`, found {line:?}");
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [invariant, checked, percent] = fields[..] else { return Err(malformed()) };
        let checked = checked.parse().map_err(|_| malformed())?;
        let percent = percent.strip_suffix('%').and_then(|p| p.parse().ok());
        let percent = percent.filter(|p| *p <= 100).ok_or_else(malformed)?;
        Ok(Self { invariant: invariant.parse()?, checked, percent })
    }
}

impl FromStr for CheckThresholds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lines =
            text.lines().map(|raw_line| raw_line.split('#').next().unwrap_or_default().trim());
        let thresholds = (1..)
            .zip(lines)
            .filter(|(_, raw_line)| !raw_line.is_empty())
            .map(|(n, line)| Threshold::parse(line).map_err(|e| format!("line {n}: {e}")));
        thresholds.collect::<Result<_, _>>().map(Self)
    }
}

impl CheckThresholds {
    /// Describes each threshold that the counts in `tally` do not reach.
    #[must_use]
    pub fn missed(&self, tally: &Tally) -> Vec<String> {
        let missed = self.0.iter().filter_map(|threshold| {
            let counts = tally.of(threshold.invariant);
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
            tally::checked(Invariant::Delivery, 3);
            tally::violates(Invariant::Delivery, true, Some(Exemption::Backpressure))
        });
        let missed = |text: &str| text.parse::<CheckThresholds>().unwrap().missed(&tally).len();
        assert_eq!(missed("# comment\n\ndelivery 3 75% # reached"), 0);
        assert_eq!(missed("delivery 4 75%\ndelivery 3 76%\nno-gaps 1 0%"), 3);
    }

    #[test]
    fn unknown_invariant_is_an_error() {
        let error = "fifo 3 75%".parse::<CheckThresholds>().unwrap_err();
        assert_eq!(error, "line 1: unknown invariant \"fifo\"");
    }

    #[test]
    fn parse_error_names_the_line() {
        assert!(
            "delivery 3 75%\nno-gaps 3"
                .parse::<CheckThresholds>()
                .unwrap_err()
                .starts_with("line 2:")
        );
    }
}
