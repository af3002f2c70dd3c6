//! The rules, and the result of applying them.

use std::collections::BTreeMap;
use std::fmt;

/// The number of violations of one rule that a report prints.
const EXAMPLES: usize = 3;

/// A guarantee that the test checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    /// Views include the member, their numbers increase, and an id stands for one member list.
    Views,
    /// A delivered message was sent to that member, was not refused, and is unchanged.
    Integrity,
    /// A reliable message is delivered at most once.
    AtMostOnce,
    /// A message is delivered only while its sender is in the view.
    SenderInView,
    /// One sender's messages are delivered in the order sent.
    Fifo,
    /// One sender's messages are delivered without gaps.
    NoGap,
    /// An accepted message reaches the members that stay in a view with its sender.
    NoLoss,
    /// An outcome lists each addressed member once, and is a success only if all acknowledged.
    Outcome,
    /// A member that acknowledges at `OnDeliver` has consumed the message.
    Acknowledged,
    /// A member that acknowledges at `OnDeliver` has consumed the sender's earlier messages.
    Coverage,
    /// A member that acknowledges a flush has consumed every earlier multicast.
    Flush,
    /// Members deliver ordered multicasts in the same order.
    TotalOrder,
    /// Members deliver the same multicasts between the same two views.
    ViewSynchrony,
    /// Surviving members deliver the same multicasts of a removed member.
    TailAgreement,
    /// One sender's topic messages are consumed in order, and no message or request twice.
    RouteOrder,
    /// A member that acknowledges a publish or responds to an RPC has consumed what that covers.
    RouteAcknowledged,
    /// A member that acknowledges a flush has consumed earlier topic messages and one-way calls.
    RouteFlush,
    /// A subscription reports a gap in the place of every message that it misses.
    TopicLoss,
    /// A member that has seen only joins and clean leaves reports no gap.
    GapCause,
    /// An accepted one-way call runs at the members that stay in a view with its caller.
    OneWay,
    /// No publish fails on an open channel. In particular, no reply ends in a deadlock.
    Publish,
    /// A lock never has two holders at one instant.
    MutualExclusion,
    /// Each grant of a lock has a higher token than all earlier ones.
    FencingToken,
    /// Increments and reads of a counter are linearizable, so no increment is lost or repeated.
    Counter,
    /// Reads, writes and conditional writes of a map key are linearizable.
    Map,
    /// Each value of a map key has its own version, and the versions increase.
    MapVersion,
    /// No member reports a state loss, and all report the same store id throughout.
    StateLoss,
    /// Enough operations on locks, counters and maps succeed for their rules to be meaningful.
    Progress,
    /// No process fails, and the group merges and works again once the faults have ended.
    Recovery,
}

/// How often each rule was applied, and its violations.
#[derive(Debug, Default)]
pub(crate) struct Report {
    checked: BTreeMap<Rule, u64>,
    violations: BTreeMap<Rule, Vec<String>>,
}

impl Report {
    /// Counts one application of `rule`, and records a violation unless it `holds`.
    pub(crate) fn expect(&mut self, rule: Rule, holds: bool, describe: impl FnOnce() -> String) {
        *self.checked.entry(rule).or_default() += 1;
        if !holds {
            self.violations.entry(rule).or_default().push(describe());
        }
    }

    pub(crate) fn passed(&self) -> bool {
        self.violations.is_empty()
    }

    pub(crate) fn violated(&self) -> Vec<Rule> {
        self.violations.keys().copied().collect()
    }

    /// Adds the counts of `other`, but not its violations.
    pub(crate) fn add_counts(&mut self, other: &Self) {
        for (rule, count) in &other.checked {
            *self.checked.entry(*rule).or_default() += count;
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  checked:")?;
        for (rule, count) in &self.checked {
            write!(f, " {rule:?}={count}")?;
        }
        writeln!(f)?;
        for (rule, violations) in &self.violations {
            writeln!(f, "  VIOLATION of {rule:?} ({} times)", violations.len())?;
            for violation in violations.iter().take(EXAMPLES) {
                writeln!(f, "    {violation}")?;
            }
        }
        Ok(())
    }
}
