//! A member process: generates load, reads events and logs both.
//!
//! The test controls the process through `Command`s on its standard input. Each observation is
//! logged as a `Record`, which the checker later compares with those of the other members.

mod coordination;
mod keys;
mod load;
mod log;
mod payload;
mod routes;

use crate::blackbox::record;
use crate::blackbox::record::{MemberId, Notice, Record};
use crate::blackbox::scenario::{LEASE, Ordering, Scenario, Stack, VOTERS};
use anyhow::Result;
use coordination::CoordinationLoad;
use load::Load;
use log::Log;
use rgroups::protocol::StackPlan;
use rgroups::{Address, Channel, Config, Event, Events, View, ViewId};
use routes::RouteLoad;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::{JoinSet, LocalSet, spawn_local};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// The number of tasks that call the channel concurrently.
const CALLERS: u64 = 2;

/// Timers that exclude a silent member after about 3.5 s and merge partitions within seconds.
const TIMERS: [(&str, &str, &str); 6] = [
    ("FD_ALL3", "timeout", "2500ms"),
    ("FD_ALL3", "interval", "500ms"),
    ("VERIFY_SUSPECT2", "timeout", "750ms"),
    ("MERGE3", "min_interval", "500ms"),
    ("MERGE3", "max_interval", "1500ms"),
    ("GMS", "join_timeout", "1s"),
];

/// The argument of a member process.
#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) name: String,
    pub(crate) scenario: Scenario,
    /// The data directory of a voter, which the successive members of a host share. A member
    /// without one is a client of the store.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) load_seed: u64,
    pub(crate) address: SocketAddr,
    pub(crate) hosts: Vec<SocketAddr>,
    pub(crate) multicast_port: u16,
    /// The share of received messages that the member itself discards.
    pub(crate) discard: f64,
    /// Overrides the flow control credit, in bytes.
    pub(crate) credits: Option<u64>,
    pub(crate) log: PathBuf,
}

/// A line on the standard input of a member process. The process exits when the input ends.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Sets the time that the event reader and the permanent subscription spend on each message.
    ReadDelay(Duration),
    /// Replaces the set of addresses that cannot be reached.
    Block(Vec<SocketAddr>),
    /// Starts or stops a stream of multicasts that saturates a slow link.
    BulkLoad(bool),
    /// Stops the load, and logs [`Record::Idle`] when the last call has returned.
    StopLoad,
    /// Sends one synchronous multicast, flushes, and logs [`Record::Idle`].
    Confirm,
    /// Leaves the group and exits.
    Close,
}

/// Runs a member process.
pub(crate) fn main(setup: &str) -> Result<()> {
    // A stopped process would never notice the end of its input.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let filter = std::env::var("RGROUPS_LOG").unwrap_or_else(|_| "info".to_owned());
    let log = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    tracing_subscriber::registry().with(filter.parse::<Targets>()?).with(log).init();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = LocalSet::new().block_on(&runtime, run(serde_json::from_str(setup)?));
    runtime.shutdown_background();
    result
}

async fn run(setup: Setup) -> Result<()> {
    let log = Rc::new(Log::open(&setup.log)?);
    let builder = Channel::builder(config(&setup)?).name(&setup.name).lease(LEASE);
    let builder = match &setup.data_dir {
        Some(dir) => builder.voters(VOTERS as u32).data_dir(dir),
        None => builder.store_client(),
    };
    let builder = if setup.scenario.insecure {
        builder.insecure()
    } else {
        builder.cluster_key(keys::rotating()?)
    };
    let mut builder = routes::serve(builder, Log::open(&setup.log)?);
    let subscription = builder.subscribe::<routes::Payload>(routes::TOPIC);
    let (channel, events) = builder.connect("blackbox").await?;
    log.write(&Record::Connected(member_id(channel.address())));

    let read_delay = Rc::new(Cell::new(Duration::ZERO));
    let reader = spawn_local(read(events, Rc::clone(&log), Rc::clone(&read_delay)));
    spawn_local(watch_views(channel.clone(), Rc::clone(&log)));
    let load = Rc::new(Load::new(channel.clone(), Rc::clone(&log)));
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        callers.spawn_local(Rc::clone(&load).run(setup.load_seed.wrapping_add(caller)));
    }
    callers.spawn_local(Rc::clone(&load).run_bulk());
    let routes = Rc::new(RouteLoad::new(channel.clone(), Rc::clone(&log)));
    spawn_local(Rc::clone(&routes).read(subscription, Rc::clone(&read_delay)));
    spawn_local(Rc::clone(&routes).resubscribe(setup.load_seed));
    callers.spawn_local(Rc::clone(&routes).run(setup.load_seed.wrapping_add(CALLERS)));
    spawn_local(coordination::watch_store(channel.store_statuses()?, Rc::clone(&log)));
    let mut coordination =
        CoordinationLoad::spawn(channel.clone(), Rc::clone(&log), setup.load_seed);

    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = commands.next_line().await? {
        match serde_json::from_str(&line)? {
            Command::ReadDelay(delay) => read_delay.set(delay),
            Command::Block(peers) => channel.admin().block(peers),
            Command::BulkLoad(is_enabled) => load.set_bulk(is_enabled),
            Command::StopLoad => {
                load.stop();
                routes.stop();
                coordination.shutdown().await;
                while callers.join_next().await.transpose()?.is_some() {}
                log.write(&Record::Idle);
            }
            Command::Confirm => {
                load.confirm().await;
                log.write(&Record::Idle);
            }
            Command::Close => {
                routes.stop();
                callers.shutdown().await;
                coordination.shutdown().await;
                log.write(&Record::Closing);
                let ok = channel.close().await.is_ok();
                reader.await?;
                log.write(&Record::Closed { ok });
                break;
            }
        }
    }
    Ok(())
}

