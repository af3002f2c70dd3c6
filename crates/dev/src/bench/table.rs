//! Runs several workloads in sequence and prints one table. Each row includes its command, so that
//! it can be repeated on its own.

use super::comparison::PARTIAL_SUCCESS;
use super::{java, key, machine};
use crate::args::{Implementation, StackArgs, TableArgs};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::process::Command;

/// A workload, which is one row of the table, or one row per percentage if it has `--load`.
pub(super) struct Workload {
    name: String,
    /// The performance target, as text for the table.
    target: &'static str,
    /// The arguments of `cargo dev-bench` that run the workload.
    args: Vec<String>,
    shown: Metrics,
}

impl Workload {
    /// Passes the connection options on, unless the workload is `idle`, which has none.
    fn add_stack_options(&mut self, stack: &StackArgs) {
        if self.args[0] == "idle" {
            return;
        }
        for option in stack.file_options() {
            self.args.push(option.to_string_lossy().into_owned());
        }
        for definition in &stack.define {
            self.args.extend(["-D".to_owned(), definition.clone()]);
        }
    }
}

/// The metrics shown for a workload: the name in its result, and a template in which `#` is the
/// value.
type Metrics = &'static [(&'static str, &'static str)];

const RATES: Metrics =
    &[("msgs_per_s", "#/s"), ("cpu_us_per_delivery_members", "# us"), ("peak_mb", "# MB")];
const OVERLOAD: Metrics = &[
    ("msgs_per_s", "#/s"),
    ("retransmitted", "# retransmitted"),
    ("datagrams_dropped", "# datagrams dropped"),
];
const LATENCY: Metrics = &[("latency_p50_us", "p50 # us"), ("latency_p99_us", "p99 # us")];
const FIXED_RATE: Metrics = &[
    ("msgs_per_s", "#/s"),
    ("latency_p50_us", "p50 # us"),
    ("latency_p99_us", "p99 # us"),
    ("latency_p99.9_us", "p99.9 # us"),
];
const CRASH: Metrics = &[("last_ms", "# ms")];
const JOIN: Metrics = &[("last_ms", "# ms"), ("alone_ms", "alone # ms")];
const CALLS: Metrics = &[("calls_per_s", "#/s")];
const WRITES: Metrics = &[("write_p50_us", "p50 # us"), ("write_p99_us", "p99 # us")];
const IDLE: Metrics =
    &[("formed_ms", "formed in # ms"), ("cpu_percent", "# % CPU"), ("peak_mb", "# MB")];

fn load(name: impl Into<String>, target: &'static str, shown: Metrics, args: &str) -> Workload {
    let args = args.split_whitespace().map(str::to_owned).collect();
    Workload { name: name.into(), target, args, shown }
}

/// Returns the workloads that have performance targets. In a target, "pumped" members are
/// driven from the application's thread.
pub(super) fn targets(a: &TableArgs) -> Vec<Workload> {
    let java = if a.peer == Some(Implementation::Java) { " --peer java" } else { "" };
    const LATENCY_TARGET: &str = "p50 <= 0.75 x, p99 <= 1.25 x JGroups";
    let rounds = format!("--rounds {}", a.rounds);
    let timed = format!("--time {}ms {rounds}", a.time.as_millis());
    let (flood, calls) = (format!("{timed}{java}"), format!("--count 5000 {rounds}"));
    #[rustfmt::skip]
    let per_transport = [
        ("4 members, all send 64 B", "<= 0.15 us, >= 3 M/s, >= 8 x JGroups", RATES, format!("mcast --size 64 {flood}")),
        ("4 members, all send 1 KB", ">= 2.6 x JGroups", RATES, format!("mcast --size 1k {flood}")),
        ("4 members, all send 10 KB", ">= 80 k/s (800 MB/s)", RATES, format!("mcast --size 10k {flood}")),
        ("4 members, all send 60 KB", ">= 13.3 k/s (800 MB/s)", RATES, format!("mcast --size 60k {flood}")),
        ("4 members, one sends 1 KB", ">= 2 x JGroups", RATES, format!("mcast --senders 1 {flood}")),
        ("typed topic, all publish 1 KB", "-", RATES, format!("mcast --topic {timed}")),
        ("fixed rate, 1 KB", "-", FIXED_RATE, format!("mcast --load 10,50,80 {timed}")),
        ("round trip 64 B", LATENCY_TARGET, LATENCY, format!("rtt --nodes 2 {calls}{java}")),
        ("round trip 64 B, pumped", "-", LATENCY, format!("rtt --nodes 2 --pumped {calls}")),
        ("synchronous multicast to 4", LATENCY_TARGET, LATENCY, format!("rsvp {calls}{java}")),
        ("synchronous publish to 4", "p50 <= 0.5 x JGroups", LATENCY, format!("rsvp --topic {calls}{java}")),
        ("synchronous multicast to 4, pumped", "-", LATENCY, format!("rsvp --pumped {calls}")),
        ("RPC to 3 members", LATENCY_TARGET, WRITES,
            format!("rpc --oob --clients 1 --callers 1 --reads 0 --copies 3 --size 64 {timed}{java}")),
        ("kill -9 to view", "<= 100 ms", CRASH, format!("crash {rounds}{java}")),
        ("join of the 4th member", "<= 20 ms, alone <= 300 ms", JOIN, format!("join {rounds}{java}")),
    ];
    #[rustfmt::skip]
    let default_transport = [
        ("total order, all send 1 KB", ">= 80 % of FIFO", RATES, format!("mcast --order total {timed}{java}")),
        ("total order, fixed rate, 1 KB", "-", FIXED_RATE, format!("mcast --order total --load 10,50,80 {timed}")),
        ("uniform order, all send 1 KB", "-", RATES, format!("mcast --order uniform {timed}")),
        ("total order, synchronous multicast", "-", LATENCY, format!("rsvp --order total {calls}")),
        ("uniform order, synchronous multicast", "-", LATENCY, format!("rsvp --order uniform {calls}")),
        ("RPC, UPerf mix", ">= 8 x JGroups", CALLS, format!("rpc --oob {timed}{java}")),
    ];
    let mut all = Vec::new();
    for (name, target, shown, args) in per_transport {
        all.extend(["udp", "tcp"].map(|t| {
            load(format!("{name}, {t}"), target, shown, &format!("{args} --transport {t}"))
        }));
    }
    all.extend(
        default_transport.map(|(name, target, shown, args)| load(name, target, shown, &args)),
    );
    for n in [1, 32, 64, 128] {
        let target = "per member: < 0.1 % CPU, <= 15 MB";
        all.push(load(
            format!("{n} idle in one process, without sockets or a key"),
            target,
            IDLE,
            &format!("idle --nodes {n}"),
        ));
    }
    all
}

