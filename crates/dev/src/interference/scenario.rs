//! One run: starts a group and its victims, applies a disturbance, and collects the results.

use super::Disturbance;
use super::load::Load;
use super::member::{Instruction, NAMES, Reply, Report, VOTERS};
use super::victim::WINDOW;
use anyhow::{Context, Result, bail, ensure};
use rgroups::Address;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The rate of every link in each direction, in bits per second.
const LINK_RATE: u64 = 100_000_000;
const SLOW_LINK_RATE: u64 = 5_000_000;
/// The time in which a member must join or execute an instruction.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Hosts that run one member each. A member is identified by its index in [`NAMES`].
pub(super) trait Cluster {
    /// Starts a member in place of the host's previous one, and waits until it has joined.
    async fn start(&mut self, member: usize) -> Result<()>;
    async fn execute(&mut self, member: usize, instruction: Instruction) -> Result<Reply>;
    /// Stops a member for `duration`, and returns when it runs again.
    async fn freeze(&mut self, member: usize, duration: Duration) -> Result<()>;
    fn set_link_rate(&mut self, member: usize, bits_per_second: u64) -> Result<()>;
}

/// Runs `disturbance` beside all victims. Fails if the run itself did not work.
pub(super) async fn run(cluster: &mut impl Cluster, disturbance: Disturbance) -> Result<Report> {
    let roles = start_group(cluster).await?;
    let healthy = roles.healthy(disturbance);
    start_victims(cluster, &roles, disturbance).await?;
    let faults = disturb(cluster, &roles, disturbance).await?;

    let mut total = Report { progress: faults, ..Report::default() };
    for member in healthy {
        let Reply::Report(report) = instruct(cluster, member, Instruction::Report).await? else {
            bail!("{} sent no report", NAMES[member]);
        };
        total.progress += report.progress;
        for (victim, cell) in report.cells {
            total.cells.entry(victim).or_default().merge(cell);
        }
    }
    ensure!(disturbance == Disturbance::Calm || total.progress > 0, "the disturbance did nothing");
    Ok(total)
}

/// The part that each member plays, which depends on the store's election.
struct Roles {
    /// The store leader. It runs victims, and sends most of the load, which is their worst case.
    leader: usize,
    /// A client of the store, which runs victims too.
    client: usize,
    /// The voter that a disturbance may impair. No victim needs it.
    impaired: usize,
    /// The third voter.
    bystander: usize,
    addresses: Vec<Address>,
}

impl Roles {
    /// Returns the members that must stay in each other's views.
    fn healthy(&self, disturbance: Disturbance) -> Vec<usize> {
        use Disturbance::*;
        match disturbance {
            RollingRestart => vec![self.leader, self.client],
            FrozenMember | SlowLink | ShortOfCpu => vec![self.leader, self.client, self.bystander],
            Calm | BulkTopic | RawFlood | LargeMessage | LargeReplies | OverloadedMethod
            | StuckSubscriptions | IdleSubscriptions | FanOut | Watches => {
                (0..NAMES.len()).collect()
            }
        }
    }
}

async fn start_group(cluster: &mut impl Cluster) -> Result<Roles> {
    for member in 0..NAMES.len() {
        cluster.set_link_rate(member, LINK_RATE)?;
        start_member(cluster, member).await?;
    }
    let mut addresses = Vec::new();
    let mut leader = None;
    for (member, name) in NAMES.iter().enumerate() {
        let reply = instruct(cluster, member, Instruction::AwaitReady).await?;
        let Reply::Ready { address, store_leader } = reply else { bail!("{name} is not ready") };
        addresses.push(address);
        leader = addresses.iter().position(|address| *address == store_leader);
    }
    let leader = leader.context("the store leader is not a member")?;
    let followers: Vec<usize> = (0..VOTERS).filter(|voter| *voter != leader).collect();
    Ok(Roles { leader, client: VOTERS, bystander: followers[0], impaired: followers[1], addresses })
}

