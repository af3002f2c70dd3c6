//! Counts the instructions of hot paths with valgrind and compares them with `recorded.txt`. Unlike
//! time, instruction counts do not depend on the load of the machine. The test fails if a count has
//! grown by more than 5 %.
//!
//! ```sh
//! cargo test --profile perf -p rgroups --test instructions -- --ignored              # compare
//! RGROUPS_REWRITE=1 cargo test --profile perf -p rgroups --test instructions -- --ignored   # record
//! ```

#[path = "../../../core/tests/allocations/cluster.rs"]
mod cluster;
mod dispatch;

use bytes::{Bytes, BytesMut};
use cluster::Cluster;
use libtest_mimic::{Arguments, Completion, Trial};
use rgroups::protocol::{Interests, Protocol, ProtocolConfig, Spec, StackPlan, Traffic};
use rgroups_core::wire::header::NakAckHeader;
use rgroups_core::wire::{
    Address, Body, Context, Flags, Frame, FrameWriter, Header, Message, ProtId, RunStart, Uuid,
};
use std::collections::BTreeMap;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

/// The fraction by which a count may exceed the recorded one.
const TOLERANCE: f64 = 0.05;
const SRC: Uuid = Uuid::new(7 << 32, 7);
const CLUSTER: Bytes = Bytes::from_static(b"steady");

/// A named workload. The function sets it up, runs the measured part through [`measured`], and
/// returns the number of operations performed.
type Workload = (&'static str, fn() -> u64);

/// The workloads.
const WORKLOADS: [Workload; 19] = [
    ("encode 64 B: in a message run", write_run),
    ("decode 64 B: in a message run", read_run),
    ("encode 64 B: individually", write_list),
    ("decode 64 B: individually", read_list),
    (IN_RUNS, || measure_steady_state(64, 500, false)),
    (WITH_NO_OP, with_no_op_layer),
    ("deliver 1000 B: four members, all layers, in message runs", || {
        measure_steady_state(1000, 200, false)
    }),
    ("deliver 64 B: four members, all layers, individually", || {
        measure_steady_state(64, 500, true)
    }),
    ("deliver 64 B: four members, one message per turn", || measure_steady_state(64, 1, false)),
    ("deliver 1000 B: four members, total order", || {
        measure_bursts(Cluster::formed(4, true), 1000, 200)
    }),
    ("deliver 64 B: four members, NAKACK4, in message runs", || {
        let mut plan = StackPlan::udp_new().without("FD_SOCK2");
        plan.protocols[..2].clone_from_slice(&StackPlan::in_process().protocols[..2]);
        measure_bursts(Cluster::with_plan(4, &plan), 64, 500)
    }),
    ("deliver 64 B: unicasts, in message runs", || measure_unicasts(500)),
    ("deliver 64 B: unicasts, one message per turn", || measure_unicasts(1)),
    (WINDOWS, || measure_steady_state(64, 500, true)),
    (CREDITS, || measure_steady_state(64, 500, true)),
    ("pass 64 B to the application, in batches", deliver_to_application),
    ("dispatch: down 16 no-op layers", || dispatch::down(&dispatch::sixteen_layers()).0),
    ("dispatch: down no-op layers with the interests of udp.xml", || {
        dispatch::down(&dispatch::udp()).0
    }),
    ("dispatch: up 16 no-op layers, in batches of 32", || dispatch::up().0),
];

const IN_RUNS: &str = "deliver 64 B: four members, all layers, in message runs";
const WITH_NO_OP: &str = "deliver 64 B: in message runs, with a layer that observes payloads";
const WINDOWS: &str = "share of an individual delivery: windows, from insertion to purge";
const CREDITS: &str = "share of an individual delivery: credit accounting";

/// Returns the callgrind pattern of the functions that are counted for `load`.
fn counted_in(load: &str) -> &'static str {
    match load {
        WINDOWS => "<*ReliableMulticast as *Protocol>::*",
        CREDITS => "<*FlowControl as *Protocol>::*",
        _ => "*::measured",
    }
}

/// Runs `work` with instruction counting enabled.
#[inline(never)]
fn measured(work: &mut dyn FnMut()) {
    begin();
    work();
}

/// Marks the point at which callgrind resets its counters.
#[inline(never)]
fn begin() {
    black_box("the count begins");
}

fn measure_unicasts(per_turn: usize) -> u64 {
    let mut cluster = Cluster::formed(4, false);
    cluster.unicast = true;
    measure_bursts(cluster, 64, per_turn)
}

