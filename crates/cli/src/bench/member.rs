//! The worker process of `mcast`: a member that joins, waits for the others, then sends and
//! receives multicasts in rounds.
//!
//! A *worker* is a child process of `rgroups bench`, the *parent*. The parent sends it an
//! `Instruction` on standard input for each *round* (one measured repetition of the workload), and
//! it responds with `Report`s on standard output.

use super::load::{
    Instruction, Measurements, Report, Round, RoundVerifier, write_final_message, write_message,
};
use super::machine;
use super::process::{instructions, send_report};
use super::workers::with_order;
use crate::args::{BenchMemberArgs, Transport};
use crate::{join, members};
use bytes::{Bytes, BytesMut};
use rgroups::{Address, Channel, ChannelBuilder, Config, ConfigError, Event, Events, Message};
use std::time::{Duration, Instant};

/// Maximum number of events consumed at a time.
const BATCH: usize = 512;
/// Size in bytes of the buffers from which payloads are split, to avoid an allocation per message.
const SLAB: usize = 256 * 1024;
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Number of messages that a sender sends between checks of the deadline.
const DEADLINE_CHECK_EVERY: u64 = 64;

/// The stack counters that count retransmissions.
const RETRANSMIT_COUNTERS: [&str; 2] = ["retransmissions", "num_xmits"];

/// Runs the worker until its parent exits.
pub(super) async fn run(a: &BenchMemberArgs) -> Result<(), String> {
    let (ch, mut events) = builder(a)?
        .connect(&a.cluster)
        .await
        .map_err(|e| format!("cannot join the benchmark cluster: {e}"))?;
    let mut instructions = instructions();
    let members = await_members(a.nodes, &ch, &mut events).await?;
    send_report(&Report::Ready { at: None });
    while let Some(instruction) = instructions.recv().await {
        match instruction {
            Instruction::MulticastRound(round) => {
                let measurements = run_round(a.index, round, &members, &ch, &mut events).await?;
                send_report(&Report::Done(measurements));
            }
            Instruction::Peers { .. } | Instruction::LatencyRound(_) | Instruction::RpcRound(_) => {
            }
        }
    }
    let _ = ch.close().await;
    Ok(())
}

/// Returns a channel builder with the requested stack and this worker's name.
pub(super) fn builder(a: &BenchMemberArgs) -> Result<ChannelBuilder, String> {
    let hosts: Vec<_> = a.hosts.iter().copied().map(Into::into).collect();
    let config = join::config(a.transport, &hosts, &a.stack);
    let config = config.map_err(|f| f.message().to_owned())?;
    let config = with_loss(config, a).map_err(|e| format!("cannot configure packet loss: {e}"))?;
    let config = with_order(config, a.order)
        .map_err(|e| format!("cannot configure message ordering: {e}"))?;
    Ok(Channel::builder(config).name(name(a.index)))
}

/// Inserts DISCARD above the transport if message loss was requested.
fn with_loss(config: Config, a: &BenchMemberArgs) -> Result<Config, ConfigError> {
    if a.loss <= 0.0 {
        return Ok(config);
    }
    let transport = if a.transport == Transport::Tcp { "TCP" } else { "UDP" };
    config.insert_above(transport, "DISCARD")?.set("DISCARD", "up", &a.loss.to_string())
}

/// Returns the name of the member with this index.
fn name(index: usize) -> String {
    format!("M{index}")
}

/// Waits until all `n` members have joined, and returns their addresses by index.
pub(super) async fn await_members(
    n: usize,
    ch: &Channel,
    events: &mut Events,
) -> Result<Vec<Address>, String> {
    while ch.view().members().len() < n {
        events.next().await.ok_or("cannot wait for members: the channel closed")?;
    }
    let mut addresses = Vec::new();
    for i in 0..n {
        addresses.push(members::resolve(ch, &name(i)).await.map_err(|e| e.message().to_owned())?);
    }
    Ok(addresses)
}

