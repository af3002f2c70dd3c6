//! An rgroups member that executes commands from standard input and reports on standard output, one
//! per line. The commands and the output are those of `Peer.java`.
//!
//! The member runs in its own process: this test binary, started again for the single test
//! `member_process` with the member's arguments in an environment variable.
//!
//! | command | effect |
//! |---|---|
//! | `mcast TEXT`, `ucast TO TEXT` | sends one multicast or unicast |
//! | `mcastn N SIZE`, `ucastn TO N SIZE` | sends N numbered messages |
//! | `steady MS SIZE TO...`, `steady off` | starts or stops sending periodically |
//! | `beyond TO TEXT` | sends a unicast to a member that may be outside the view |
//! | `ignore NAME...` | drops all messages from these members |
//! | `pause`, `resume` | stops or resumes consuming events |
//! | `expect KIND FROM N` | prints a `got` line once N messages have arrived |
//! | `state SIZE` | generates the state that this member provides |
//! | `fetch FROM`, `tries FROM` | fetches a state; `tries` prints a failure instead of panicking |
//! | `flush MS`, `confirm MS [TO]` | prints the outcome of `flush` or `confirm_delivery` (Rust only) |
//! | `tally` | prints the statistics of sent and received messages |
//! | `kept` | prints the bytes retained for retransmission |
//! | `counter NAME`, `credits`, `memory` | prints a metric, the waits for credit, or memory usage |
//! | `zones` | prints the metadata entry `zone` of each member |
//! | `leave` | leaves the group and exits |
//!
//! `Peer.java` also has `lossy P`, which drops packets with probability P, and `rsvp TEXT`, which
//! multicasts and waits for acknowledgements.

use crate::partition_filter::PartitionFilter;
use rgroups::{Address, Channel, Config, ConfigLoader, Event, Events, Flags, Message, SendError};
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::protocols::faults::DiscardConfig;
use rgroups_test_support::CHILD_ENV;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::watch;

/// Payloads shorter than this are printed. Longer ones start with a sequence number and are
/// checked.
const PRINTED_SIZE_LIMIT: usize = 100;

/// Statistics and content hash of the messages from one sender to one destination.
#[derive(Default)]
struct StreamStats {
    messages: u64,
    bytes: u64,
    /// How often a sequence number did not follow its predecessor.
    out_of_order: u64,
    /// The sequence number expected next.
    next: Option<u64>,
    hash: Sha256,
}

impl StreamStats {
    fn add(&mut self, payload: &[u8]) {
        self.messages += 1;
        self.bytes += payload.len() as u64;
        self.hash.update(payload);
        let number = payload.first_chunk().map_or(0, |n| u64::from_be_bytes(*n));
        self.out_of_order += u64::from(self.next.is_some_and(|next| next != number));
        self.next = Some(number + 1);
    }

    fn show(&self) -> String {
        let hash = self.hash.clone().finalize();
        let hex: String = hash.iter().map(|b| format!("{b:02x}")).collect();
        format!("{} {} {hex} {}", self.messages, self.bytes, self.out_of_order)
    }
}

/// The record of sent and received messages.
#[derive(Default)]
struct TrafficLog {
    multicasts: BTreeMap<Address, StreamStats>,
    unicasts: BTreeMap<Address, StreamStats>,
    sent: BTreeMap<String, StreamStats>,
    /// Pending `expect` commands: whether the stream is multicast, its sender and its length.
    expected: Vec<(bool, String, u64)>,
    /// The state that this member provides.
    state: Vec<u8>,
    /// All members that have appeared in a view, by name.
    known: BTreeMap<String, Address>,
}

/// State shared by the member's tasks.
#[derive(Clone)]
struct Member {
    channel: Channel,
    traffic_log: Arc<Mutex<TrafficLog>>,
    /// Whether the member has stopped consuming events (the `pause` command).
    paused: Arc<watch::Sender<bool>>,
    partition_filter: PartitionFilter,
}

