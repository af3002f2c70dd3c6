//! Checks that one map key is linearizable.
//!
//! Values are unique and a write reveals the value that it replaced, so the writes form chains
//! whose order is known. One chain starts with the absent key. Each other starts with an
//! [uncertain](super) `put` whose value was observed. An uncertain write that nobody observed is
//! treated as not applied.
//!
//! The history is linearizable if and only if each chain agrees with real time and no two chains
//! must each precede the other (Gibbons and Korach, "Testing Shared Memories", 1997).

use super::{Logged, Report, Rule, check_real_time_order};
use crate::blackbox::record::{Entry, Request, Response, Time, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The content of the key; `None` until the first write.
type Content = Option<Value>;

/// The operations that have not been assigned to a chain yet.
#[derive(Default)]
struct Links<'a> {
    /// The write that replaced each content, and its value.
    successors: BTreeMap<Content, (Value, Logged<'a>)>,
    reads: BTreeMap<Content, Vec<Logged<'a>>>,
}

/// Consecutive writes and the reads of their values, ranked in the order in which they took effect.
struct Chain<'a> {
    starts_absent: bool,
    operations: Vec<(usize, Logged<'a>)>,
}

pub(super) fn check(operations: &[Logged<'_>], report: &mut Report) {
    let observed: BTreeSet<Content> = operations.iter().filter_map(observation).collect();
    let mut links = Links::default();
    let mut heads = vec![None];
    for op in operations {
        let (value, previous) = match (op.request, op.response) {
            (request, Response::Read(entry)) => {
                let content = entry.map(|entry| entry.value);
                if let Request::Replace { expected, .. } = request {
                    report.expect(Rule::Map, content != expected, || {
                        format!("{op} was refused although the entry was unchanged")
                    });
                }
                links.reads.entry(content).or_default().push(*op);
                continue;
            }
            (
                Request::Put { value, .. } | Request::Replace { value, .. },
                Response::Written { previous },
            ) => (value, previous),
            (Request::Replace { value, expected, .. }, Response::MaybeApplied)
                if observed.contains(&Some(value)) =>
            {
                (value, expected)
            }
            (Request::Put { value, .. }, Response::MaybeApplied)
                if observed.contains(&Some(value)) =>
            {
                heads.push(Some((value, *op)));
                continue;
            }
            _ => continue,
        };
        if let Some((_, other)) = links.successors.insert(previous, (value, *op)) {
            report.expect(Rule::Map, false, || format!("{op} and {other} replaced the same value"));
        }
    }

    let chains: Vec<Chain<'_>> = heads.into_iter().map(|head| links.take_chain(head)).collect();
    let unlinked_writes = links.successors.values().map(|(_, op)| op);
    for op in unlinked_writes.chain(links.reads.values().flatten()) {
        report.expect(Rule::Map, false, || format!("no sequence of applied writes leads to {op}"));
    }
    for (index, a) in chains.iter().enumerate() {
        for b in &chains[index + 1..] {
            report.expect(Rule::Map, !(a.must_precede(b) && b.must_precede(a)), || {
                format!("{} and {} each took effect before the other", a.describe(), b.describe())
            });
        }
    }
    for chain in chains {
        check_real_time_order(Rule::Map, chain.operations, report);
    }
    check_versions(operations, report);
}

/// Returns the content that an operation has found.
fn observation(op: &Logged<'_>) -> Option<Content> {
    match op.response {
        Response::Read(entry) => Some(entry.map(|entry| entry.value)),
        Response::Written { previous } => Some(previous),
        _ => None,
    }
}

/// Requires that values and versions correspond one to one, and that versions increase.
fn check_versions(operations: &[Logged<'_>], report: &mut Report) {
    let (mut versions, mut values, mut ranked) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for op in operations {
        let Response::Read(Some(Entry { value, version })) = op.response else { continue };
        let is_consistent = *versions.entry(value).or_insert(version) == version
            && *values.entry(version).or_insert(value) == value;
        report.expect(Rule::MapVersion, is_consistent, || {
            format!("another read paired the value or the version of {op} differently")
        });
        ranked.push((version, *op));
    }
    check_real_time_order(Rule::MapVersion, ranked, report);
}

impl<'a> Links<'a> {
    /// Removes the chain that starts with the write `head`, or with the absent key.
    fn take_chain(&mut self, head: Option<(Value, Logged<'a>)>) -> Chain<'a> {
        let mut operations = Vec::new();
        let mut write = head;
        for rank in (0..).step_by(2) {
            let content = write.map(|(value, _)| value);
            operations.extend(write.map(|(_, op)| (rank, op)));
            let reads = self.reads.remove(&content).unwrap_or_default();
            operations.extend(reads.into_iter().map(|op| (rank + 1, op)));
            write = self.successors.remove(&content);
            if write.is_none() {
                break;
            }
        }
        Chain { starts_absent: head.is_none(), operations }
    }
}

impl Chain<'_> {
    fn must_precede(&self, other: &Self) -> bool {
        let first_end = self.operations.iter().map(|(_, op)| op.end).min().unwrap_or(Time::MAX);
        self.starts_absent || other.operations.iter().any(|(_, op)| first_end < op.start)
    }

    fn describe(&self) -> String {
        match self.operations.first() {
            Some((_, op)) => format!("the operations from {op}"),
            None => "the absent key".to_owned(),
        }
    }
}