async fn start_victims(
    cluster: &mut impl Cluster,
    roles: &Roles,
    disturbance: Disturbance,
) -> Result<()> {
    let Roles { leader, client, .. } = *roles;
    start_load(cluster, &[leader, client], Load::ReadSmall).await?;
    // Without any traffic, a slow member would have nothing to delay.
    start_load(cluster, &[client], Load::ReadSteady).await?;
    start_load(cluster, &[leader], Load::PublishSteady).await?;

    let others_leave_cleanly = disturbance == Disturbance::RollingRestart;
    for (member, peer) in [(leader, client), (client, leader)] {
        let peer = roles.addresses[peer];
        instruct(cluster, member, Instruction::StartVictims { peer, others_leave_cleanly }).await?;
    }
    let members = roles.healthy(disturbance);
    let healthy: Vec<Address> = members.iter().map(|member| roles.addresses[*member]).collect();
    for member in members {
        instruct(cluster, member, Instruction::WatchViews { healthy: healthy.clone() }).await?;
    }
    Ok(())
}

/// Starts the workloads of a disturbance, or injects its faults. Returns the number of faults.
async fn disturb(
    cluster: &mut impl Cluster,
    roles: &Roles,
    disturbance: Disturbance,
) -> Result<u64> {
    let Roles { leader, client, impaired, bystander, .. } = *roles;
    let others = [client, impaired, bystander];
    let server = roles.addresses[leader];
    let end = Instant::now() + WINDOW;
    let mut faults = 0;
    match disturbance {
        Disturbance::Calm => {}
        Disturbance::BulkTopic => {
            start_load(cluster, &[leader, client, impaired, bystander], Load::ReadBulk).await?;
            // With one publisher, the store escapes the flood by electing another leader.
            start_load(cluster, &[leader, impaired, bystander], Load::PublishBulk).await?;
        }
        Disturbance::RawFlood => start_load(cluster, &[leader], Load::MulticastRaw).await?,
        Disturbance::LargeMessage => {
            start_load(cluster, &others, Load::ReadBulk).await?;
            start_load(cluster, &[leader], Load::PublishLarge).await?;
        }
        Disturbance::LargeReplies => start_load(cluster, &others, Load::FetchFrom(server)).await?,
        Disturbance::OverloadedMethod => {
            instruct(cluster, client, Instruction::Overload { server }).await?;
        }
        Disturbance::StuckSubscriptions => {
            start_load(cluster, &[impaired], Load::SubscribeWithoutReading).await?;
            start_load(cluster, &[leader], Load::PublishToStuck).await?;
        }
        Disturbance::FrozenMember => {
            cluster.freeze(impaired, WINDOW).await?;
            faults += 1;
        }
        Disturbance::SlowLink => {
            cluster.set_link_rate(impaired, SLOW_LINK_RATE)?;
            faults += 1;
        }
        Disturbance::ShortOfCpu => {
            while Instant::now() < end {
                cluster.freeze(impaired, Duration::from_millis(80)).await?;
                sleep(Duration::from_millis(20)).await;
                faults += 1;
            }
        }
        Disturbance::RollingRestart => {
            while Instant::now() < end {
                for member in [impaired, bystander] {
                    instruct(cluster, member, Instruction::Shutdown).await?;
                    start_member(cluster, member).await?;
                    instruct(cluster, member, Instruction::AwaitReady).await?;
                    sleep(Duration::from_secs(1)).await;
                    faults += 1;
                }
            }
        }
        Disturbance::IdleSubscriptions => {
            start_load(cluster, &[leader], Load::SubscribeToIdleTopics).await?;
        }
        Disturbance::FanOut => {
            start_load(cluster, &[leader], Load::ReadBurst).await?;
            start_load(cluster, &[bystander], Load::PublishBurst).await?;
        }
        Disturbance::Watches => {
            start_load(cluster, &[impaired], Load::Watch).await?;
            start_load(cluster, &[bystander], Load::ChangeWatched).await?;
        }
    }
    Ok(faults)
}

async fn start_member(cluster: &mut impl Cluster, member: usize) -> Result<()> {
    let result = timeout(TIMEOUT, cluster.start(member)).await.unwrap_or_else(|e| Err(e.into()));
    result.with_context(|| format!("{} failed to join", NAMES[member]))
}

async fn start_load(cluster: &mut impl Cluster, members: &[usize], load: Load) -> Result<()> {
    for &member in members {
        instruct(cluster, member, Instruction::Start(load)).await?;
    }
    Ok(())
}

async fn instruct(
    cluster: &mut impl Cluster,
    member: usize,
    instruction: Instruction,
) -> Result<Reply> {
    let execution = cluster.execute(member, instruction.clone());
    let result = timeout(TIMEOUT, execution).await.unwrap_or_else(|e| Err(e.into()));
    result.with_context(|| format!("{} failed to execute {instruction:?}", NAMES[member]))
}
