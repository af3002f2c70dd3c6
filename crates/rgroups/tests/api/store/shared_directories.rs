//! Data directories that the workers of a host share.

use super::directories::Directory;
use super::{Load, read, role, status, write};
use crate::common::{Kind, TIMEOUT, config};
use crate::simulated::{LEASE, has_voters, is_leader, join, ms, secs, simulate, until};
use rgroups::security::ClusterKey;
use rgroups::testing::{Host, TestNet};
use rgroups::{Availability, Channel, ChannelBuilder, Config, ConnectError, Diagnose, StoreRole};
use std::path::Path;
use tokio::time::{sleep, timeout};

fn keyed(config: Config) -> Config {
    config.with_cluster_key(ClusterKey::from_bytes([7; 32]))
}

/// A simulated network, and the stack of its members.
struct Site {
    net: TestNet,
    config: Config,
}

impl Site {
    async fn client(&self) -> Channel {
        join(self.net.host("client").builder_with(self.config.clone()).store_client()).await
    }
}

/// Runs `test` over UDP and over TCP, both with a key. Simulated TCP does not encrypt, so the tests with
/// real directories cover that.
fn simulate_transports(test: impl AsyncFn(Site)) {
    for config in [Config::udp(), Config::tcp([])] {
        println!("transport: {}", config.protocols()[0]);
        simulate(async |net| test(Site { net, config: keyed(config) }).await);
    }
}

/// The workers of one host.
struct Server {
    host: Host,
    config: Config,
    voters: u32,
    workers: Vec<Channel>,
    started: usize,
}

impl Server {
    async fn start(site: &Site, name: &str, voters: u32, workers: usize) -> Self {
        let host = site.net.host(name);
        let config = site.config.clone();
        let mut server = Self { host, config, voters, workers: Vec::new(), started: 0 };
        for _ in 0..workers {
            server.add_worker().await;
        }
        server
    }

    async fn add_worker(&mut self) {
        self.started += 1;
        let name = format!("{}{}", self.host.name(), self.started);
        let builder = self.host.builder_with(self.config.clone()).name(name);
        self.workers.push(join(builder.voters(self.voters).shared_data_dir("store")).await);
    }

    /// Removes the worker that runs the replica from the list.
    async fn take_replica(&mut self) -> Channel {
        let find = || self.workers.iter().position(|worker| role(worker) != StoreRole::Client);
        until(|| find().is_some()).await;
        self.workers.remove(find().expect("a worker runs the replica"))
    }
}

async fn three_servers(site: &Site) -> Vec<Server> {
    let mut servers = Vec::new();
    for name in ["A", "B", "C"] {
        servers.push(Server::start(site, name, 3, 3).await);
    }
    until(|| workers(&servers).all(|worker| has_voters(worker, 3))).await;
    servers
}

fn workers(servers: &[Server]) -> impl Iterator<Item = &Channel> {
    servers.iter().flat_map(|server| &server.workers)
}

