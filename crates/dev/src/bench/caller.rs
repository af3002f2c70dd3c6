//! The worker process of `bench rtt` (unicast round trips) and `bench rsvp` (synchronous
//! multicasts): a member that makes these calls one at a time, or replies to them.

use super::load::{Instruction, LatencyRound, Measurements, Report, histogram, recorded};
use super::member::{await_members, builder};
use super::process::{instructions, send_report};
use super::{machine, publisher};
use crate::args::{BenchMemberArgs, Level};
use bytes::{Bytes, BytesMut};
use rgroups::{AckOptions, Address, Channel, Event, Events, Message, SyncLevel};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// First byte of a message that must be echoed.
const ECHO: u8 = 0;
/// First byte of a message that needs no reply.
const ONE_WAY: u8 = 1;
/// First byte of the message that ends the round.
const END_OF_ROUND: u8 = 2;

type Latencies = hdrhistogram::Histogram<u64>;

/// Runs the worker until its parent exits.
pub(super) async fn run(a: &BenchMemberArgs) -> Result<(), String> {
    let (ch, events) = builder(a)?
        .connect(&a.cluster)
        .await
        .map_err(|e| format!("cannot join the benchmark cluster: {e}"))?;
    serve(a, ch, events).await
}

/// Like [`run`], but on a single thread that drives the member's event loop (`pump`) whenever the
/// application waits. The tokio runtime handles instructions and timers on its own threads.
pub(super) async fn run_pumped(a: &BenchMemberArgs) -> Result<(), String> {
    const PUMP_TIMEOUT: Duration = Duration::from_millis(10);
    let a = a.clone();
    let work = tokio::task::spawn_blocking(move || {
        let (mut pump, events) = builder(&a)?
            .connect_pumped(&a.cluster)
            .map_err(|e| format!("cannot join the benchmark cluster: {e}"))?;
        while pump.channel().is_none() && pump.pump(PUMP_TIMEOUT) {}
        let mut serving =
            pin!(serve(&a, pump.channel().ok_or("failed to join the benchmark cluster")?, events));
        loop {
            if let Poll::Ready(done) =
                serving.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                return done;
            }
            if !pump.pump(PUMP_TIMEOUT) {
                return Ok(());
            }
        }
    });
    work.await.map_err(|e| format!("the worker task failed: {e}"))?
}

async fn serve(a: &BenchMemberArgs, ch: Channel, mut events: Events) -> Result<(), String> {
    let mut instructions = instructions();
    let members = await_members(a.nodes, &ch, &mut events).await?;
    let topic = ch.topic::<String>("calls");
    let mut subscription = topic.subscribe().await;
    send_report(&Report::Ready);
    while let Some(instruction) = instructions.recv().await {
        let Instruction::LatencyRound(calls) = instruction else { continue };
        let (cpu, began) = (machine::process_cpu_micros(), Instant::now());
        let latency = match a.index {
            0 if calls.topic => {
                let publishing = publisher::publish(calls, members.len(), &topic);
                Some(tokio::try_join!(publishing, publisher::consume(&mut subscription))?.0)
            }
            _ if calls.topic => publisher::consume(&mut subscription).await.map(|()| None)?,
            0 => Some(call(calls, &members, &ch, &mut events).await?),
            _ => echo(&ch, &mut events).await.map(|()| None)?,
        };
        send_report(&Report::Done(Measurements {
            delivered: calls.count,
            wall_us: began.elapsed().as_micros() as u64,
            cpu_us: machine::process_cpu_micros() - cpu,
            peak_kb: machine::peak_kb(),
            latency: latency.as_ref().map(recorded).unwrap_or_default(),
            ..Measurements::default()
        }));
    }
    let _ = ch.close().await;
    Ok(())
}

