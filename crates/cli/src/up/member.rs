//! A member of `up`: joins, multicasts at a steady rate, reports events and follows instructions.

use super::{Instruction, Report, ResolvedView};
use crate::args::UpMemberArgs;
use crate::failure::Failure;
use crate::signals::Signals;
use crate::{join, output, store_terms};
use futures_util::{Stream, StreamExt};
use rgroups::{Channel, Config, Event, Events, Message, View};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::mpsc;

/// Interval between reports of the traffic counters.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The pause before each read of a slow member.
const SLOW_READ_INTERVAL: Duration = Duration::from_millis(100);
/// The same for [`BULK_TOPIC`]. It is longer, so that most of the backlog stays in that topic.
const SLOW_BULK_READ_INTERVAL: Duration = Duration::from_secs(1);
/// The size and the interval of the messages that exhaust the credit of a slow member.
const LOAD: (usize, Duration) = (48_000, Duration::from_millis(2));

/// The topic to which each member publishes its number of multicasts.
const TICKS_TOPIC: &str = "ticks";
/// The topic that carries the load on a slow member.
const BULK_TOPIC: &str = "bulk";

/// The settings of one member.
#[derive(Clone, Debug)]
pub(crate) struct MemberSettings {
    pub(crate) name: String,
    pub(crate) cluster: String,
    pub(crate) config: Config,
    /// The interval between multicasts; zero disables sending.
    pub(crate) every: Duration,
    /// The number of voters of the store.
    pub(crate) voters: u32,
}

/// Runs the hidden `up-member` command, which reads instructions from standard input and writes
/// reports to standard output. Exits when its parent does.
pub(crate) async fn run(a: &UpMemberArgs) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let member = MemberSettings {
        name: a.name.clone(),
        cluster: a.cluster.clone(),
        config: join::config(a.transport, &a.hosts, &a.stack)?,
        every: a.every,
        voters: a.voters,
    };
    let (instruction_tx, instructions) = mpsc::channel(16);
    let (reports, mut report_rx) = mpsc::channel(256);
    tokio::spawn(async move {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let Ok(instruction) = serde_json::from_str::<Instruction>(&line) else { continue };
            if instruction_tx.send(instruction).await.is_err() {
                return;
            }
        }
        // The parent has exited, so leave.
        let _ = instruction_tx.send(Instruction::Leave).await;
    });
    let work = tokio::spawn(serve(member, instructions, reports));
    let mut code = 0;
    loop {
        tokio::select! {
            report = report_rx.recv() => match report {
                Some(r) => match serde_json::to_string(&r) {
                    Ok(line) => output::line(&line),
                    Err(e) => return Err(Failure::run(format!("cannot encode a status report for `rgroups up`: {e}"))),
                },
                None => break,
            },
            // Ctrl-C in a terminal signals the parent and all members. Only record the exit code
            // here, and leave when the parent sends the instruction to do so.
            c = signals.next() => code = c,
        }
    }
    work.await.map_err(|e| Failure::run(format!("the member stopped unexpectedly: {e}")))?;
    Ok(if code == 130 { 0 } else { code })
}

/// Runs a member until it is instructed to leave, and reports how it ended.
pub(crate) async fn serve(
    m: MemberSettings,
    mut instructions: mpsc::Receiver<Instruction>,
    reports: mpsc::Sender<Report>,
) {
    let began = Instant::now();
    let builder = Channel::builder(m.config.clone()).name(m.name.as_str());
    #[cfg(feature = "store")]
    let builder = builder.voters(m.voters);
    let (ch, events) = match builder.connect(&m.cluster).await {
        Ok(joined) => joined,
        Err(e) => {
            let _ = reports.send(Report::Failed { reason: e.to_string() }).await;
            return;
        }
    };
    let ms = began.elapsed().as_millis() as u64;
    let address = physical_address(&ch).await;
    let joined = Report::Joined { address, ms };
    if reports.send(joined).await.is_ok() {
        participate(&ch, events, &m, &mut instructions, &reports).await;
    }
    let clean = ch.close().await.is_ok();
    let _ = reports.send(Report::Left { clean }).await;
}

