//! The membership guarantees.

use super::{Report, Rule};
use crate::blackbox::history::History;
use std::collections::BTreeMap;

pub(super) fn check(history: &History, report: &mut Report) {
    let mut first_seen = BTreeMap::new();
    for member in &history.members {
        let mut previous = None;
        for view in member.views.iter().map(|logged| &logged.view) {
            let (name, number) = (&member.name, view.id.number);
            report.expect(Rule::Views, view.members.contains(&member.id), || {
                format!("{name} installed view {number}, which does not contain it")
            });
            report.expect(Rule::Views, previous < Some(number), || {
                format!("{name} installed view {number} after view {}", previous.unwrap_or(0))
            });
            previous = Some(number);
            let (other, members) = *first_seen.entry(view.id).or_insert((name, &view.members));
            report.expect(Rule::Views, *members == view.members, || {
                format!("view {number} has different members at {name} and {other}")
            });
        }
    }
}