/// Sends and receives the multicasts of one round, and returns this worker's measurements.
async fn run_round(
    index: usize,
    round: Round,
    members: &[Address],
    ch: &Channel,
    events: &mut Events,
) -> Result<Measurements, String> {
    let before = retransmissions(ch).await;
    let (cpu, stats) = (machine::process_cpu_micros(), ch.stats());
    let began = Instant::now();
    let sending = tokio::spawn(send(index < round.senders, round, ch.clone()));
    let slow = if index + 1 == members.len() { round.slow_us } else { 0 };
    let verifier = receive(round, slow, members, ch, events).await?;
    let wall = began.elapsed();
    sending.await.map_err(|e| format!("the sender task failed: {e}"))??;
    let cpu = machine::process_cpu_micros() - cpu;
    let now = ch.stats();
    Ok(Measurements {
        delivered: verifier.delivered,
        bytes: verifier.bytes,
        order: verifier.order,
        wall_us: wall.as_micros() as u64,
        cpu_us: cpu,
        peak_kb: machine::peak_kb(),
        latency: verifier.latency(),
        retransmitted: retransmissions(ch).await.saturating_sub(before),
        datagrams_sent: now.datagrams_sent - stats.datagrams_sent,
        blocked_ms: (now.blocked_on_credits - stats.blocked_on_credits).as_millis() as u64,
        turns: now.turns - stats.turns,
        system_calls: now.system_calls - stats.system_calls,
        ..Measurements::default()
    })
}

async fn retransmissions(ch: &Channel) -> u64 {
    let Some(inspection) = ch.inspect().await else { return 0 };
    let is_retransmit = |name: &String| RETRANSMIT_COUNTERS.contains(&name.as_str());
    inspection.counters.iter().filter(|(_, name, _)| is_retransmit(name)).map(|(_, _, n)| n).sum()
}

/// Multicasts this worker's messages for the round, if `sends` is set.
async fn send(sends: bool, round: Round, ch: Channel) -> Result<(), String> {
    if !sends {
        return Ok(());
    }
    let end = Instant::now() + Duration::from_millis(round.for_ms);
    let mut slab = Slab { rest: BytesMut::new(), size: round.size };
    let mut number = 0;
    loop {
        let more = match round.count {
            Some(count) => number < count,
            None => !number.is_multiple_of(DEADLINE_CHECK_EVERY) || Instant::now() < end,
        };
        if !more {
            break;
        }
        let message = slab.message(|head| write_message(head, round.number, number));
        ch.send(Message::multicast(message))
            .await
            .map_err(|e| format!("cannot send a multicast: {e}"))?;
        number += 1;
    }
    let last = slab.message(|head| write_final_message(head, round.number, number));
    ch.send(Message::multicast(last))
        .await
        .map_err(|e| format!("cannot send the last multicast: {e}"))
}

/// A buffer from which payloads are split.
struct Slab {
    rest: BytesMut,
    size: usize,
}

impl Slab {
    fn message(&mut self, write_message: impl FnOnce(&mut [u8])) -> Bytes {
        if self.rest.len() < self.size {
            self.rest = BytesMut::zeroed(SLAB.max(self.size));
        }
        let mut message = self.rest.split_to(self.size);
        write_message(&mut message);
        message.freeze()
    }
}

/// Receives and verifies messages until every sender's final message has arrived.
async fn receive(
    round: Round,
    slow_us: u64,
    members: &[Address],
    ch: &Channel,
    events: &mut Events,
) -> Result<RoundVerifier, String> {
    let mut verifier = RoundVerifier::new(round)?;
    let mut last_report = Instant::now();
    let mut batch = Vec::with_capacity(BATCH);
    while !verifier.is_complete() {
        if events.next_batch(&mut batch, BATCH).await == 0 {
            return Err("cannot finish the round: the channel closed".to_owned());
        }
        for event in batch.drain(..) {
            match event {
                Event::Message(m) => {
                    let from = m.source();
                    let from = members.iter().position(|a| Some(*a) == from);
                    let from = from.ok_or("received a message from outside the benchmark group")?;
                    verifier.verify(from, m.bytes().map_or(&[], |b| b))?;
                }
                // Views from the startup phase are still queued, so check the current view instead
                // of the event's.
                Event::View(_) => {
                    let view = ch.view();
                    if members.iter().any(|m| !view.contains(*m)) {
                        return Err(format!(
                            "round aborted: a member left; the view is now {view}"
                        ));
                    }
                }
                _ => {}
            }
        }
        if slow_us > 0 {
            tokio::time::sleep(Duration::from_micros(slow_us)).await;
        }
        if last_report.elapsed() >= PROGRESS_INTERVAL {
            last_report = Instant::now();
            send_report(&Report::Progress { delivered: verifier.delivered });
        }
    }
    Ok(verifier)
}