/// Multicasts and reports events until the member is instructed to leave or its channel closes.
async fn participate(
    ch: &Channel,
    mut events: Events,
    m: &MemberSettings,
    instructions: &mut mpsc::Receiver<Instruction>,
    reports: &mpsc::Sender<Report>,
) {
    let idle = m.every.is_zero();
    let send_interval = if idle { Duration::from_secs(3600) } else { m.every };
    let mut send_timer = tokio::time::interval(send_interval);
    send_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut report_timer = tokio::time::interval(REPORT_INTERVAL);
    let (mut sent, mut delivered, mut reported) = (0u64, 0u64, (0, 0));
    let (mut slow_reads, mut load) = (Pace::new(SLOW_READ_INTERVAL), Pace::new(LOAD.1));
    let mut slow_bulk_reads = Pace::new(SLOW_BULK_READ_INTERVAL);
    let payload = "x".repeat(LOAD.0);
    let (ticks, bulk) = (ch.topic::<u64>(TICKS_TOPIC), ch.topic::<String>(BULK_TOPIC));
    let (mut tick_items, mut bulk_items) = (ticks.subscribe().await, bulk.subscribe().await);
    let Some(mut roles) = store_roles(ch) else { return };
    let mut reported_role = "";
    loop {
        tokio::select! {
            () = load.tick(), if load.is_active() => {
                // A topic takes only a share of the credit. Raw messages take the rest.
                let _ = bulk.try_publish(&payload);
                sent += u64::from(ch.try_send(Message::multicast(payload.clone())).is_ok());
            }
            Some(_) = tick_items.next() => {}
            Some(_) = async {
                slow_bulk_reads.tick().await;
                bulk_items.next().await
            } => {}
            ev = async {
                if ch.is_open() {
                    slow_reads.tick().await;
                }
                events.next().await
            } => match ev {
                Some(Event::View(v)) => {
                    output::await_names(ch, &v).await;
                    if reports.send(Report::View(resolve_view(ch, &v))).await.is_err() {
                        return;
                    }
                }
                Some(Event::Message(_)) => delivered += 1,
                Some(Event::Suspected { member, by, reason }) => {
                    let name = |m| output::member(ch, m);
                    let r = Report::Suspected { suspect: name(member), by: name(by), reason };
                    if reports.send(r).await.is_err() {
                        return;
                    }
                }
                Some(_) => {}
                None => return,
            },
            Some(role) = roles.next() => {
                if role != reported_role {
                    reported_role = role;
                    if reports.send(Report::Role { role: role.to_owned() }).await.is_err() {
                        return;
                    }
                }
            }
            _ = send_timer.tick(), if !idle => {
                // Under backpressure, skip the message instead of queueing it.
                if ch.try_send(Message::multicast(format!("{} {sent}", m.name))).is_ok() {
                    sent += 1;
                }
            }
            _ = report_timer.tick() => if reported != (sent, delivered) {
                reported = (sent, delivered);
                let _ = ticks.try_publish(&sent);
                if reports.send(Report::Traffic { sent, delivered }).await.is_err() {
                    return;
                }
            },
            instruction = instructions.recv() => match instruction {
                Some(Instruction::Block { peers }) => ch.admin().block(peers),
                Some(Instruction::Slow { time }) => {
                    slow_reads.start(time);
                    slow_bulk_reads.start(time);
                }
                Some(Instruction::Load { time }) => load.start(time),
                Some(Instruction::Leave) | None => return,
            },
        }
    }
}

/// Returns this member's role in each status of the store, or `None` if the store cannot be watched.
#[cfg(feature = "store")]
fn store_roles(ch: &Channel) -> Option<impl Stream<Item = &'static str>> {
    let statuses = ch.store_statuses().ok()?;
    Some(statuses.map(|status| store_terms::role(ch, &status)))
}

#[cfg(not(feature = "store"))]
fn store_roles(_ch: &Channel) -> Option<impl Stream<Item = &'static str>> {
    Some(futures_util::stream::empty())
}

/// A ticker that runs for a limited time.
struct Pace {
    interval: tokio::time::Interval,
    started: Instant,
    duration: Duration,
}

impl Pace {
    fn new(period: Duration) -> Self {
        let mut interval = tokio::time::interval(period);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self { interval, started: Instant::now(), duration: Duration::ZERO }
    }

    fn start(&mut self, duration: Duration) {
        (self.started, self.duration) = (Instant::now(), duration);
    }

    fn is_active(&self) -> bool {
        self.started.elapsed() < self.duration
    }

    /// Waits for the next tick, or returns at once if the time is over. Cancel safe.
    async fn tick(&mut self) {
        if self.is_active() {
            self.interval.tick().await;
        }
    }
}

/// Returns the address on which this member's transport receives.
async fn physical_address(ch: &Channel) -> Option<SocketAddr> {
    let addresses = ch.inspect().await?.physical;
    addresses.into_iter().find(|(m, _)| *m == ch.address()).map(|(_, at)| at)
}

fn resolve_view(ch: &Channel, v: &View) -> ResolvedView {
    ResolvedView {
        text: output::view(ch, v),
        id: v.id().id,
        members: v.members().iter().map(|m| output::member(ch, *m)).collect(),
        merge: v.is_merge(),
    }
}