/// Runs the member and exits the process if `CHILD_ENV` is set. Otherwise returns immediately.
///
/// The variable holds the member's arguments: configuration file, cluster, name,
/// multicast port or hosts, and settings of the form `PROTOCOL.ATTRIBUTE=VALUE`.
pub(crate) fn run_if_requested() {
    let Ok(args) = std::env::var(CHILD_ENV) else { return };
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .without_time()
        .with_target(false)
        .init();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build().expect("a runtime");
    runtime.block_on(run(&args.split(' ').collect::<Vec<_>>()));
    std::process::exit(0);
}

/// Loads a JGroups configuration file with the same properties that the Java members get.
fn config(words: &[&str], partition_filter: &PartitionFilter) -> Config {
    let file = std::path::Path::new(words[0]).file_name().and_then(|f| f.to_str());
    let udp = !file.is_some_and(|f| f.starts_with("tcp"));
    let transport = if udp { "UDP" } else { "TCP" };
    let loader = ConfigLoader::new().without_environment().set(transport, "bind_addr", "127.0.0.1");
    let loader = match udp {
        true => loader.define("jgroups.udp.mcast_port", words[3]),
        false => loader
            .define("jgroups.tcpping.initial_hosts", words[3])
            .define("jgroups.tcp.port_range", "0"),
    };
    let file = loader.load(words[0]).expect("a valid JGroups file");
    let discard: ProtocolConfig = DiscardConfig::default().into();
    let plan = file.plan().clone().insert_above(transport, discard);
    let plan = plan.insert_above(transport, partition_filter.protocol());
    let settings = words[4..].iter().filter(|setting| !setting.starts_with("zone="));
    settings.fold(Config::from_plan(plan), |config, setting| {
        let (name, value) = setting.split_once('=').expect("NAME=VALUE");
        if name == "rsvp" {
            return config.with_rsvp();
        }
        if name == "states" {
            return config.with_state_protocol(value).expect("a state transfer protocol");
        }
        let (protocol, attribute) = name.split_once('.').expect("PROTOCOL.ATTRIBUTE");
        config.set(protocol, attribute, value).expect("a setting")
    })
}

async fn run(words: &[&str]) {
    let partition_filter = PartitionFilter::default();
    let builder = Channel::builder(config(words, &partition_filter)).name(words[2]);
    let zones = words.iter().filter_map(|word| word.strip_prefix("zone="));
    let builder = zones.fold(builder, |builder, zone| builder.metadata("zone", zone));
    emit(&format!("versions rgroups {}", env!("CARGO_PKG_VERSION")));
    let (channel, events) = builder.connect(words[1]).await.expect("a group to join");
    emit("joined");
    let paused = Arc::new(watch::Sender::new(false));
    let member = Member { channel, traffic_log: Arc::default(), paused, partition_filter };
    tokio::spawn(member.clone().read(events));
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut periodic_sender = None;
    while let Ok(Some(line)) = lines.next_line().await {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["steady", "off"] => periodic_sender = stop_periodic_sender(periodic_sender).await,
            ["steady", pause, size, ..] => {
                let to: Vec<String> = words[3..].iter().map(|w| (*w).to_owned()).collect();
                let (stop, stop_signal) = watch::channel(false);
                let sender = member.clone().send_periodically(
                    number(pause),
                    number(size) as usize,
                    to,
                    stop_signal,
                );
                periodic_sender = Some((stop, tokio::spawn(sender)));
            }
            ["leave"] => {
                member.channel.close().await.expect("the member leaves");
                emit("left");
                return;
            }
            _ => member.execute(&words).await,
        }
        emit(&format!("done {line}"));
    }
}

/// The task of the `steady` command, and its stop signal.
type PeriodicSender = Option<(watch::Sender<bool>, tokio::task::JoinHandle<()>)>;

async fn stop_periodic_sender(periodic_sender: PeriodicSender) -> PeriodicSender {
    if let Some((stop, task)) = periodic_sender {
        stop.send_replace(true);
        task.await.expect("sending does not fail");
    }
    None
}

