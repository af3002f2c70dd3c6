//! RPC under full load while one member is killed and another is paused. Eight processes run on the
//! loopback interface, and four of them issue RPCs continuously.
//!
//! ```sh
//! RGROUPS_DURATION=1m cargo test --release -p rgroups-system-tests --test rpc_load -- --nocapture
//! ```
//!
//! `RGROUPS_DURATION` sets the duration (default 4 s). Every RPC must complete by its deadline
//! with one result per member, and every result must be accurate:
//!
//! - A member that responded has executed the request.
//! - A request that is reported as not sent, or as expired, was not executed.
//! - No request is executed twice.
//! - No timeout is reported before the deadline.
//! - Only the killed member is reported as having left.
#![cfg(unix)]

use rgroups::rpc::{CallError, CallOptions, Caller, Method, Responses, RpcError, Targets};
use rgroups::{Address, Channel, ChannelBuilder, Config, block_on};
use rgroups_test_support::{CHILD_ENV, duration_or};
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

const NAMES: [&str; 8] = ["C1", "C2", "C3", "C4", "M1", "M2", "KILLED", "PAUSED"];
const CLIENTS: usize = 4;
/// Concurrent RPCs per client.
const CONCURRENCY: usize = 8;
const DEADLINE: Duration = Duration::from_secs(1);
/// Allowance for scheduling delay, as eight processes share the CPUs.
const SLACK: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Executes the request with the given number.
const WORK: Method<u32, u32> = Method::new("work");
/// Returns the caller's bitmap of executed requests, and the number of duplicates.
const DONE: Method<(), (Vec<u8>, u32)> = Method::new("done");

// ---- Member process

/// The requests that this member has executed: a bitmap of request numbers for each client.
#[derive(Default)]
struct Executed {
    by_client: HashMap<Address, Vec<u8>>,
    /// The number of requests that were executed more than once.
    duplicates: u32,
}

impl Executed {
    fn record(&mut self, caller: Address, n: u32) {
        let bits = self.by_client.entry(caller).or_default();
        let (byte, bit) = (n as usize / 8, 1 << (n % 8));
        if bits.len() <= byte {
            bits.resize(byte + 1024, 0);
        }
        self.duplicates += u32::from(bits[byte] & bit != 0);
        bits[byte] |= bit;
    }
}

/// Returns whether bit `n` of the bitmap is set.
fn is_bit_set(bits: &[u8], n: u32) -> bool {
    bits.get(n as usize / 8).is_some_and(|b| b & (1 << (n % 8)) != 0)
}

/// The results that a client observed.
#[derive(Default)]
struct Observations {
    calls: u32,
    /// The duration of the slowest RPC.
    max_latency: Duration,
    /// The number of results, by member name and kind of result.
    results: HashMap<String, u64>,
    /// For each member, the requests that it responded to and those that it never accepted.
    responded: HashMap<Address, Vec<u32>>,
    unsent: HashMap<Address, Vec<u32>>,
    violations: Vec<String>,
}

fn serve(builder: ChannelBuilder) -> ChannelBuilder {
    let work = Arc::new(Mutex::new(Executed::default()));
    let report = Arc::clone(&work);
    builder
        .serve(WORK, move |caller: Caller, n: u32| {
            work.lock().expect("not poisoned").record(caller.source, n);
            async move { Ok(n ^ 0x5555) }
        })
        .serve(DONE, move |caller: Caller, (): ()| {
            let done = report.lock().expect("not poisoned");
            let bits = done.by_client.get(&caller.source).cloned().unwrap_or_default();
            let duplicates = done.duplicates;
            async move { Ok((bits, duplicates)) }
        })
}

fn call_at_full_speed(
    channel: &Channel,
    names: &HashMap<Address, String>,
    until: Instant,
) -> Observations {
    let (next, observed) = (AtomicU32::new(0), Mutex::new(Observations::default()));
    thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while Instant::now() < until {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    let options = CallOptions::default().with_timeout(DEADLINE);
                    let began = Instant::now();
                    let results = block_on(channel.call_many(Targets::All, WORK, &n, options));
                    let took = began.elapsed();
                    let mut observed = observed.lock().expect("not poisoned");
                    observed.record(names, n, took, results.map_err(|e| e.to_string()));
                }
            });
        }
    });
    observed.into_inner().expect("not poisoned")
}