/// Returns the overload workloads.
pub(super) fn overload(a: &TableArgs) -> Vec<Workload> {
    let (millis, rounds) = (a.time.as_millis(), a.rounds);
    let mut all = Vec::new();
    for t in ["udp", "tcp"] {
        let mut add = |name: &str, target, more: &str| {
            let args = format!("mcast --transport {t} --rounds {rounds} {more}");
            all.push(load(format!("{name}, {t}"), target, OVERLOAD, &args));
        };
        let timed = |more: &str| format!("{more} --time {millis}ms");
        let flood = "--senders 1 --size 64 --count 600000 --warm-up 0";
        add("600,000 x 64 B from one sender", "completes", flood);
        let slow = timed("--nodes 9 --senders 8 --size 1k --slow 2ms");
        add("8 senders, a slow receiver, 1 KB", "nothing lost", &slow);
        for (share, name) in [("0", "no loss"), ("0.01", "1 % loss"), ("0.05", "5 % loss")] {
            let args = timed(&format!("--size 1k --loss {share}"));
            add(&format!("4 members, 1 KB, {name}"), "no stall", &args);
        }
        add("8 members, all send 1 KB", "no stall", &timed("--nodes 8 --size 1k"));
        add("16 members, all send 1 KB", "no stall", &timed("--nodes 16 --size 1k"));
    }
    all
}

/// Runs all workloads. A failed workload gets a row too, and makes the command fail at the end.
/// If only JGroups members failed, the exit code is [`PARTIAL_SUCCESS`].
pub(super) async fn run(
    mut loads: Vec<Workload>,
    a: &TableArgs,
    json: bool,
) -> Result<u8, Failure> {
    if let Some(text) = &a.only {
        loads.retain(|load| load.name.contains(text.as_str()));
    }
    for load in &mut loads {
        load.add_stack_options(&a.stack);
    }
    if loads.is_empty() {
        return Err(Failure::usage("cannot select workloads: no workload name matches --only"));
    }
    if a.peer.is_some() {
        java::class_path()?;
    }
    if !json {
        output::line(&format!(
            "| workload | target | rgroups {} | \
             unencrypted JGroups (rgroups / JGroups) | command: cargo dev-bench |",
            key::label(&a.stack)
        ));
        output::line("|---|---|---|---|---|");
    }
    let (mut failed, mut java_failed) = (Vec::new(), Vec::new());
    for (index, load) in loads.iter().enumerate() {
        anstream::eprintln!("[{}/{}] {}", index + 1, loads.len(), load.name);
        let result = measure(load).await.unwrap_or_else(|why| json!({ "failed": why }));
        if json {
            let line = json!({"load": load.name, "target": load.target, "result": result});
            output::line(&line.to_string());
        } else {
            rows(load, &result).iter().for_each(|row| output::line(row));
        }
        if result["failed"].is_string() {
            failed.push(load.name.as_str());
        }
        if result["java_error"].is_string() {
            java_failed.push(load.name.as_str());
        }
    }
    if !java_failed.is_empty() {
        output::note(&format!("JGroups failed in: {}", java_failed.join("; ")));
    }
    match (failed.is_empty(), java_failed.is_empty()) {
        (true, true) => Ok(0),
        (true, false) => Ok(PARTIAL_SUCCESS),
        (false, _) => Err(Failure::run(format!("workloads failed: {}", failed.join("; ")))),
    }
}

