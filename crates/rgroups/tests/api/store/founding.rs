//! The conditions under which replicas found a store.

use super::*;
use crate::simulated::{LEASE, failure, is_available, secs, simulate, size};
use rgroups::{CoordinationErrorKind, Diagnose};
use rgroups_test_support::number_or;
use std::collections::BTreeSet;

#[test]
fn store_is_founded_when_enough_replicas_are_present() {
    simulate(async |net| {
        let a = Node::start(&net, "A", volatile).await;
        let b = Node::start(&net, "B", volatile).await;
        let client = Node::client(&net).await;
        sleep(secs(3)).await;
        for node in [&a, &b, &client] {
            let mut status = status(node);
            status.founders.sort_unstable();
            assert_eq!((status.availability, status.id), (Availability::Founding, None));
            assert_eq!((status.target_voters, status.founders), (3, vec!["A".into(), "B".into()]));
            assert!(!status.is_ready);
        }
        let error = client.counter("n").with_timeout(secs(1)).increment().await.unwrap_err();
        assert!(matches!(error.kind(), CoordinationErrorKind::Unavailable(_)), "{error}");
        assert_eq!((error.code(), error.may_have_applied()), ("RG0921", false));

        let c = Node::start(&net, "C", volatile).await;
        until(|| [&a, &b, &c, &client].iter().all(|node| voters_are(node, &[&a, &b, &c]))).await;
        assert_eq!(client.counter("n").increment().await, Ok(1));
        assert!(status(&a).id.is_some() && status(&a).id == status(&client).id);
        assert_eq!((role(&c), role(&client)), (StoreRole::Voter, StoreRole::Client));
    });
}

#[test]
fn store_of_one_founder_grows_to_its_target() {
    simulate(async |net| {
        let settings = |builder| durable(builder).founders(1);
        let a = Node::start(&net, "A", settings).await;
        write(&a, 1, 1).await;
        let b = Node::start(&net, "B", settings).await;
        let c = Node::start(&net, "C", settings).await;
        until(|| voters_are(&c, &[&a, &b, &c])).await;
        a.host.crash();
        assert_eq!(read(&c, 1).await, Some(1));
    });
}

#[test]
fn only_the_named_founders_found() {
    simulate(async |net| {
        let settings = |builder| durable(builder).named_founders(["A", "B", "C"]);
        let mut nodes = Vec::new();
        for name in ["X", "A", "Y", "B"] {
            nodes.push(Node::start(&net, name, settings).await);
        }
        sleep(secs(3)).await;
        assert!(nodes.iter().all(|node| status(node).availability == Availability::Founding));
        nodes.push(Node::start(&net, "C", settings).await);
        until(|| nodes.iter().all(|node| has_voters(node, 3))).await;
        assert_eq!(voter_names(&nodes[0]), ["A", "B", "C"]);
        assert_eq!(role(&nodes[0]), StoreRole::Standby);
    });
}

#[test]
fn replicas_that_start_together_found_one_store() {
    simulate(async |net| {
        let hosts = net.hosts(["A", "B", "C", "D", "E"]);
        let joins = hosts.iter().map(|host| join(durable(host.builder())));
        let members = futures_util::future::join_all(joins).await;
        until(|| members.iter().all(|member| has_voters(member, 3))).await;
        for status in members.iter().map(super::status) {
            assert_eq!((status.id, status.state_losses), (super::status(&members[0]).id, 0));
        }
    });
}

/// Starts a replica, and increments a counter as soon as it has joined.
fn spawn_incrementing(host: &Host) -> JoinHandle<Option<(Channel, i64)>> {
    let builder = durable(host.builder());
    host.spawn(async move {
        let channel = join(builder).await;
        let value = channel.counter("n").with_timeout(secs(30)).increment().await;
        (channel, value.expect("the store is founded"))
    })
}

/// Checks that all replicas have incremented the counter of the same store.
async fn assert_one_store(replicas: Vec<JoinHandle<Option<(Channel, i64)>>>) {
    let mut members = Vec::new();
    let mut values = BTreeSet::new();
    for replica in replicas {
        let (member, value) = replica.await.expect("no panic").expect("no crash");
        assert!(values.insert(value), "{value} is repeated");
        members.push(member);
    }
    until(|| members.iter().all(|member| has_voters(member, 3))).await;
    for member in &members {
        let own = status(member);
        assert_eq!((own.id, own.state_losses), (status(&members[0]).id, 0), "{own}");
        assert!(own.conflict.is_empty(), "{own}");
    }
}

/// B must not take A for unready only because it lacks A's latest announcement.
#[test]
fn brief_partition_at_any_point_leaves_one_store() {
    for offset in 80..140 {
        println!("the partition begins after {offset} ms");
        TestNet::run(number_or("RGROUPS_SEED", 1) + offset, async |net| {
            net.set_latency(ms(10), ms(9));
            let [a, b, c, d, e, client] = net.hosts(["A", "B", "C", "D", "E", "client"]);
            let mut replicas = Vec::new();
            for host in [&a, &b] {
                replicas.push(spawn_incrementing(host));
                sleep(secs(2)).await;
            }
            // While the view with the client is installed, the other replicas queue up for a common one.
            let _client = client.spawn(join(client.builder().store_client()));
            sleep(ms(1)).await;
            replicas.extend([&c, &d, &e].map(spawn_incrementing));
            sleep(ms(offset)).await;
            net.partition([&a, &c], [&b, &d, &e]);
            sleep(ms(700)).await;
            net.heal();
            assert_one_store(replicas).await;
        });
    }
}