fn payloads() -> Vec<Bytes> {
    let all = Bytes::from(vec![7; 64 * 600]);
    (0..600).map(|i| all.slice(i * 64..(i + 1) * 64)).collect()
}

fn start() -> RunStart {
    RunStart {
        src: SRC,
        cluster: CLUSTER,
        prot: ProtId::NAKACK2,
        first: 1_000_000,
        wrapped: false,
        dest: None,
        fragment: None,
    }
}

fn write_run() -> u64 {
    let (start, payloads) = (start(), payloads());
    let mut packet = BytesMut::with_capacity(100_000);
    measured(&mut || start.encode(Context::default(), black_box(&payloads), &mut packet));
    payloads.len() as u64
}

fn read_run() -> u64 {
    let mut packet = BytesMut::new();
    start().encode(Context::default(), &payloads(), &mut packet);
    let packet = packet.freeze();
    measured(&mut || assert!(RunStart::decode(Context::default(), black_box(&packet)).is_some()));
    payloads().len() as u64
}

fn messages() -> Vec<Message> {
    let numbered = |(payload, n): (Bytes, i64)| {
        let m = Message::multicast(Body::bytes(payload)).with_flags(Flags::NO_FC);
        let m = m.with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(n)));
        Message { src: Some(SRC.into()), ..m }
    };
    payloads().into_iter().zip(1_000_000..).map(numbered).collect()
}

fn write_list() -> u64 {
    let (messages, src) = (messages(), Address::Uuid(SRC));
    let mut packet = BytesMut::with_capacity(100_000);
    measured(&mut || {
        let writer = FrameWriter::new(None, &src, b"steady");
        writer.encode_list(black_box(&messages).iter(), &mut packet);
    });
    messages.len() as u64
}

fn read_list() -> u64 {
    let (messages, src) = (messages(), Address::Uuid(SRC));
    let mut packet = BytesMut::new();
    FrameWriter::new(None, &src, b"steady").encode_list(messages.iter(), &mut packet);
    let packet = packet.freeze();
    measured(&mut || assert!(Frame::decode(black_box(packet.clone())).is_ok()));
    messages.len() as u64
}

/// Has four members each send `messages` multicasts per turn, measured after a warm-up that grows
/// the buffers.
fn measure_steady_state(size: usize, messages: usize, separate_commands: bool) -> u64 {
    let mut cluster = Cluster::formed(4, false);
    cluster.separate_commands = separate_commands;
    measure_bursts(cluster, size, messages)
}

/// A custom layer that sees every payload and does nothing.
#[derive(Debug)]
struct NoOp;

impl Protocol for NoOp {
    fn spec(&self) -> Spec {
        let interests = Interests { payloads: Traffic::Both, ..Interests::default() };
        Spec { interests, ..Spec::new("NO_OP") }
    }
}

fn with_no_op_layer() -> u64 {
    let mut plan = StackPlan::in_process();
    plan.protocols.push(ProtocolConfig::custom("NO_OP", || NoOp));
    measure_bursts(Cluster::with_plan(4, &plan), 64, 500)
}

/// Measures bursts of `messages` multicasts of `size` bytes. Returns the number of deliveries.
fn measure_bursts(mut cluster: Cluster, size: usize, messages: usize) -> u64 {
    let payload = Bytes::from(vec![7; size]);
    let turns = (2_000 / messages).clamp(10, 200);
    (0..turns).for_each(|_| cluster.burst(messages, &payload));
    let delivered = cluster.delivered();
    measured(&mut || (0..turns).for_each(|_| cluster.burst(messages, &payload)));
    cluster.delivered() - delivered
}

/// Measures a single member reading its own multicasts.
fn deliver_to_application() -> u64 {
    let joining = rgroups::Channel::builder(rgroups::Config::in_process()).connect_pumped("steady");
    let (mut pump, mut events) = joining.expect("a valid stack");
    while pump.channel().is_none() && pump.pump(Duration::from_millis(10)) {}
    let channel = pump.channel().expect("joined");
    while events.try_next().is_some() {}
    for payload in payloads() {
        channel.try_send(rgroups::Message::multicast(payload)).expect("there is credit");
    }
    pump.pump(Duration::ZERO);
    let mut batch = Vec::with_capacity(1000);
    measured(&mut || assert_eq!(rgroups::block_on(events.next_batch(&mut batch, 1000)), 600));
    batch.len() as u64
}