fn config(setup: &Setup) -> Result<Config> {
    let hosts = setup.hosts.iter().copied();
    let (mut config, transport) = match setup.scenario.stack {
        Stack::Udp => (Config::udp(), "UDP"),
        Stack::UdpNew => (Config::from_plan(StackPlan::udp_new()), "UDP"),
        Stack::Tcp => (Config::tcp(hosts.map(Into::into)), "TCP"),
        Stack::TcpNew => (Config::from_plan(StackPlan::tcp_new(hosts)), "TCP"),
    };
    config = config.set(transport, "bind_addr", &setup.address.ip().to_string())?;
    config = config.set(transport, "bind_port", &setup.address.port().to_string())?;
    config = match transport {
        "UDP" => config.set("UDP", "mcast_port", &setup.multicast_port.to_string())?,
        _ => config.set("TCPPING", "port_range", "0")?,
    };
    for (protocol, attribute, value) in TIMERS {
        config = config.set(protocol, attribute, value)?;
    }
    if let Some(credits) = setup.credits {
        for protocol in ["MFC", "UFC"] {
            config = config.set(protocol, "max_credits", &credits.to_string())?;
        }
    }
    if setup.discard > 0.0 {
        config = config.insert_above(transport, "DISCARD")?;
        config = config.set("DISCARD", "up", &setup.discard.to_string())?;
    }
    Ok(match setup.scenario.ordering {
        Ordering::Fifo => config,
        Ordering::ViewSynchrony => config.set("GMS", "view_synchrony", "true")?,
        Ordering::Total => config.with_total_order()?,
    })
}

async fn read(mut events: Events, log: Rc<Log>, delay: Rc<Cell<Duration>>) {
    while let Some(event) = events.next().await {
        log.write(&match event {
            Event::Message(message) => {
                if !delay.get().is_zero() {
                    tokio::time::sleep(delay.get()).await;
                }
                let bytes = message.bytes().map_or(&[][..], |bytes| bytes);
                let id = payload::call_id(bytes);
                Record::Deliver {
                    from: message.source().map_or(0, member_id),
                    id,
                    size: message.len(),
                    multicast: message.dest().is_none(),
                    intact: id.is_some_and(|id| payload::generate(id, bytes.len()) == bytes),
                }
            }
            Event::View(view) => Record::View(record::View {
                id: view_id(view.id()),
                members: member_ids(view.members()),
                subgroups: view.subgroups().iter().map(View::members).map(member_ids).collect(),
            }),
            Event::FlushIncomplete { of } => {
                Record::Notice(Notice::FlushIncomplete(member_ids(&of)))
            }
            Event::NotSynchronous { .. } => Record::Notice(Notice::NotSynchronous),
            Event::Rejoining { .. } => Record::Notice(Notice::Rejoining),
            _ => continue,
        });
    }
}

async fn watch_views(channel: Channel, log: Rc<Log>) {
    let mut views = channel.views();
    while let Some(view) = views.next().await {
        log.write(&Record::Installed(view.id().id));
    }
}

fn member_id(address: Address) -> MemberId {
    (address.to_bits() >> 96) as MemberId
}

fn member_ids(addresses: &[Address]) -> Vec<MemberId> {
    addresses.iter().copied().map(member_id).collect()
}

fn view_id(id: ViewId) -> record::ViewId {
    record::ViewId { number: id.id, creator: member_id(id.creator) }
}
