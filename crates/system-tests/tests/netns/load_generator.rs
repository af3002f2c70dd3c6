//! A lightweight member process that multicasts numbered messages at a fixed rate and checks the
//! sequence numbers it receives. It prints only summaries, so output does not limit the rate.

use rgroups::{Address, Channel, Config, Event, Events, Message};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::watch;

/// The size of a message in bytes.
const SIZE: usize = 100;

/// Interval at which due messages are sent.
const TICK: Duration = Duration::from_millis(5);

/// Statistics of the messages from one sender.
#[derive(Clone, Copy)]
struct SenderStats {
    messages: u64,
    last: u64,
    /// How often a sequence number did not follow its predecessor.
    breaks: u64,
}

type SharedStats = Arc<Mutex<BTreeMap<Address, (String, SenderStats)>>>;

fn config(transport: &str, settings: &[&str]) -> Config {
    let config = if transport == "udp" { Config::udp() } else { Config::tcp([]) };
    settings.iter().fold(config, |config, setting| {
        let (name, value) = setting.split_once('=').expect("NAME=VALUE");
        let (protocol, attribute) = name.split_once('.').expect("PROTOCOL.ATTRIBUTE");
        config.set(protocol, attribute, value).expect("a setting")
    })
}

/// Executes commands from standard input: `go` starts sending, `quiet` stops it, and `tally` prints
/// the statistics. At EOF the member stops sending and leaves.
///
/// The arguments are the transport, the name, the messages per second, and settings of the form
/// `PROTOCOL.ATTRIBUTE=VALUE`.
pub(crate) async fn run(words: &[&str]) {
    let [transport, name, rate, settings @ ..] = words else {
        panic!("invalid arguments: {words:?}")
    };
    let rate: f64 = rate.parse().expect("a number");
    let builder = Channel::builder(config(transport, settings)).name(*name);
    let (channel, events) = builder.connect("demo").await.expect("a group to join");
    let stats = SharedStats::default();
    let reader = tokio::spawn(read(channel.clone(), events, stats.clone()));
    let (stop, stopped) = watch::channel(false);
    let mut sender = None;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    loop {
        let line = lines.next_line().await.ok().flatten();
        match line.as_deref() {
            Some("go") => sender = Some(tokio::spawn(send(channel.clone(), rate, stopped.clone()))),
            Some("tally") => print_stats(&stats),
            _ => {
                if let Some(sender) = sender.take() {
                    stop.send_replace(true);
                    let sent = sender.await.expect("sending does not fail");
                    emit(&json!({"type": "sent", "messages": sent}));
                }
            }
        }
        if line.is_none() {
            break;
        }
    }
    channel.close().await.expect("the member leaves");
    reader.await.expect("reading does not fail");
    print_stats(&stats);
}

fn emit(line: &serde_json::Value) {
    println!("{line}");
}

fn print_stats(stats: &SharedStats) {
    for (name, n) in stats.lock().unwrap_or_else(PoisonError::into_inner).values() {
        let (messages, last, breaks) = (n.messages, n.last, n.breaks);
        emit(&json!({
            "type": "tally", "from": name, "messages": messages, "last": last, "breaks": breaks,
        }));
    }
}

async fn send(channel: Channel, rate: f64, stop: watch::Receiver<bool>) -> u64 {
    let (began, mut next) = (Instant::now(), 0u64);
    while !*stop.borrow() {
        while (next as f64) < began.elapsed().as_secs_f64() * rate && !*stop.borrow() {
            let mut payload = vec![0; SIZE];
            payload[..8].copy_from_slice(&next.to_be_bytes());
            channel.send(Message::multicast(payload)).await.expect("the channel is open");
            next += 1;
        }
        tokio::time::sleep(TICK).await;
    }
    next
}

async fn read(channel: Channel, mut events: Events, stats: SharedStats) {
    while let Some(ev) = events.next().await {
        match ev {
            Event::View(v) => {
                channel.names_known(&v).await;
                let name = |m: &Address| channel.name_of(*m).unwrap_or_default();
                let members: Vec<String> = v.members().iter().map(name).collect();
                emit(&json!({"type": "view", "members": members, "merge": v.is_merge()}));
            }
            Event::Message(m) => {
                let (Some(from), Some(payload)) = (m.source(), m.bytes()) else { continue };
                let Some(number) = payload.first_chunk() else { continue };
                let number = u64::from_be_bytes(*number);
                let mut stats = stats.lock().unwrap_or_else(PoisonError::into_inner);
                let (_, n) = stats.entry(from).or_insert_with(|| {
                    let name = channel.name_of(from).unwrap_or_default();
                    (name, SenderStats { messages: 0, last: number.wrapping_sub(1), breaks: 0 })
                });
                n.breaks += u64::from(n.last.wrapping_add(1) != number);
                (n.messages, n.last) = (n.messages + 1, number);
            }
            _ => {}
        }
    }
}
