//! The scenarios that every source of member addresses must pass.

use super::sources::Source;
use super::{eventually, listed, unique_name};
use crate::partition_filter::PartitionFilter;
use rgroups::{Channel, Config, block_on};
use rgroups_core::plan::StackPlan;
use std::collections::BTreeSet;
use std::net::{Ipv6Addr, SocketAddr};
use std::thread::JoinHandle;
use std::time::Duration;

struct Member {
    channel: Channel,
    address: SocketAddr,
    filter: PartitionFilter,
}

/// The members of one cluster, and the source that they use.
struct Group<S> {
    source: S,
    cluster: String,
    /// The `bind_port` of all members.
    port: u16,
    is_writable: bool,
}

impl<S: Source> Group<S> {
    fn new(source: S, port: u16) -> Self {
        Self { source, cluster: unique_name(), port, is_writable: false }
    }

    fn announce(&mut self, addresses: &[SocketAddr]) {
        self.is_writable = !self.source.add(addresses);
    }

    /// Starts members at the same time, and waits for their first views.
    fn start(&self, addresses: &[SocketAddr]) -> Vec<Member> {
        let joins: Vec<_> = addresses.iter().map(|at| self.spawn(*at)).collect();
        joins.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    }

    /// Starts a member on a thread that ends with its first view.
    fn spawn(&self, address: SocketAddr) -> JoinHandle<Member> {
        let (url, cluster, port) = (self.source.url(), self.cluster.clone(), self.port);
        std::thread::spawn(move || {
            let filter = PartitionFilter::default();
            let plan = StackPlan::tcp([address]).insert_above("TCP", filter.protocol());
            let plan =
                plan.with("MERGE3", "min_interval", "500").with("MERGE3", "max_interval", "1s");
            let plan = plan.with("VERIFY_SUSPECT2", "timeout", "500");
            let builder = Channel::builder(Config::from_plan(plan)).discovery(&url);
            let builder = builder.bind_addr(address.ip()).bind_port(port);
            let joining = builder.failure_timeout(Duration::from_secs(2)).join(&cluster);
            Member { channel: block_on(joining).expect("a first view"), address, filter }
        })
    }

    fn listed(&self) -> Result<BTreeSet<SocketAddr>, String> {
        listed(&Config::discovery(&self.source.url()).expect("a valid URL"), &self.cluster)
    }

    /// Waits until `members` have one view, and a writable store lists exactly them.
    #[track_caller]
    fn await_convergence(&self, members: &[Member]) {
        await_view(members);
        let live: BTreeSet<_> = members.iter().map(|member| member.address).collect();
        if self.is_writable {
            eventually(|| match self.listed()? {
                listed if listed == live => Ok(()),
                listed => Err(format!("the store lists {listed:?} instead of {live:?}")),
            });
        }
    }
}

#[track_caller]
fn await_view(members: &[Member]) {
    let expected: BTreeSet<_> = members.iter().map(|member| member.channel.address()).collect();
    eventually(|| {
        let views: Vec<_> = members.iter().map(|member| member.channel.view()).collect();
        let is_complete = views[0].members().iter().copied().collect::<BTreeSet<_>>() == expected;
        let agree = views.iter().all(|view| view.id() == views[0].id());
        if is_complete && agree { Ok(()) } else { Err(format!("the views are {views:?}")) }
    });
}

/// Starts five members at once, restarts them on new addresses, and partitions them during an outage
/// of the source. `network` is the second byte of their loopback addresses.
pub(super) fn survives_restart_and_outage(source: impl Source, network: u8) {
    let mut group = Group::new(source, 7800);
    let at = |host| SocketAddr::from(([127, network, std::process::id() as u8, host], 7800));
    let (first, second, late) = ([1, 2, 3, 4, 5].map(at), [6, 7, 8, 9, 10].map(at), [at(11)]);

    group.announce(&first);
    let members = group.start(&first);
    group.await_convergence(&members);

    // The outage keeps the last survivors from removing the entries of the others.
    group.source.set_down(true);
    members.iter().for_each(|member| member.channel.kill());
    eventually(|| members.iter().all(|m| !m.channel.is_open()).then_some(()).ok_or("open".into()));
    group.source.set_down(false);
    group.announce(&second);
    assert!(!group.is_writable || !eventually(|| group.listed()).is_empty(), "no stale entry");
    let mut members = group.start(&second);
    group.await_convergence(&members);

    group.announce(&late);
    group.source.set_down(true);
    let (left, right) = members.split_at(2);
    for (side, other) in [(left, right), (right, left)] {
        side.iter().for_each(|m| m.filter.ignore(other.iter().map(|m| m.channel.address())));
    }
    let late = group.spawn(late[0]);
    await_view(left);
    await_view(right);
    assert!(!late.is_finished(), "no group is founded while the source is down");
    members.remove(4).channel.kill();
    members.iter().for_each(|member| member.filter.ignore(std::iter::empty()));
    group.source.set_down(false);
    members.push(late.join().expect("no panic"));
    group.await_convergence(&members);

    block_on(members.remove(0).channel.close()).expect("the member leaves");
    group.await_convergence(&members);
    members.iter().for_each(|member| member.channel.kill());
}

/// Forms a group of two on `::1`, and checks that they leave no entry behind. The members use `port`
/// and the next port.
pub(super) fn works_over_ipv6(source: impl Source, port: u16) {
    let mut group = Group::new(source, port);
    let addresses = [port, port + 1].map(|port| SocketAddr::from((Ipv6Addr::LOCALHOST, port)));
    group.announce(&addresses);
    let members = group.start(&addresses);
    group.await_convergence(&members);
    for member in members {
        block_on(member.channel.close()).expect("the member leaves");
    }
    if group.is_writable {
        eventually(|| match group.listed()? {
            listed if listed.is_empty() => Ok(()),
            listed => Err(format!("the store still lists {listed:?}")),
        });
    }
}