/// Runs a workload in a child process, which is killed if the future is dropped.
async fn measure(load: &Workload) -> Result<Value, String> {
    let mut command = Command::new(machine::executable().map_err(|f| f.message().to_owned())?);
    command.args(["bench", "--json"]).args(&load.args).stdin(Stdio::null()).kill_on_drop(true);
    let done = command.output().await.map_err(|e| format!("cannot run the workload: {e}"))?;
    let stdout = String::from_utf8_lossy(&done.stdout);
    match stdout.lines().last().and_then(|l| serde_json::from_str::<Value>(l).ok()) {
        Some(result) => match result["error"]["message"].as_str() {
            Some(error) => Err(error.to_owned()),
            None => Ok(result),
        },
        None => {
            let stderr = String::from_utf8_lossy(&done.stderr);
            Err(format!("no result ({}): {}", done.status, stderr.lines().last().unwrap_or("")))
        }
    }
}

/// Formats the result of a workload as rows of the table.
fn rows(load: &Workload, result: &Value) -> Vec<String> {
    let row = |name: &str, result: &Value| {
        let (cells, command) = (cells(load.shown, result).join(" | "), load.args.join(" "));
        format!("| {name} | {} | {cells} | `{command}` |", load.target)
    };
    match result["loads"].as_array() {
        Some(loads) => {
            let name = |at: &Value| format!("{}, {} % of capacity", load.name, at["percent"]);
            loads.iter().map(|at| row(&name(at), at)).collect()
        }
        None => vec![row(&load.name, result)],
    }
}

fn empty_cell() -> String {
    "-".to_owned()
}

/// Returns the cells for rgroups and JGroups.
fn cells(shown: Metrics, r: &Value) -> [String; 2] {
    let columns = [("median", r["failed"].as_str()), ("java", r["java_error"].as_str())];
    columns.map(|(column, error)| {
        if let Some(error) = error {
            // A view, such as `[A|2]`, would otherwise end the cell.
            return format!("failed: {}", output::escaped(error).replace('|', "\\|"));
        }
        let measurements = shown.iter().filter_map(|(name, form)| {
            let text = form.replace('#', &format_number(r[column][name].as_f64()?));
            let text = text.replace(" k us", " ms").replace(" M us", " s");
            let ratio = r[format!("ratio_to_{column}")][name].as_f64();
            Some(text + &ratio.map(|n| format!(" ({n:.2})")).unwrap_or_default())
        });
        measurements.reduce(|a, b| format!("{a}, {b}")).unwrap_or_else(empty_cell)
    })
}

/// Formats a number with about three significant digits.
fn format_number(n: f64) -> String {
    match n {
        1e6.. => format!("{} M", format_number(n / 1e6)),
        1e4.. => format!("{} k", format_number(n / 1e3)),
        _ if n >= 100.0 || n.fract() == 0.0 => format!("{n:.0}"),
        10.0.. => format!("{n:.1}"),
        _ => format!("{n:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{self, BenchAction};
    use clap::Parser;

    fn parse<'a>(arguments: impl IntoIterator<Item = &'a str>) -> BenchAction {
        match args::Command::try_parse_from(["rgroups-dev", "bench"].into_iter().chain(arguments)) {
            Ok(args::Command::Bench { args, .. }) => args.action,
            Ok(_) => unreachable!("the command is `bench`"),
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn every_workload_accepts_the_options_of_the_table() {
        let options = "table --peer=java --insecure --config=tcp.xml -D MFC.max_credits=3M";
        let BenchAction::Table(table) = parse(options.split(' ')) else { panic!("not a table") };
        for mut workload in targets(&table).into_iter().chain(overload(&table)) {
            workload.add_stack_options(&table.stack);
            parse(workload.args.iter().map(String::as_str));
        }
    }

    #[test]
    fn row_shows_medians_and_ratios() {
        let r = json!({
            "median": {"msgs_per_s": 250_000.0, "cpu_us_per_delivery_members": 0.8},
            "java": {"msgs_per_s": 1_250_000.0}, "ratio_to_java": {"msgs_per_s": 0.2},
        });
        assert_eq!(cells(RATES, &r), ["250 k/s, 0.80 us", "1.25 M/s (0.20)"]);
    }

    #[test]
    fn failure_is_shown_in_the_cell_of_its_implementation() {
        let r = json!({"median": {"calls_per_s": 5.0}, "java_error": "left [A|2]"});
        assert_eq!(cells(CALLS, &r), ["5/s", "failed: left [A\\|2]"]);
        assert_eq!(cells(CALLS, &json!({"failed": "timed out"})), ["failed: timed out", "-"]);
    }

    #[test]
    fn each_offered_load_has_a_row() {
        let at = |percent: u8| json!({"percent": percent, "median": {"latency_p99.9_us": 70e3}});
        let workload = load("fixed", "-", FIXED_RATE, "mcast --load");
        let expected = [10, 80].map(|percent| {
            format!("| fixed, {percent} % of capacity | - | p99.9 70 ms | - | `mcast --load` |")
        });
        assert_eq!(rows(&workload, &json!({"loads": [at(10), at(80)]})), expected);
    }
}
