//! The matrix in virtual time. `--nocapture` shows its tables, and `RGROUPS_SEED` selects the seed.

use super::Transport;
use super::member::{Instruction, Member, NAMES, Reply, Report};
use super::row::{self, Row, Verdict};
use super::scenario::{self, Cluster};
use super::victim::{self, Cell};
use super::{Disturbance, expected};
use anyhow::{Context, Result};
use clap::ValueEnum;
use rgroups::Config;
use rgroups::security::ClusterKey;
use rgroups::testing::{Host, TestNet};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The disturbances that cost only CPU time, which virtual time does not show.
const CPU_BOUND: [Disturbance; 3] =
    [Disturbance::IdleSubscriptions, Disturbance::FanOut, Disturbance::Watches];

struct Simulation {
    hosts: [Host; NAMES.len()],
    config: Config,
    members: BTreeMap<usize, Member>,
}

impl Cluster for Simulation {
    async fn start(&mut self, member: usize) -> Result<()> {
        self.members.remove(&member);
        let builder = self.hosts[member].builder_with(self.config.clone());
        let builder = builder.cluster_key(ClusterKey::from_bytes([7; 32]));
        self.members.insert(member, Member::join(builder, member, Path::new("data")).await?);
        Ok(())
    }

    async fn execute(&mut self, member: usize, instruction: Instruction) -> Result<Reply> {
        self.members
            .get_mut(&member)
            .context("the member was not started")?
            .execute(instruction)
            .await
    }

    async fn freeze(&mut self, member: usize, duration: Duration) -> Result<()> {
        self.hosts[member].pause(duration);
        tokio::time::sleep(duration).await;
        Ok(())
    }

    fn set_link_rate(&mut self, member: usize, bits_per_second: u64) -> Result<()> {
        self.hosts[member].set_link_rate(Some(bits_per_second));
        Ok(())
    }
}

fn simulate(transport: Transport, disturbance: Disturbance) -> Report {
    let seed = std::env::var("RGROUPS_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let config = match transport {
        Transport::Tcp => Config::tcp([]),
        Transport::Udp => Config::udp(),
    };
    let result = TestNet::run(seed, async |net| {
        net.set_mtu(1_500);
        let mut cluster = Simulation { hosts: net.hosts(NAMES), config, members: BTreeMap::new() };
        scenario::run(&mut cluster, disturbance).await
    });
    result.unwrap_or_else(|error| panic!("cannot run {disturbance}: {error:#}"))
}

fn check_matrix(transport: Transport) {
    println!("{}", row::header(transport));
    let mut calm = None;
    let mut differences = Vec::new();
    for &disturbance in Disturbance::value_variants() {
        if CPU_BOUND.contains(&disturbance) {
            continue;
        }
        let report = simulate(transport, disturbance);
        let calm = calm.get_or_insert_with(|| report.clone());
        let expected = expected::in_virtual_time(transport, disturbance);
        let row = Row { transport, disturbance, report: &report, calm, expected };
        println!("{row}");
        for verdict in [Verdict::Failure, Verdict::UnexpectedPass] {
            for victim in row.victims_with(verdict) {
                differences.push(format!("{} beside {disturbance}: {verdict:?}", victim.name()));
            }
        }
    }
    assert!(differences.is_empty(), "the matrix differs from expected.rs: {differences:#?}");
}

#[test]
#[ignore = "needs time"]
fn exactly_the_expected_cells_fail_on_tcp() {
    check_matrix(Transport::Tcp);
}

#[test]
#[ignore = "needs time"]
fn exactly_the_expected_cells_fail_on_udp() {
    check_matrix(Transport::Udp);
}

#[test]
fn cell_needs_an_attempt_and_a_delay_below_one_second() {
    let taking = |ms| Cell { max_delay: Some(Duration::from_millis(ms)), ..Cell::of(Ok(())) };
    assert!(taking(999).passes());
    assert!(!taking(1_000).passes());
    assert!(!Cell::default().passes());
}

#[test]
fn membership_fails_when_a_healthy_member_is_excluded() {
    TestNet::run(1, async |net| {
        let [host_a, host_b] = net.hosts(["A", "B"]);
        let a = host_a.builder().join("test").await.unwrap();
        let b = host_b.builder().join("test").await.unwrap();
        let healthy = vec![a.address(), b.address()];
        assert!(victim::watch_views(b.clone(), healthy.clone()).await.passes());
        net.partition([&host_a], [&host_b]);
        assert_eq!(victim::watch_views(b, healthy).await.failures, 1);
    });
}

#[test]
fn store_leader_cell_fails_when_the_leader_is_lost() {
    TestNet::run(1, async |net| {
        let [host_a, host_b] = net.hosts(["A", "B"]);
        let _voter = host_a.builder().voters(1).join("test").await.unwrap();
        let client = host_b.builder().store_client().join("test").await.unwrap();
        client.counter("counter").increment().await.unwrap();
        assert!(victim::watch_store_leader(client.clone()).await.passes());
        host_a.crash();
        assert_eq!(victim::watch_store_leader(client).await.failures, 1);
    });
}