/// Starts A, and then B, which does not reach it.
async fn start_behind_a_failed_link(net: &TestNet) -> Vec<JoinHandle<Option<(Channel, i64)>>> {
    let [a, b] = net.hosts(["A", "B"]);
    net.partition([&a], [&b]);
    let first = spawn_incrementing(&a);
    sleep(secs(1)).await;
    vec![first, spawn_incrementing(&b)]
}

#[test]
fn failed_link_of_the_first_replica_does_not_prevent_the_founding() {
    simulate(async |net| {
        let client = Node::client(&net).await;
        let _first = start_behind_a_failed_link(&net).await;
        let _others = net.hosts(["C", "D", "E"]).each_ref().map(spawn_incrementing);
        until(|| has_voters(&client, 3)).await;
        assert_eq!(voter_names(&client), ["C", "D", "E"]);
        assert_eq!(size(&client), 6, "the founding has not waited for an exclusion");
    });
}

#[test]
fn churn_does_not_prolong_the_wait_for_the_first_replica() {
    simulate(async |net| {
        net.set_latency(ms(10), Duration::ZERO);
        let client = Node::client(&net).await;
        let _first = start_behind_a_failed_link(&net).await;
        let _others = net.hosts(["C", "D", "E"]).each_ref().map(spawn_incrementing);
        sleep(secs(1)).await;
        let mut newcomers = Vec::new();
        for index in 0..5 {
            newcomers.push(spawn_incrementing(&net.host(&format!("N{index}"))));
            sleep(secs(2)).await;
        }
        assert!(is_available(&client), "{}", status(&client));
    });
}

/// The link recovers just when a later replica stops waiting for A, so that both begin a founding.
#[test]
fn two_foundings_at_once_leave_one_store() {
    for offset in (0..250).step_by(10) {
        println!("the later replicas start after {offset} ms");
        TestNet::run(number_or("RGROUPS_SEED", 1) + offset, async |net| {
            net.set_latency(ms(10), ms(9));
            let _client = Node::client(&net).await;
            let mut replicas = start_behind_a_failed_link(&net).await;
            sleep(ms(250 + offset)).await;
            replicas.extend(net.hosts(["C", "D", "E"]).each_ref().map(spawn_incrementing));
            sleep(ms(5_100)).await;
            net.heal();
            assert_one_store(replicas).await;
        });
    }
}

#[test]
fn two_newcomers_behind_a_partition_found_nothing() {
    simulate(async |net| {
        let voters: [Node; 3] = replicas(&net, volatile).await;
        write(&voters[0], 1, 1).await;
        let hosts = net.hosts(["D", "E"]);
        net.partition(&hosts, voters.iter().map(|node| &node.host));
        let d = join(volatile(hosts[0].builder())).await;
        let e = join(volatile(hosts[1].builder())).await;
        sleep(secs(20)).await;
        assert_eq!((size(&d), status(&d).id, status(&e).id), (2, None, None));

        net.heal();
        until(|| is_available(&d) && is_available(&e)).await;
        assert_eq!(read(&d, 1).await, Some(1));
        assert_eq!((status(&e).id, status(&e).state_losses), (status(&voters[0]).id, 0));
    });
}

#[test]
fn three_standbys_without_their_voters_found_nothing() {
    simulate(async |net| {
        let nodes: [Node; 6] = replicas(&net, volatile).await;
        let (voters, standbys) = nodes.split_at(3);
        let id = status(&voters[0]).id;
        write(&voters[0], 1, 1).await;
        net.partition(voters.iter().map(|node| &node.host), standbys.iter().map(|node| &node.host));
        until(|| standbys.iter().all(|node| size(node) == 3)).await;
        sleep(secs(5)).await;
        for standby in standbys {
            assert!(has_no_quorum(standby), "{}", status(standby));
            assert_eq!((status(standby).id, role(standby)), (id, StoreRole::Standby));
        }

        net.heal();
        until(|| standbys.iter().all(|node| is_available(node))).await;
        assert_eq!(read(&standbys[0], 1).await, Some(1));
        assert!(nodes.iter().all(|node| status(node).state_losses == 0));
    });
}

#[test]
fn empty_replicas_found_nothing_beside_a_surviving_copy() {
    simulate(async |net| {
        let [survivor, b, c] = replicas(&net, volatile).await;
        let id = status(&survivor).id;
        b.host.crash();
        c.host.crash();
        let mut newcomers = Vec::new();
        for name in ["D", "E", "F"] {
            newcomers.push(Node::start(&net, name, volatile).await);
        }
        sleep(secs(20)).await;
        assert!(has_no_quorum(&survivor) && status(&survivor).id == id);
        assert!(newcomers.iter().all(|node| has_no_quorum(node)));
    });
}

#[test]
fn client_without_a_replica_has_no_quorum() {
    simulate(async |net| {
        let client = Node::client(&net).await;
        assert!(has_no_quorum(&client) && status(&client).voters.is_empty());
        let kind = failure(client.counter("n").with_timeout(secs(1)).get().await);
        assert!(matches!(kind, CoordinationErrorKind::Unavailable(_)), "{kind}");
        let _voter = Node::start(&net, "A", |builder| builder.voters(1)).await;
        until(|| is_available(&client)).await;
        assert_eq!(client.counter("n").increment().await, Ok(1));
    });
}

#[test]
fn new_store_grants_its_first_lock_after_one_lease() {
    simulate(async |net| {
        let began = net.elapsed();
        let a = Node::start(&net, "A", |builder| builder.voters(1)).await;
        let founded = net.elapsed();
        token(&a).await;
        assert!((began + LEASE..founded + LEASE + ms(500)).contains(&net.elapsed()));
    });
}