#[test]
fn voters_count_directories() {
    simulate_transports(async |site| {
        let a = Server::start(&site, "A", 3, 4).await;
        let b = Server::start(&site, "B", 3, 4).await;
        sleep(secs(10)).await;
        for worker in a.workers.iter().chain(&b.workers) {
            assert_eq!(status(worker).availability, Availability::Founding);
        }
        let servers = [a, b, Server::start(&site, "C", 3, 4).await];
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
        simulate_transports(async |site| {
            let mut server = Server::start(&site, "A", 1, 2).await;
            let client = site.client().await;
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
            assert_eq!(guard.loss(), None);
        });
    }
}

#[test]
fn plain_client_stays_ready_during_a_takeover() {
    for is_killed in [false, true] {
        simulate_transports(async |site| {
            let mut server = Server::start(&site, "A", 1, 2).await;
            let client = site.client().await;
            // A client does not ping the workers that wait, and forgets other silent peers by then.
            sleep(secs(70)).await;
            let replica = server.take_replica().await;
            let load = Load::start(&client);
            // The successor needs longer to open the directory than a voter may be silent.
            server.host.delay_syncs(ms(200));
            if is_killed {
                replica.kill();
            } else {
                replica.close().await.unwrap();
            }
            sleep(LEASE * 2).await;
            load.finish().await;
        });
    }
}

#[test]
fn replicas_of_all_hosts_stop_together() {
    for is_killed in [false, true] {
        simulate_transports(async |site| {
            let mut servers = three_servers(&site).await;
            let client = site.client().await;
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
            assert_eq!(guard.loss(), None);
        });
    }
}

/// The killed worker has the same replica id, and stays in the view until its silence is noticed.
#[test]
fn killed_worker_is_not_taken_for_a_copy_of_the_directory() {
    simulate_transports(async |site| {
        let mut servers = three_servers(&site).await;
        let index = servers.iter().position(|server| !is_leader(&server.workers[0])).unwrap();
        let killed = servers[index].take_replica().await;
        let others = servers.iter().enumerate().filter(|(other, _)| *other != index);
        for (_, other) in others {
            site.net.block(&servers[index].host, &other.host);
        }
        killed.kill();
        sleep(ms(700)).await;
        site.net.heal();
        sleep(secs(30)).await;
        assert!(workers(&servers).all(|worker| has_voters(worker, 3)));
        assert!(workers(&servers).all(|worker| role(worker) != StoreRole::Failed));
    });
}

/// The datagrams between two workers take a slow relay, so some arrive long after their author's death.
#[test]
fn late_datagram_of_a_killed_worker_does_not_fail_its_successor() {
    simulate(async |net| {
        let site = Site { net, config: keyed(Config::udp()) };
        let mut servers = Vec::new();
        for name in ["B", "C", "A"] {
            servers.push(Server::start(&site, name, 3, 2).await);
        }
        until(|| workers(&servers).all(|worker| has_voters(worker, 3))).await;
        let killed = servers[2].take_replica().await;
        let successor = &servers[2].workers[0];
        let addresses = killed.inspect().await.unwrap().physical;
        for (from, to) in [(&killed, successor), (successor, &killed)] {
            let (_, at) = addresses.iter().find(|(member, _)| *member == to.address()).unwrap();
            from.admin().block([*at]);
        }
        sleep(secs(2)).await;
        site.net.set_latency(ms(1_400), ms(0));
        sleep(ms(600)).await;
        killed.kill();
        sleep(secs(4)).await;
        site.net.set_latency(ms(1), ms(0));
        sleep(secs(30)).await;
        assert_eq!(role(successor), StoreRole::Voter);
    });
}

#[test]
fn full_disk_at_a_takeover_is_reported_and_overcome() {
    simulate_transports(async |site| {
        let mut servers = three_servers(&site).await;
        let replica = servers[0].take_replica().await;
        servers[0].host.set_disk_full(true);
        replica.kill();
        until(|| servers[0].workers.iter().any(|worker| role(worker) == StoreRole::Failed)).await;
        write(&servers[0].workers[0], 1, 1).await;
        servers[0].host.set_disk_full(false);
        until(|| workers(&servers).all(|worker| has_voters(worker, 3))).await;
    });
}

/// A holder that nobody hears looks like one whose process is suspended.
#[test]
fn silent_holder_is_named_and_prevents_a_recovery() {
    simulate(async |net| {
        let site = Site { net, config: keyed(Config::udp()) };
        let client = site.client().await;
        let mut server = Server::start(&site, "A", 1, 2).await;
        write(&client, 1, 1).await;
        let holder = server.take_replica().await;
        let addresses = holder.inspect().await.unwrap().physical;
        holder.admin().block(addresses.iter().map(|(_, at)| *at));
        sleep(secs(20)).await;

        for member in [&client, &server.workers[0]] {
            let error = member.counter("c").get().await.unwrap_err();
            let advice = format!("{error} {:?}", error.hint());
            assert!(advice.contains("A1 holds the lock of a shared data directory"), "{advice}");
            assert!(!advice.contains("store recover"), "{advice}");
            let refusal = member.recover_store(true).await.unwrap_err().to_string();
            assert!(refusal.contains("A1 holds the lock"), "{refusal}");
        }
        holder.kill();
        until(|| has_voters(&client, 1)).await;
        assert_eq!(read(&client, 1).await, Some(1));
    });
}

#[test]
fn silent_holder_prevents_an_automatic_recovery() {
    simulate(async |net| {
        let site = Site { net, config: keyed(Config::udp()) };
        let builder = site.net.host("A").builder_with(site.config.clone());
        let survivor = join(super::durable(builder).recover_after(secs(10))).await;
        let mut paused = Server::start(&site, "B", 3, 2).await;
        let lost = Server::start(&site, "C", 3, 1).await;
        write(&survivor, 1, 1).await;
        let id = status(&survivor).id;
        let holder = paused.take_replica().await;
        let addresses = holder.inspect().await.unwrap().physical;
        holder.admin().block(addresses.iter().map(|(_, at)| *at));
        lost.host.crash();
        sleep(secs(30)).await;

        let text = status(&survivor).to_string();
        assert_eq!(status(&survivor).id, id, "{text}");
        assert!(text.contains("(missing: B1, C1)") && text.contains("holds the lock"), "{text}");
        holder.kill();
        until(|| status(&survivor).is_ready).await;
        assert_eq!(status(&survivor).state_losses, 0);
    });
}

#[test]
fn lost_hosts_still_call_for_a_recovery() {
    simulate_transports(async |site| {
        let servers = three_servers(&site).await;
        servers[1].host.crash();
        servers[2].host.crash();
        sleep(secs(20)).await;
        let worker = &servers[0].workers[1];
        let error = worker.counter("c").get().await.unwrap_err().to_string();
        assert!(error.contains("store recover"), "{error}");
        worker.recover_store(false).await.unwrap();
    });
}

fn worker(network: &Config, directory: &Path) -> ChannelBuilder {
    Channel::builder(network.clone()).voters(1).shared_data_dir(directory)
}

/// Returns a worker that holds `original`. `copy` gets the same files, including the lock file.
async fn hold_and_copy(network: &Config, original: &Path, copy: &Path) -> Channel {
    let holder = worker(network, original).join("test").await.expect("joins");
    write(&holder, 1, 1).await;
    holder.close().await.expect("closes");
    for file in ["store.journal", "store.redb"] {
        std::fs::copy(original.join(file), copy.join(file)).expect("copies");
    }
    let holder = worker(network, original).join("test").await.expect("joins");
    // Windows cannot read a locked file.
    #[cfg(unix)]
    std::fs::copy(original.join("store.lock"), copy.join("store.lock")).expect("copies");
    holder
}

/// The copy's lock file names the holder of the original, which is not a predecessor.
#[tokio::test]
async fn takeover_of_a_copied_directory_is_detected() {
    let [original, copy] = ["shared-original", "shared-copy"].map(Directory::new);
    let network = keyed(config(Kind::Tcp));
    let holder = hold_and_copy(&network, &original.0, &copy.0).await;

    let first = worker(&network, &copy.0).join("test").await.unwrap();
    let second = worker(&network, &copy.0).join("test").await.unwrap();
    until(|| role(&first) == StoreRole::Failed).await;
    first.close().await.unwrap();
    until(|| role(&second) == StoreRole::Failed).await;
    assert_eq!(role(&holder), StoreRole::Voter);
    second.close().await.unwrap();
    holder.close().await.unwrap();
}

/// The first worker on the copy never records itself, so the second takes the original for its predecessor.
#[cfg(unix)]
#[tokio::test]
async fn live_member_is_not_taken_for_a_predecessor_for_ever() {
    let [original, copy] = ["listed-original", "listed-copy"].map(Directory::new);
    let network = keyed(config(Kind::Tcp));
    let holder = hold_and_copy(&network, &original.0, &copy.0).await;
    let first_worker = std::fs::File::open(copy.0.join("store.lock")).unwrap();
    first_worker.lock().unwrap();

    let second = worker(&network, &copy.0).join("test").await.unwrap();
    first_worker.unlock().unwrap();
    until(|| role(&second) == StoreRole::Failed).await;
    second.close().await.unwrap();
    holder.close().await.unwrap();
}

#[tokio::test]
async fn real_directory_passes_on_when_its_holders_are_killed() {
    let directory = Directory::new("shared-killed");
    let network = keyed(config(Kind::Tcp));
    let mut holder = worker(&network, &directory.0).join("test").await.unwrap();
    for round in 0..3 {
        let successor = worker(&network, &directory.0).join("test").await.unwrap();
        write(&successor, 1, round).await;
        holder.kill();
        until(|| role(&successor) == StoreRole::Voter).await;
        assert_eq!(read(&successor, 1).await, Some(round));
        holder = successor;
    }
    holder.close().await.unwrap();
}

#[tokio::test]
async fn file_lock_passes_a_real_directory_on() {
    let directory = Directory::new("shared");
    let network = keyed(config(Kind::Tcp));
    let open = async |cluster: &str| {
        let joining = worker(&network, &directory.0).join(cluster);
        timeout(TIMEOUT, joining).await.expect("the join ends")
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
