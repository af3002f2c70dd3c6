//! Data directories that the workers of a host share.

use super::directories::Directory;
use super::{Load, read, role, status, write};
use crate::common::{Kind, TIMEOUT, config};
use crate::simulated::{LEASE, has_voters, is_leader, join, ms, secs, simulate, until};
use rgroups::testing::{Host, TestNet};
use rgroups::{Availability, Channel, ConnectError, StoreRole};
use tokio::time::{sleep, timeout};

/// The workers of one host.
struct Server {
    host: Host,
    voters: u32,
    workers: Vec<Channel>,
    started: usize,
}

impl Server {
    async fn start(net: &TestNet, name: &str, voters: u32, workers: usize) -> Self {
        let mut server = Self { host: net.host(name), voters, workers: Vec::new(), started: 0 };
        for _ in 0..workers {
            server.add_worker().await;
        }
        server
    }

    async fn add_worker(&mut self) {
        self.started += 1;
        let builder = self.host.builder().name(format!("{}{}", self.host.name(), self.started));
        self.workers.push(join(builder.voters(self.voters).shared_data_dir("store")).await);
    }

    /// Removes the worker that runs the replica from the list.
    async fn take_replica(&mut self) -> Channel {
        let find = || self.workers.iter().position(|worker| role(worker) != StoreRole::Client);
        until(|| find().is_some()).await;
        self.workers.remove(find().expect("a worker runs the replica"))
    }
}

async fn three_servers(net: &TestNet) -> Vec<Server> {
    let mut servers = Vec::new();
    for name in ["A", "B", "C"] {
        servers.push(Server::start(net, name, 3, 3).await);
    }
    until(|| workers(&servers).all(|worker| has_voters(worker, 3))).await;
    servers
}

fn workers(servers: &[Server]) -> impl Iterator<Item = &Channel> {
    servers.iter().flat_map(|server| &server.workers)
}

#[test]
fn voters_count_directories() {
    simulate(async |net| {
        let a = Server::start(&net, "A", 3, 4).await;
        let b = Server::start(&net, "B", 3, 4).await;
        sleep(secs(10)).await;
        for worker in a.workers.iter().chain(&b.workers) {
            assert_eq!(status(worker).availability, Availability::Founding);
        }
        let servers = [a, b, Server::start(&net, "C", 3, 4).await];
        until(|| workers(&servers).all(|worker| has_voters(worker, 3))).await;
        for server in &servers {
            let roles = Vec::from_iter(server.workers.iter().map(role));
            assert_eq!(roles[0], StoreRole::Voter);
            assert_eq!(roles[1..], [StoreRole::Client; 3]);
        }
    });
}

/// The worker that takes over stays ready, and a client keeps its lock.
#[test]
fn sole_voter_moves_between_workers() {
    for is_killed in [false, true] {
        simulate(async |net| {
            let mut server = Server::start(&net, "A", 1, 2).await;
            let client = join(net.host("client").builder().store_client()).await;
            let guard = client.lock("l").lock().await.unwrap();
            for round in 0..5 {
                let replica = server.take_replica().await;
                write(&replica, 1, round).await;
                let load = Load::start(&server.workers[0]);
                if is_killed {
                    replica.kill();
                } else {
                    replica.close().await.unwrap();
                }
                assert_eq!(read(&client, 1).await, Some(round));
                sleep(LEASE * 2).await;
                let slowest = load.finish().await;
                assert!(slowest < secs(2), "a write took {slowest:?}");
                server.add_worker().await;
            }
            assert_eq!(guard.is_lost(), None);
        });
    }
}

#[test]
fn replicas_of_all_hosts_stop_together() {
    for is_killed in [false, true] {
        simulate(async |net| {
            let mut servers = three_servers(&net).await;
            let client = join(net.host("client").builder().store_client()).await;
            let guard = client.lock("l").lock().await.unwrap();
            for round in 1..=4 {
                assert_eq!(client.counter("c").increment().await, Ok(round));
                let mut replicas = Vec::new();
                for server in &mut servers {
                    replicas.push(server.take_replica().await);
                }
                if is_killed {
                    replicas.iter().for_each(Channel::kill);
                } else {
                    futures_util::future::try_join_all(replicas.into_iter().map(Channel::close))
                        .await
                        .unwrap();
                }
                for server in &mut servers {
                    server.add_worker().await;
                }
                sleep(LEASE * 2).await;
                assert!(workers(&servers).all(|worker| has_voters(worker, 3)));
            }
            assert_eq!(guard.is_lost(), None);
        });
    }
}

/// The killed worker has the same replica id, and stays in the view until its silence is noticed.
#[test]
fn killed_worker_is_not_taken_for_a_copy_of_the_directory() {
    simulate(async |net| {
        let mut servers = three_servers(&net).await;
        let index = servers.iter().position(|server| !is_leader(&server.workers[0])).unwrap();
        let killed = servers[index].take_replica().await;
        let others = servers.iter().enumerate().filter(|(other, _)| *other != index);
        for (_, other) in others {
            net.block(&servers[index].host, &other.host);
        }
        killed.kill();
        sleep(ms(700)).await;
        net.heal();
        sleep(secs(30)).await;
        assert!(workers(&servers).all(|worker| has_voters(worker, 3)));
        assert!(workers(&servers).all(|worker| role(worker) != StoreRole::Failed));
    });
}

#[test]
fn full_disk_at_a_takeover_is_reported_and_overcome() {
    simulate(async |net| {
        let mut servers = three_servers(&net).await;
        let replica = servers[0].take_replica().await;
        servers[0].host.set_disk_full(true);
        replica.kill();
        until(|| servers[0].workers.iter().any(|worker| role(worker) == StoreRole::Failed)).await;
        write(&servers[0].workers[0], 1, 1).await;
        servers[0].host.set_disk_full(false);
        until(|| workers(&servers).all(|worker| has_voters(worker, 3))).await;
    });
}

#[tokio::test]
async fn file_lock_passes_a_real_directory_on() {
    let directory = Directory::new("shared");
    let network = config(Kind::InProcess);
    let open = async |cluster: &str| {
        let builder = Channel::builder(network.clone()).voters(1).shared_data_dir(&directory.0);
        timeout(TIMEOUT, builder.join(cluster)).await.expect("the join ends")
    };
    let first = open("test").await.unwrap();
    let second = open("test").await.unwrap();
    let third = open("test").await.unwrap();
    write(&second, 1, 1).await;
    assert_eq!((role(&first), role(&second)), (StoreRole::Voter, StoreRole::Client));
    third.close().await.unwrap();
    // The lock is released by the close, although a handle remains.
    first.clone().close().await.unwrap();
    assert_eq!(read(&second, 1).await, Some(1));
    until(|| role(&second) == StoreRole::Voter).await;
    second.close().await.unwrap();

    let error = open("other").await.expect_err("the directory belongs to another cluster");
    assert!(matches!(error, ConnectError::Store { .. }), "{error}");
}
