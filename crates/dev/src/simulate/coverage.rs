//! Reports which situations a set of simulation seeds exercised.
//!
//! Each cell of the coverage tables counts how often one situation occurred. There are three
//! tables:
//!
//! - what the simulated network did to each kind of message, such as dropping or duplicating it;
//! - how each kind of wait in the protocols ended;
//! - which pairs of membership changes occurred one after the other or at the same time.

use super::output;
use rgroups_sim::coverage::{Change, Coverage, MessageFault, Order, Row};
use serde_json::{Value, json};

/// Prints the tables and the cells that no seed hit, if `full_tables` or `json` is set.
pub(super) fn report(c: &Coverage, full_tables: bool, json: bool) {
    let missing = c.missing();
    let message_outcomes: Vec<&str> = MessageFault::ALL.iter().map(|f| f.name()).collect();
    let changes: Vec<&str> = Change::ALL.iter().map(|c| c.name()).collect();
    if json {
        let waits: Value = c.waits().into_iter().map(|(w, n)| (w.to_owned(), json!(n))).collect();
        return output::object(
            "coverage",
            json!({
                "messages": cells(&c.messages(), &message_outcomes), "waits": waits,
                "then": cells(&c.changes(Order::Sequential), &changes),
                "at_once": cells(&c.changes(Order::Concurrent), &changes),
                "missing": missing,
            }),
        );
    }
    if !full_tables {
        return;
    }
    table("messages", &c.messages(), &message_outcomes);
    for (wait, n) in c.waits() {
        output::line(&format!("{wait:<32}{n:>10}"));
    }
    table("then, within 10 s", &c.changes(Order::Sequential), &changes);
    table("at once", &c.changes(Order::Concurrent), &changes);
    match missing.is_empty() {
        true => output::line("every cell of the coverage table was hit"),
        false => {
            output::line(&format!("{} cells of the coverage table were not hit:", missing.len()));
            missing.iter().for_each(|m| output::line(&format!("  {m}")));
        }
    }
}

fn cells(rows: &[Row], columns: &[&str]) -> Value {
    let row = |counts: &[u64]| -> Value {
        columns.iter().zip(counts).map(|(c, n)| ((*c).to_owned(), json!(n))).collect()
    };
    rows.iter().map(|(name, counts)| (name.clone(), row(counts))).collect()
}

fn table(title: &str, rows: &[Row], columns: &[&str]) {
    let width = |c: &str| c.len().max(9) + 1;
    let heads: String = columns.iter().map(|c| format!("{c:>w$}", w = width(c))).collect();
    output::line(&format!("{title:<32}{heads}"));
    for (name, counts) in rows {
        let cells = columns.iter().zip(counts).map(|(c, n)| format!("{n:>w$}", w = width(c)));
        output::line(&format!("{name:<32}{}", cells.collect::<String>()));
    }
}