/// Makes the calls of a round; runs in process 0.
async fn call(
    calls: LatencyRound,
    members: &[Address],
    ch: &Channel,
    events: &mut Events,
) -> Result<Latencies, String> {
    let first = |b: u8| {
        let mut m = BytesMut::zeroed(calls.size);
        m[0] = b;
        m.freeze()
    };
    let timeout = Duration::from_millis(calls.timeout_ms);
    let latencies = match calls.level.map(SyncLevel::from) {
        None => {
            let to = *members
                .get(1)
                .ok_or("cannot measure round trips: the view has no other member")?;
            round_trips(calls.count, to, &first(ECHO), timeout, ch, events).await?
        }
        Some(level) => {
            let sync = AckOptions::default().with_level(level).with_timeout(timeout);
            let sending = synchronous(calls.count, first(ONE_WAY), sync, members.len(), ch.clone());
            // The sender also receives its own multicasts and acknowledges them only when it
            // consumes them. It must therefore keep consuming events, or its sends would never
            // complete.
            consume_until_done(sending, events).await?
        }
    };
    ch.send(Message::multicast(first(END_OF_ROUND)))
        .await
        .map_err(|e| format!("cannot send the end-of-round message: {e}"))?;
    Ok(latencies)
}

impl From<Level> for SyncLevel {
    fn from(level: Level) -> Self {
        match level {
            Level::Receive => SyncLevel::OnReceive,
            Level::Contiguous => SyncLevel::OnContiguous,
            Level::Deliver => SyncLevel::OnDeliver,
        }
    }
}

async fn round_trips(
    count: u64,
    to: Address,
    message: &Bytes,
    timeout: Duration,
    ch: &Channel,
    events: &mut Events,
) -> Result<Latencies, String> {
    let mut latencies = histogram().ok_or("cannot allocate the latency histogram")?;
    // Reuse one timer: creating one per call would wake the runtime.
    let mut deadline = pin!(tokio::time::sleep(timeout));
    for n in 0..count {
        let began = Instant::now();
        let replied = async {
            let sent = ch.send(Message::unicast(to, message.clone())).await;
            sent.map_err(|e| format!("cannot send a round-trip message: {e}"))?;
            loop {
                match events.next().await {
                    Some(Event::Message(m)) if m.source() == Some(to) => return Ok(()),
                    Some(_) => {}
                    None => return Err("cannot finish the round: the channel closed".to_owned()),
                }
            }
        };
        deadline.as_mut().reset((began + timeout).into());
        tokio::select! {
            replied = replied => replied?,
            () = &mut deadline => return Err(format!("round trip {n} timed out after {timeout:?}")),
        }
        latencies.saturating_record(began.elapsed().as_nanos() as u64);
    }
    Ok(latencies)
}

/// Sends `count` synchronous multicasts in sequence and returns their latencies.
async fn synchronous(
    count: u64,
    message: Bytes,
    sync: AckOptions,
    members: usize,
    ch: Channel,
) -> Result<Latencies, String> {
    let mut latencies = histogram().ok_or("cannot allocate the latency histogram")?;
    for n in 0..count {
        let began = Instant::now();
        let outcome = ch.send_and_wait(Message::multicast(message.clone()), sync.clone()).await;
        let outcome = outcome.map_err(|e| format!("synchronous multicast {n} failed: {e}"))?;
        if outcome.acknowledged.len() != members {
            return Err(format!("multicast {n} was not acknowledged by all members: {outcome:?}"));
        }
        latencies.saturating_record(began.elapsed().as_nanos() as u64);
    }
    Ok(latencies)
}

async fn consume_until_done(
    sending: impl Future<Output = Result<Latencies, String>>,
    events: &mut Events,
) -> Result<Latencies, String> {
    let mut sending = pin!(sending);
    loop {
        tokio::select! {
            done = &mut sending => return done,
            event = events.next() => {
                if event.is_none() {
                    return Err("cannot finish the round: the channel closed".to_owned());
                }
            }
        }
    }
}

/// Echoes requests until the round ends; runs in all processes except 0.
async fn echo(ch: &Channel, events: &mut Events) -> Result<(), String> {
    loop {
        let Some(event) = events.next().await else {
            return Err("cannot finish the round: the channel closed".to_owned());
        };
        let Event::Message(m) = event else { continue };
        let (Some(bytes), Some(from)) = (m.bytes(), m.source()) else { continue };
        match bytes.first() {
            Some(&ECHO) => {
                let sent = ch.send(Message::unicast(from, bytes.clone())).await;
                sent.map_err(|e| format!("cannot send a round-trip message: {e}"))?;
            }
            Some(&END_OF_ROUND) => return Ok(()),
            _ => {}
        }
    }
}
