//! The application that every member runs, in its own process or on a simulated host.

use super::load::{self, Load, Progress};
use super::victim::{self, Cell, ECHO, Victim};
use anyhow::{Context, Result};
use rgroups::{Address, Availability, Channel, ChannelBuilder};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The names of the members. The first [`VOTERS`] are replicas of the store, and the last is a client.
pub(super) const NAMES: [&str; 4] = ["A", "B", "C", "D"];
pub(super) const VOTERS: usize = 3;

/// An instruction of the scenario to one member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Instruction {
    /// Waits for the full view and for a store with all its voters. Returns [`Reply::Ready`].
    AwaitReady,
    /// Starts the victims that use the store or talk to `peer`.
    StartVictims {
        peer: Address,
        others_leave_cleanly: bool,
    },
    /// Starts [`Victim::Membership`].
    WatchViews {
        healthy: Vec<Address>,
    },
    /// Overloads a method of `server`, and starts [`Victim::Goodput`].
    Overload {
        server: Address,
    },
    Start(Load),
    /// Waits for the end of the victims. Returns [`Reply::Report`].
    Report,
    Shutdown,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    Done,
    Ready { address: Address, store_leader: Address },
    Report(Report),
}

/// The results of one member or of a whole run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) cells: BTreeMap<Victim, Cell>,
    /// The number of operations that the disturbance completed, or of faults that it injected.
    pub(super) progress: u64,
}

/// A running member. Dropping it ends its tasks.
pub(super) struct Member {
    channel: Channel,
    victims: JoinSet<(Victim, Cell)>,
    loads: JoinSet<Result<()>>,
    progress: Progress,
}

impl Member {
    /// Joins as member `index`. The caller has chosen the transport and the cluster key.
    pub(super) async fn join(builder: ChannelBuilder, index: usize, data: &Path) -> Result<Self> {
        let builder = if index < VOTERS {
            builder.voters(VOTERS as u32).data_dir(data.join(NAMES[index]))
        } else {
            builder.store_client()
        };
        let builder = load::serve(builder).serve(ECHO, |_, number| async move { Ok(number) });
        let (channel, mut events) = builder.name(NAMES[index]).connect("interference").await?;
        let mut loads = JoinSet::new();
        loads.spawn(async move {
            while events.next().await.is_some() {}
            Ok(())
        });
        Ok(Self { channel, victims: JoinSet::new(), loads, progress: Progress::default() })
    }

    pub(super) async fn execute(&mut self, instruction: Instruction) -> Result<Reply> {
        let channel = self.channel.clone();
        match instruction {
            Instruction::AwaitReady => return Ok(self.await_ready().await),
            Instruction::StartVictims { peer, others_leave_cleanly } => {
                let guard = channel.lock(channel.name()).lock().await?;
                self.measure(Victim::Lock, victim::hold_lock(guard));
                self.measure(Victim::StoreLeader, victim::watch_store_leader(channel.clone()));
                self.measure(Victim::StoreWrite, victim::write_to_store(channel.clone()));
                self.measure(Victim::Rpc, victim::call(channel.clone(), peer));
                self.measure(Victim::Publish, victim::publish(channel, peer, others_leave_cleanly));
            }
            Instruction::WatchViews { healthy } => {
                self.measure(Victim::Membership, victim::watch_views(channel, healthy));
            }
            Instruction::Overload { server } => {
                self.measure(
                    Victim::Goodput,
                    load::overload(channel, server, self.progress.clone()),
                );
            }
            Instruction::Start(load) => {
                load.start(channel, self.progress.clone(), &mut self.loads).await?;
            }
            Instruction::Report => return self.report().await.map(Reply::Report),
            Instruction::Shutdown => channel.shutdown(Duration::from_secs(10)).await?,
        }
        Ok(Reply::Done)
    }

    async fn await_ready(&self) -> Reply {
        loop {
            if self.channel.view().members().len() == NAMES.len()
                && let Some(store) = self.channel.store_status()
                && store.availability == Availability::Available
                && store.voters.iter().filter(|voter| voter.is_reachable).count() == VOTERS
                && let Some(store_leader) = store.leader
            {
                return Reply::Ready { address: self.channel.address(), store_leader };
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    fn measure(&mut self, victim: Victim, cell: impl Future<Output = Cell> + Send + 'static) {
        self.victims.spawn(async move { (victim, cell.await) });
    }

    async fn report(&mut self) -> Result<Report> {
        let cells = std::mem::take(&mut self.victims).join_all().await;
        while let Some(result) = self.loads.try_join_next() {
            result?.context("a workload failed")?;
        }
        Ok(Report { cells: cells.into_iter().collect(), progress: self.progress.count() })
    }
}