impl Observations {
    fn record(
        &mut self,
        names: &HashMap<Address, String>,
        n: u32,
        took: Duration,
        results: Result<Responses<u32, CallError<String>>, String>,
    ) {
        self.calls += 1;
        self.max_latency = self.max_latency.max(took);
        if took > DEADLINE + SLACK {
            self.violations.push(format!("call {n} took {took:?}"));
        }
        let results = match results {
            Ok(results) => results,
            Err(why) => return self.violations.push(format!("call {n}: {why}")),
        };
        if results.len() != NAMES.len() && results.len() != NAMES.len() - 1 {
            self.violations.push(format!("call {n} has {} results", results.len()));
        }
        for (member, result) in results.iter() {
            let name = names.get(&member).map_or("?", String::as_str);
            let kind = match result {
                Ok(value) if *value == n ^ 0x5555 => {
                    self.responded.entry(member).or_default().push(n);
                    "responded"
                }
                Ok(value) => {
                    self.violations.push(format!("call {n} of {name}: {value}"));
                    "wrong value"
                }
                // Flow control holds a multicast until the slowest member has credit, so a request
                // that is reported as not sent must not have reached any member.
                Err(CallError::Rpc(RpcError::Timeout { sent: false, .. })) if took >= DEADLINE => {
                    self.unsent.entry(member).or_default().push(n);
                    "timeout, not sent"
                }
                // Any member may time out on a busy machine, but not before the deadline.
                Err(CallError::Rpc(RpcError::Timeout { sent: true, .. })) if took >= DEADLINE => {
                    "timeout"
                }
                // The refusal of an expired request can arrive before the caller's timer fires. The
                // request carries its timeout in whole milliseconds.
                Err(CallError::Rpc(RpcError::Overloaded(_)))
                    if took + Duration::from_millis(1) >= DEADLINE =>
                {
                    self.unsent.entry(member).or_default().push(n);
                    "expired"
                }
                Err(CallError::Rpc(RpcError::Left(_))) if name == "KILLED" => "left",
                Err(other) => {
                    self.violations.push(format!("call {n} of {name}: {other}"));
                    "wrong"
                }
            };
            *self.results.entry(format!("{name} {kind}")).or_default() += 1;
        }
    }

    /// Compares the results with the requests that the members report as executed.
    fn compare(&mut self, channel: &Channel, names: &HashMap<Address, String>) {
        let options = CallOptions::default().with_timeout(TIMEOUT);
        let all = block_on(channel.call_many(Targets::All, DONE, &(), options));
        let all = all.expect("sent").require_all().expect("all surviving members respond");
        for (member, (bits, duplicates)) in all {
            let name = names.get(&member).map_or("?", String::as_str);
            let lost = self
                .responded
                .get(&member)
                .into_iter()
                .flatten()
                .filter(|n| !is_bit_set(&bits, **n));
            let lost = lost.count();
            let unsent = self.unsent.get(&member).into_iter().flatten();
            let done = unsent.filter(|n| is_bit_set(&bits, **n)).count();
            if (lost, done, duplicates) != (0, 0, 0) {
                self.violations.push(format!(
                    "{name}: {lost} responded to but not executed, {done} reported as unsent but \
                     executed, {duplicates} executed twice"
                ));
            }
        }
    }
}

/// Runs one member process, controlled through standard input.
#[test]
#[ignore = "entry point of child processes"]
fn load_member() {
    let Ok(arguments) = std::env::var(CHILD_ENV) else { return };
    let (name, port) = arguments.split_once(' ').expect("a name and the port of the first member");
    let first: SocketAddr = format!("127.0.0.1:{port}").parse().expect("an address");
    let config = Config::tcp([first.into()])
        .set("TCP", "bind_addr", "127.0.0.1")
        .and_then(|c| c.set("TCP", "bind_port", port))
        .and_then(|c| c.set("TCP", "port_range", "20"))
        .and_then(|c| c.set("TCPPING", "port_range", "20"))
        .expect("valid");
    let builder = serve(Channel::builder(config).name(name));
    let channel = block_on(builder.join("load")).expect("joins");
    println!("joined");
    let mut commands = std::io::stdin().lock().lines();
    let mut command = || commands.next().and_then(Result::ok);
    assert_eq!(command().as_deref(), Some("all"));
    let mut views = channel.views();
    while views.latest().members().len() < NAMES.len() {
        block_on(views.next());
    }
    let view = channel.view();
    block_on(channel.names_known(&view));
    let names: HashMap<Address, String> =
        view.members().iter().filter_map(|m| Some((*m, channel.name_of(*m)?))).collect();
    println!("ready");
    let Some(seconds) = command().and_then(|s| s.parse::<f64>().ok()) else { return };
    if name.starts_with('C') {
        let until = Instant::now() + Duration::from_secs_f64(seconds);
        let mut observed = call_at_full_speed(&channel, &names, until);
        println!("called");
        assert_eq!(command().as_deref(), Some("compare"));
        observed.compare(&channel, &names);
        println!("calls {}", observed.calls);
        println!("latest {}", observed.max_latency.as_micros());
        observed.results.iter().for_each(|(result, n)| println!("result {result}: {n}"));
        observed.violations.iter().take(10).for_each(|w| println!("wrong {w}"));
        println!("found");
    }
    // Keep serving until the other clients have compared their results.
    command();
}

