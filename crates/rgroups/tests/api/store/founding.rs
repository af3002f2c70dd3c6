//! The conditions under which replicas found a store.

use super::*;
use crate::simulated::{LEASE, failure, is_available, secs, simulate, size};
use rgroups::{CoordinationErrorKind, Diagnose};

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