fn number(word: &str) -> u64 {
    word.parse().expect("a number")
}

fn emit(line: &str) {
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    // The parent process may have exited already.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

/// Returns a payload derived from the sequence number, the sender and the destination. If `size` is
/// 0, the payload is the sequence number as text.
pub(crate) fn test_payload(number: u64, size: usize, from: &str, to: &str) -> Vec<u8> {
    if size == 0 {
        return format!("{number:08}").into_bytes();
    }
    let both = from.bytes().chain(to.bytes());
    let salt = both.fold(0u64, |salt, b| salt.wrapping_mul(131).wrapping_add(b.into()));
    let mut b = number.to_be_bytes().to_vec();
    let rest = b.len() as u64..size as u64;
    b.extend(rest.map(|i| (salt.wrapping_add(number * 31 + i * 7 + (i >> 8))) as u8));
    b
}

/// Returns the summary line of a stream that consists of this one payload.
pub(crate) fn single_payload_summary(payload: &[u8]) -> String {
    let mut stream = StreamStats::default();
    stream.add(payload);
    stream.show()
}

impl Member {
    fn traffic_log(&self) -> MutexGuard<'_, TrafficLog> {
        self.traffic_log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn execute(&self, words: &[&str]) {
        match *words {
            ["mcast", text] => self.send_message(Message::multicast(text.to_owned())).await,
            ["ucast", to, text] => {
                let to = self.address_of(to).expect("a member of this name");
                self.send_message(Message::unicast(to, text.to_owned())).await;
            }
            [operation @ ("flush" | "confirm"), millis, ref to @ ..] => {
                let timeout = Some(Duration::from_millis(millis.parse().expect("a number")));
                let to = to.first().map(|name| self.address_of(name).expect("a member"));
                let outcome = match operation {
                    "flush" => self.channel.flush(timeout).await,
                    _ => self.channel.confirm_delivery(to, timeout).await,
                };
                let outcome = outcome.expect("the stack has RSVP");
                let names = |members: &[Address]| {
                    let mut names: Vec<_> =
                        members.iter().filter_map(|m| self.channel.name_of(*m)).collect();
                    names.sort();
                    names.join(",")
                };
                emit(&format!(
                    "outcome acknowledged={} missing={}",
                    names(&outcome.acknowledged),
                    names(&outcome.missing)
                ));
            }
            ["ignore", ref names @ ..] => {
                let traffic_log = self.traffic_log();
                self.partition_filter.ignore(names.iter().map(|name| traffic_log.known[*name]));
            }
            // Sends a unicast to a member that may be outside the current view.
            ["beyond", to, text] => {
                let to = self.traffic_log().known[to];
                if let Err(e) = self.channel.send(Message::unicast(to, text.to_owned())).await {
                    emit(&format!("refused {text}: {e}"));
                }
            }
            ["mcastn", times, size] => self.load("all", number(times), number(size)).await,
            ["ucastn", to, times, size] => self.load(to, number(times), number(size)).await,
            ["zones"] => {
                let view = self.channel.view();
                let zones = view.members().iter().map(|m| view.metadata(*m, "zone").unwrap_or("-"));
                emit(&format!("zones {}", zones.collect::<Vec<_>>().join(",")));
            }
            ["pause"] => drop(self.paused.send_replace(true)),
            ["resume"] => drop(self.paused.send_replace(false)),
            ["expect", kind, from, count] => {
                let expected = (kind == "multicast", from.to_owned(), number(count));
                self.traffic_log().expected.push(expected);
                self.report_complete_streams(kind == "multicast");
            }
            ["state", size] => {
                let state = test_payload(0, number(size) as usize, self.channel.name(), "state");
                let summary = single_payload_summary(&state);
                // A requester may fetch the state as soon as the line is printed.
                self.traffic_log().state = state;
                emit(&format!("state {summary}"));
            }
            ["fetch", from] => {
                let fetched =
                    self.channel.fetch_state(self.address_of(from), Duration::from_secs(60));
                let state = fetched.await.expect("a state").expect("another member provides it");
                emit(&format!("state {}", single_payload_summary(state.bytes())));
            }
            // Like `fetch`, but reports a failure instead of panicking.
            ["tries", from] => {
                let request =
                    self.channel.fetch_state(self.address_of(from), Duration::from_secs(60));
                match request.await {
                    Ok(state) => emit(&format!("tried {}", state.map_or(0, |s| s.bytes().len()))),
                    Err(e) => emit(&format!("tried and failed: {e}")),
                }
            }
            ["tally"] => self.report(),
            ["kept"] => emit(&format!("kept {}", self.retained_bytes().await)),
            ["counter", name] => emit(&format!("counter {}", self.counter(name).await)),
            ["credits"] => self.credits().await,
            ["memory"] => emit(&format!("memory {}", resident_bytes())),
            _ => emit(&format!("unknown command {}", words.join(" "))),
        }
    }

    /// Returns the address of the named member, or `None` if it is not in the current view.
    fn address_of(&self, name: &str) -> Option<Address> {
        let view = self.channel.view();
        let is = |m: &Address| self.channel.name_of(*m).as_deref() == Some(name);
        view.members().iter().copied().find(is)
    }

    async fn send_message(&self, m: Message) {
        self.channel.send(m).await.expect("the channel is open");
    }

    async fn load(&self, to: &str, times: u64, size: u64) {
        for _ in 0..times {
            self.send(to, size as usize).await;
        }
    }

    async fn send(&self, to: &str, size: usize) {
        let next = self.traffic_log().sent.entry(to.to_owned()).or_default().messages;
        let payload = test_payload(next, size, self.channel.name(), to);
        let m = match to {
            "all" => Message::multicast(payload.clone()),
            _ => match self.address_of(to) {
                Some(to) => Message::unicast(to, payload.clone()),
                None => return,
            },
        };
        match self.channel.send(m).await {
            // The destination left while the message waited for credit.
            Err(SendError::NotMember(_)) => return,
            sent => sent.expect("the channel is open"),
        }
        self.traffic_log().sent.entry(to.to_owned()).or_default().add(&payload);
    }

    /// Repeatedly sends one multicast and one unicast to each member of `to`, `pause` ms apart.
    async fn send_periodically(
        self,
        pause: u64,
        size: usize,
        to: Vec<String>,
        stop: watch::Receiver<bool>,
    ) {
        while !*stop.borrow() {
            self.send("all", size).await;
            for member in &to {
                self.send(member, size).await;
            }
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    async fn read(self, mut events: Events) {
        let mut paused = self.paused.subscribe();
        loop {
            paused.wait_for(|p| !p).await.expect("the sender is alive");
            match events.next().await {
                Some(Event::Message(m)) => self.received(&m),
                Some(Event::View(v)) => {
                    self.names_known(v.members()).await;
                    let names: Vec<String> = v.members().iter().map(|m| self.name(*m)).collect();
                    let pairs = names.iter().cloned().zip(v.members().iter().copied());
                    self.traffic_log().known.extend(pairs);
                    let kind = if v.is_merge() { "merge" } else { "view" };
                    emit(&format!("{kind} {} {}", v.id().id, names.join(",")));
                }
                Some(Event::StateRequested(r)) => {
                    let state = self.traffic_log().state.clone();
                    tokio::spawn(async move {
                        if let Err(e) = r.send(state).await {
                            emit(&format!("failed to provide state: {e}"));
                        }
                    });
                }
                Some(Event::FlushIncomplete { of, .. }) => {
                    let traffic_log = self.traffic_log();
                    for (name, _) in traffic_log.known.iter().filter(|(_, m)| of.contains(m)) {
                        emit(&format!("flush incomplete {name}"));
                    }
                }
                Some(other) => emit(&format!("event {other:?}")),
                None => return emit("closed"),
            }
        }
    }

    /// Waits for the names of `members`, which a joining member may learn just after its first
    /// view.
    async fn names_known(&self, members: &[Address]) {
        for _ in 0..1_000 {
            if members.iter().all(|m| self.channel.name_of(*m).is_some()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn name(&self, m: Address) -> String {
        self.channel.name_of(m).unwrap_or_else(|| "null".into())
    }

    fn received(&self, m: &Message) {
        let (Some(from), Some(payload)) = (m.source(), m.bytes()) else { return };
        let multicast = m.dest().is_none();
        if payload.is_empty() {
            return;
        }
        if payload.len() < PRINTED_SIZE_LIMIT {
            let kind = if multicast { "multicast" } else { "unicast" };
            let oob = if m.flags().contains(Flags::OOB) { " (oob)" } else { "" };
            let text = m.text().unwrap_or("no text");
            return emit(&format!("{kind} {} {text}{oob}", self.name(from)));
        }
        let mut traffic_log = self.traffic_log();
        let streams =
            if multicast { &mut traffic_log.multicasts } else { &mut traffic_log.unicasts };
        streams.entry(from).or_default().add(payload);
        drop(traffic_log);
        self.report_complete_streams(multicast);
    }

    /// Reports the streams that have reached their expected length.
    fn report_complete_streams(&self, multicast: bool) {
        let mut traffic_log = self.traffic_log();
        let TrafficLog { multicasts, unicasts, expected, .. } = &mut *traffic_log;
        if expected.is_empty() {
            return;
        }
        let (streams, kind) =
            if multicast { (multicasts, "multicast") } else { (unicasts, "unicast") };
        expected.retain(|(is_multicast, from, count)| {
            let is_complete = |(m, s): &(&Address, &StreamStats)| {
                s.messages >= *count && self.channel.name_of(**m).as_ref() == Some(from)
            };
            let found = streams.iter().find(is_complete).filter(|_| *is_multicast == multicast);
            if let Some((_, stream)) = found {
                emit(&format!("got {kind} {from} {}", stream.show()));
            }
            found.is_none()
        });
    }

    fn report(&self) {
        let traffic_log = self.traffic_log();
        for (kind, streams) in
            [("multicast", &traffic_log.multicasts), ("unicast", &traffic_log.unicasts)]
        {
            for (m, s) in streams {
                emit(&format!("tally {kind} {} {}", self.name(*m), s.show()));
            }
        }
        for (to, s) in &traffic_log.sent {
            emit(&format!("sent {to} {}", s.show()));
        }
    }

    /// Prints the number of waits for credit and their average duration in microseconds, by
    /// protocol.
    async fn credits(&self) {
        let all = self.channel.inspect().await.expect("the channel is open").counters;
        let of = |protocol: &str, name: &str| {
            all.iter().find(|c| c.0 == protocol && c.1 == name).map_or(0, |c| c.2)
        };
        for protocol in ["MFC", "UFC"] {
            let blockings = of(protocol, "number_of_blockings");
            let average = of(protocol, "average_time_blocked_us");
            emit(&format!("credits {protocol} {blockings} {average}"));
        }
    }

    /// Returns the sum of all counters with this name.
    async fn counter(&self, name: &str) -> u64 {
        let all = self.channel.inspect().await.expect("the channel is open").counters;
        all.iter().filter(|c| c.1 == name).map(|c| c.2).sum()
    }

    /// Returns the number of bytes retained for retransmission.
    async fn retained_bytes(&self) -> u64 {
        let all = self.channel.inspect().await.expect("the channel is open").counters;
        let is =
            |c: &&(String, String, u64)| c.0.starts_with("NAKACK") && c.1 == "size_of_all_messages";
        all.iter().find(is).expect("a reliable protocol").2
    }
}

/// Returns the anonymous resident memory of this process, in bytes.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|l| l.strip_prefix("RssAnon:"));
    let kb = line.and_then(|l| l.split_whitespace().next()).map_or(0, number);
    kb * 1024
}