// ---- Test driver

struct Process {
    child: Child,
    commands: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(name: &str, port: u16) -> Process {
        let mut child = Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "load_member", "--ignored", "--nocapture"])
            .env(CHILD_ENV, format!("{name} {port}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        let commands = child.stdin.take().expect("piped");
        let output = BufReader::new(child.stdout.take().expect("piped")).lines();
        Process { child, commands, output }
    }

    fn command(&mut self, text: &str) {
        writeln!(self.commands, "{text}").expect("the process is running");
    }

    /// Returns the lines that the process prints before `line`.
    fn read_until(&mut self, line: &str) -> Vec<String> {
        let mut lines = Vec::new();
        loop {
            match self.output.next() {
                Some(Ok(text)) if text.ends_with(line) => return lines,
                Some(Ok(text)) => lines.push(text),
                other => panic!("{other:?} instead of {line:?} after {lines:?}"),
            }
        }
    }

    fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        let sent = Command::new("kill").args([signal, &pid]).status().expect("kill runs");
        assert!(sent.success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Kills all processes after `within`, which unblocks reads from them. Setting the returned flag
/// disarms the watchdog.
fn watchdog(all: &[Process], within: Duration) -> Arc<AtomicBool> {
    let disarmed = Arc::new(AtomicBool::new(false));
    let (pids, seen) =
        (all.iter().map(|p| p.child.id()).collect::<Vec<_>>(), Arc::clone(&disarmed));
    thread::spawn(move || {
        let end = Instant::now() + within;
        while Instant::now() < end {
            if seen.load(Ordering::Relaxed) {
                return;
            }
            thread::sleep(Duration::from_millis(100));
        }
        for pid in pids {
            let _ = Command::new("kill").args(["-KILL", &pid.to_string()]).status();
        }
    });
    disarmed
}

#[test]
fn rpcs_meet_deadlines_and_report_accurately_under_load() {
    let seconds = duration_or(Duration::from_secs(4)).as_secs_f64();
    let port = TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).expect("a free port");
    let mut all: Vec<Process> = Vec::new();
    for name in NAMES {
        let mut p = Process::start(name, port.port());
        p.read_until("joined");
        all.push(p);
    }
    let disarmed = watchdog(&all, TIMEOUT + Duration::from_secs_f64(3.0 * seconds));
    all.iter_mut().for_each(|p| p.command("all"));
    all.iter_mut().for_each(|p| drop(p.read_until("ready")));
    all.iter_mut().for_each(|p| p.command(&seconds.to_string()));
    let part = |share: f64| thread::sleep(Duration::from_secs_f64(seconds * share));
    part(0.25);
    all[6].signal("-KILL");
    part(0.25);
    all[7].signal("-STOP");
    part(0.25);
    all[7].signal("-CONT");
    all[..CLIENTS].iter_mut().for_each(|p| drop(p.read_until("called")));
    let mut sums: HashMap<String, u64> = HashMap::new();
    let mut violations = Vec::new();
    for (p, name) in all[..CLIENTS].iter_mut().zip(NAMES) {
        p.command("compare");
        for line in p.read_until("found") {
            let (key, value) = match line.split_once(' ') {
                Some(("wrong", text)) => {
                    violations.push(format!("{name}: {text}"));
                    continue;
                }
                Some(("result", result)) => result.rsplit_once(": ").expect("a number"),
                Some((key, value)) => (key, value),
                None => continue,
            };
            let Ok(value) = value.parse::<u64>() else { continue };
            let sum = sums.entry(key.to_owned()).or_default();
            *sum = if key == "latest" { value.max(*sum) } else { *sum + value };
        }
    }
    disarmed.store(true, Ordering::Relaxed);
    let (calls, latest) = (sums.remove("calls").unwrap_or(0), sums.remove("latest").unwrap_or(0));
    println!(
        "{calls} RPCs to {} members in {seconds} s, {:.0}/s; the longest took {:.3} s with a \
         deadline of {DEADLINE:?}",
        NAMES.len(),
        calls as f64 / seconds,
        latest as f64 / 1e6
    );
    let mut sums: Vec<(String, u64)> = sums.into_iter().collect();
    sums.sort();
    sums.iter().for_each(|(result, n)| println!("{result}: {n}"));
    assert!(violations.is_empty(), "{violations:#?}");
    assert!(calls > 100, "too few RPCs completed");
    for result in ["KILLED left", "M1 responded", "PAUSED responded"] {
        assert!(sums.iter().any(|(r, n)| r == result && *n > 0), "no result {result:?}");
    }
    let timed_out = |r: &str| r.starts_with("PAUSED timeout");
    assert!(sums.iter().any(|(r, _)| timed_out(r)), "the paused member never timed out");
}