/// Runs a workload in a child process under callgrind and returns the instructions per operation.
fn count(name: &str) -> Result<f64, String> {
    let me = std::env::current_exe().map_err(|e| e.to_string())?;
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    valgrind.arg(format!("--toggle-collect={}", counted_in(name)));
    valgrind.args(["--zero-before=instructions::begin", "--"]).arg(me).args(["--load", name]);
    let done = valgrind.output().map_err(|e| format!("valgrind: {e}"))?;
    let (units, stderr_text) =
        (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    let collected = stderr_text.lines().find_map(|l| l.split_once("Collected :"));
    let collected = collected.and_then(|(_, n)| n.trim().parse::<f64>().ok());
    match (collected, units.trim().parse::<f64>()) {
        (Some(n), Ok(units)) if n > 0.0 && units > 0.0 => Ok(n / units),
        _ => Err(format!("valgrind counted nothing for {name:?}:\n{stderr_text}")),
    }
}

fn recorded_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/instructions/recorded.txt")
}

/// Reads the recorded counts. Each line holds a count and a workload name.
fn recorded() -> BTreeMap<String, f64> {
    let text = std::fs::read_to_string(recorded_path()).unwrap_or_default();
    let lines = text.lines().filter_map(|l| l.trim().split_once(' '));
    lines.filter_map(|(n, name)| Some((name.trim().to_owned(), n.parse().ok()?))).collect()
}

/// Returns the reason why a count fails the test, if it does.
fn regression(before: Option<f64>, now: f64) -> Option<&'static str> {
    match before {
        None => Some("not recorded: run with RGROUPS_REWRITE=1"),
        Some(before) if now > before * (1.0 + TOLERANCE) => {
            Some("more than 5 % above the recorded count")
        }
        Some(_) => None,
    }
}

/// Counts every workload and prints the results. Returns whether all are within the tolerance.
fn compare() -> Result<bool, String> {
    let before = recorded();
    let record = std::env::var_os("RGROUPS_REWRITE").is_some();
    let (mut lines, mut good) = (String::new(), true);
    let mut without_layer = None;
    for (name, _) in WORKLOADS {
        let now = count(name)?;
        // The custom layer is compared with the same load without it, in this run.
        let was = if name == WITH_NO_OP { without_layer } else { before.get(name).copied() };
        without_layer = without_layer.or((name == IN_RUNS).then_some(now));
        let failure = regression(was, now).filter(|_| !record);
        good &= failure.is_none();
        let was = was.map_or("-".to_owned(), |n| format!("{n:.0}"));
        println!(
            "{now:7.0} {was:>7} {name}{}",
            failure.map_or(String::new(), |w| format!("  <- {w}"))
        );
        lines += &format!("{now:.0} {name}\n");
    }
    if record {
        std::fs::write(recorded_path(), lines).map_err(|e| e.to_string())?;
    }
    Ok(good)
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().collect();
    if let Some(at) = args.iter().position(|a| a == "--load") {
        let load =
            WORKLOADS.iter().find(|(name, _)| Some(*name) == args.get(at + 1).map(String::as_str));
        let Some((_, load)) = load else { return ExitCode::from(2) };
        println!("{}", load());
        return ExitCode::SUCCESS;
    }
    let arguments = Arguments::from_args();
    let is_requested = arguments.ignored || arguments.include_ignored;
    let threshold = Trial::test("growth_above_the_threshold_is_a_regression", || {
        assert_eq!(regression(Some(100.0), 104.0), None);
        assert!(regression(Some(100.0), 106.0).is_some() && regression(None, 1.0).is_some());
        Ok(())
    });
    let counts = Trial::ignorable_test("instruction_counts_have_not_grown", move || {
        if !is_requested {
            return Ok(Completion::ignored_with("needs valgrind"));
        }
        if cfg!(debug_assertions) {
            return Err("this build is not optimized; use --profile perf".into());
        }
        Command::new("valgrind").arg("--version").output().expect("valgrind is installed");
        dispatch::print_times();
        assert!(compare()?, "an instruction count has grown");
        Ok(Completion::Completed)
    });
    // The flag selects a trial for `--ignored`, but only a completion can carry a reason.
    let counts = counts.with_ignored_flag(is_requested);
    libtest_mimic::run(&arguments, vec![threshold, counts]).exit_code()
}
