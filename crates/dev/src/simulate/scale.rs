//! `sim scale`: prints the cost of membership changes as Markdown tables or JSON objects.

use super::output;
use rgroups_sim::scale;
use rgroups_sim::scale::{StepCost, TransportKind};
use serde_json::{Value, json};

/// Runs the command. Exit code 6: a group did not converge.
pub(super) fn run(sizes: &[usize], medium: TransportKind, kinds: bool, json: bool) -> u8 {
    if !json {
        output::line(
            "| members | step | took | views | messages | per member | bytes | per member |",
        );
        output::line("|--:|:--|--:|--:|--:|--:|--:|--:|");
    }
    let mut all = Vec::new();
    for members in sizes {
        all.extend(scale::measure(*members, medium, &mut |m| {
            match json {
                true => output::object("scale", object(m)),
                false => output::line(&row(m)),
            }
            anstream::eprintln!("{} members, {}: {:.1?}", m.members, m.step.name(), m.real);
        }));
    }
    if kinds && !json {
        all.iter().for_each(print_by_kind);
    }
    if all.iter().all(|m| m.took.is_some()) { 0 } else { 6 }
}

fn object(m: &StepCost) -> Value {
    let kind = |(kind, a): (&str, rgroups_sim::traffic::TrafficCount)| {
        (kind.to_owned(), json!({"messages": a.messages, "bytes": a.bytes}))
    };
    let kinds: Value = m.traffic.kinds().map(kind).collect();
    let total = m.traffic.total();
    json!({
        "members": m.members, "step": m.step.name(), "views": m.views,
        "seconds": m.took.map(|t| t.as_secs_f64()), "messages": total.messages,
        "bytes": total.bytes, "kinds": kinds, "real_seconds": m.real.as_secs_f64(),
    })
}

fn row(m: &StepCost) -> String {
    let total = m.traffic.total();
    let took = m.took.map_or("never".into(), |t| format!("{:.2} s", t.as_secs_f64()));
    let each = |n: u64| n as f64 / m.members as f64;
    format!(
        "| {} | {} | {took} | {} | {} | {:.1} | {} | {:.0} |",
        m.members,
        m.step.name(),
        m.views,
        total.messages,
        each(total.messages),
        total.bytes,
        each(total.bytes),
    )
}

/// Prints the messages and bytes of each message kind, in total and per member.
fn print_by_kind(m: &StepCost) {
    output::line("");
    output::line(&format!("{} members, {}:", m.members, m.step.name()));
    output::line("");
    output::line("| kind | messages | per member | bytes | per member |");
    output::line("|:--|--:|--:|--:|--:|");
    let each = |n: u64| n as f64 / m.members as f64;
    for (kind, a) in m.traffic.kinds() {
        output::line(&format!(
            "| {kind} | {} | {:.2} | {} | {:.0} |",
            a.messages,
            each(a.messages),
            a.bytes,
            each(a.bytes)
        ));
    }
}
