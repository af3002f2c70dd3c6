//! Stores that meet: yielding, conflicts, drills, the choice of a client, and the pin.

use super::recovery::{assert_refused, backup, retired_value, two_stores};
use super::*;
use crate::simulated::{is_available, secs, simulate, size};
use rgroups::{ConnectError, Diagnose, StoreId};

/// Makes the member a replica whose usual data directory is missing.
fn without_volume(builder: ChannelBuilder) -> ChannelBuilder {
    builder.voters(3).data_dir("empty")
}

/// Makes the member found a store on disk alone.
fn alone(builder: ChannelBuilder) -> ChannelBuilder {
    durable(builder).voters(1)
}

#[track_caller]
fn id(channel: &Channel) -> StoreId {
    status(channel).id.expect("the member knows a store")
}

fn uses(channel: &Channel, store: StoreId) -> bool {
    status(channel).id == Some(store) && status(channel).leader.is_some() && is_available(channel)
}

fn has_conflict(channel: &Channel) -> bool {
    !status(channel).conflict.is_empty()
}

/// Requires that a read fails with an error that names `stores` and the remedy.
async fn assert_conflict_error(channel: &Channel, stores: [StoreId; 2]) {
    let error = channel
        .map::<u32, u32>("m")
        .with_timeout(secs(1))
        .get(&1)
        .await
        .expect_err("the read fails");
    assert_eq!((error.code(), error.may_have_applied()), ("RG0940", false), "{error}");
    for part in [&stores[0].to_string(), &stores[1].to_string(), "rgroups store resolve"] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

/// Heals the network, and waits for longer than any automatic rule takes after the two have met.
async fn meet(net: &TestNet, first: &Node, second: &Node) {
    net.heal();
    until(|| first.view().members().contains(&second.address())).await;
    sleep(secs(12)).await;
}

/// Founds two stores on disk that do not reach each other. The first is the earlier one.
async fn two_unwritten_stores(net: &TestNet) -> (Node, Node) {
    let earlier = Node::start(net, "earlier", alone).await;
    let later = start_apart(net, "later", [&earlier], alone).await;
    (earlier, later)
}

/// Starts a member that reaches none of `others`.
async fn start_apart<'a>(
    net: &TestNet,
    name: &str,
    others: impl IntoIterator<Item = &'a Node>,
    settings: impl FnOnce(ChannelBuilder) -> ChannelBuilder,
) -> Node {
    let host = net.host(name);
    for other in others {
        net.partition([&host], [&other.host]);
    }
    Node { channel: join(settings(host.builder())).await, host }
}

/// Crashes all nodes, and then starts them with `settings`.
async fn restart_all(nodes: &mut [Node], settings: impl Fn(ChannelBuilder) -> ChannelBuilder) {
    nodes.iter().for_each(|node| node.host.crash());
    for node in nodes {
        node.restart(&settings).await;
    }
}

#[test]
fn empty_store_yields_to_returning_volumes() {
    simulate(async |net| {
        let mut nodes: [Node; 3] = replicas(&net, durable).await;
        write(&nodes[0], 1, 1).await;
        let original = status(&nodes[0]).id;
        restart_all(&mut nodes, without_volume).await;
        until(|| nodes.iter().all(|node| has_voters(node, 3))).await;
        assert_eq!(read(&nodes[0], 1).await, None);

        for index in 0..3 {
            nodes[index].leave().await;
            nodes[index].restart(durable).await;
            sleep(secs(12)).await;
            assert_eq!(nodes.each_ref().map(|node| status(node).id), [original; 3]);
            assert_eq!(status(&nodes[0]).is_ready, index > 0);
        }
        assert_eq!(read(&nodes[2], 1).await, Some(1));
    });
}

#[test]
fn drill_does_not_disturb_its_origin() {
    simulate(async |net| {
        let nodes: [Node; 3] = replicas(&net, durable).await;
        write(&nodes[0], 1, 1).await;
        let bytes = backup(&nodes[0]).await;
        let mut drill = start_apart(&net, "drill", &nodes, durable).await;
        drill.restore_store(&mut &bytes[..], false).await.unwrap();
        drill.leave().await;
        net.heal();
        write(&nodes[0], 1, 2).await;

        let load = Load::start(&nodes[1]);
        drill.restart(durable).await;
        sleep(secs(12)).await;
        assert_eq!(read(&*Node::client(&net).await, 1).await, Some(2));
        load.finish().await;
        assert!(!is_available(&drill) && !status(&drill).is_ready);
    });
}

#[test]
fn later_of_two_unwritten_stores_yields_and_its_client_follows() {
    simulate(async |net| {
        let (earlier, later) = two_unwritten_stores(&net).await;
        let client = start_apart(&net, "client", [&earlier], ChannelBuilder::store_client).await;
        assert_eq!(client.counter("n").get().await, Ok(0));
        let winner = id(&earlier);
        net.heal();
        until(|| [&earlier, &later, &client].iter().all(|node| uses(node, winner))).await;
        write(&client, 1, 1).await;
        assert!(!has_conflict(&earlier) && status(&earlier).state_losses == 0);
    });
}

#[test]
fn grants_removed_entries_and_restored_data_count_as_writes() {
    for kind in ["grant", "removed entry", "restore"] {
        simulate(async |net| {
            let (earlier, later) = two_unwritten_stores(&net).await;
            match kind {
                "grant" => drop(token(&later).await),
                "removed entry" => {
                    write(&later, 1, 1).await;
                    later.map::<u32, u32>("m").clear().await.unwrap();
                }
                _ => {
                    later.restore_store(&mut &backup(&later).await[..], false).await.unwrap();
                }
            }
            assert_refused(later.restore_store(&mut &backup(&later).await[..], false).await);
            let winner = id(&later);
            meet(&net, &earlier, &later).await;
            assert!(uses(&earlier, winner) && uses(&later, winner), "{kind}");
        });
    }
}

#[test]
fn write_that_races_with_a_yield_is_never_lost() {
    let mut outcomes = std::collections::BTreeSet::new();
    for delay in [0, 20, 40, 60, 80, 300] {
        simulate(async |net| {
            let mut old = Node::start(&net, "old", alone).await;
            write(&old, 1, 1).await;
            old.host.crash();
            let [leader, _b, _c] = replicas(&net, durable).await;
            let new = id(&leader);
            net.set_latency(ms(20), ms(0));
            let racing = async {
                until(|| size(&leader) == 4).await;
                sleep(ms(delay)).await;
                leader.map("m").put(2, 2).await
            };
            let ((), written) = tokio::join!(old.restart(alone), racing);
            sleep(secs(3)).await;
            assert_eq!(read(&leader, 2).await, written.ok().map(|_| 2), "after {delay} ms");
            outcomes.insert(id(&leader) == new);
        });
    }
    assert_eq!(outcomes.len(), 2, "the delays cover both orders");
}

#[test]
fn write_during_the_upload_prevents_a_plain_restore() {
    simulate(async |net| {
        let [a, _b, _c] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        let bytes = backup(&a).await;
        net.set_latency(ms(20), ms(0));
        let mut input = &bytes[..];
        let late_write = async {
            sleep(ms(30)).await;
            write(&a, 1, 1).await;
        };
        let (restored, ()) = tokio::join!(client.restore_store(&mut input, false), late_write);
        assert_refused(restored);
        assert_eq!(read(&client, 1).await, Some(1));
    });
}

#[test]
fn empty_copy_without_a_leader_does_not_yield() {
    simulate(async |net| {
        let mut old = Node::start(&net, "old", alone).await;
        write(&old, 1, 1).await;
        old.host.crash();
        let [mut a, b, behind] = replicas(&net, durable).await;
        net.partition([&behind.host], [&a.host, &b.host]);
        write(&a, 1, 2).await;
        a.host.crash();
        b.host.crash();
        old.restart(alone).await;
        meet(&net, &old, &behind).await;
        assert!(has_conflict(&behind) && !status(&behind).is_ready);

        a.restart(durable).await;
        assert_eq!(read(&behind, 1).await, Some(2));
    });
}

#[test]
fn voter_that_missed_the_yield_follows_after_all_have_restarted() {
    simulate(async |net| {
        let mut old = Node::start(&net, "old", alone).await;
        write(&old, 1, 1).await;
        old.host.crash();
        let [a, b, mut absent] = replicas(&net, durable).await;
        sleep(secs(1)).await;
        absent.host.crash();
        old.restart(alone).await;
        until(|| uses(&a, id(&old))).await;
        sleep(secs(1)).await;
        [&a, &b, &old].iter().for_each(|node| node.host.crash());

        old.restart(alone).await;
        absent.restart(durable).await;
        assert_eq!(read(&absent, 1).await, Some(1));
    });
}

#[test]
fn written_stores_stay_apart_until_a_command_names_one() {
    simulate(async |net| {
        let ([a, b, c], later) = two_stores(&net, durable, durable).await;
        let client = start_apart(&net, "user", [&later], ChannelBuilder::store_client).await;
        let ids = [id(&a), id(&later)];
        let guard = later.lock("l").lock().await.unwrap();
        meet(&net, &a, &later).await;
        for node in [&a, &b, &c, &later] {
            let status = status(node);
            assert!(status.is_ready && status.conflict.iter().map(|store| store.id).eq(ids));
            for store in &status.conflict {
                let bytes = store.bytes.unwrap();
                assert!(
                    bytes > 0 && status.to_string().contains(&format!("{bytes} bytes; serving"))
                );
            }
        }
        assert_eq!((read(&client, 1).await, read(&later, 1).await), (Some(1), Some(2)));

        assert_refused(client.resolve_store_conflict(ids[1], ids[1]).await);
        client.resolve_store_conflict(ids[1], ids[0]).await.unwrap();
        let all = [&a, &b, &c, &client, &later];
        until(|| all.iter().all(|node| uses(node, ids[1]) && !has_conflict(node))).await;
        assert_eq!((read(&client, 1).await, guard.loss()), (Some(2), None));
        assert_eq!((status(&client).state_losses, status(&later).state_losses), (1, 0));
        assert_refused(client.resolve_store_conflict(ids[0], ids[1]).await);
        assert_eq!(retired_value(&later, &a, Some(ids[0])).await, Some(1));
    });
}

#[test]
fn restarted_minority_keeps_its_store_and_is_not_ready() {
    simulate(async |net| {
        let ([mut a, b, c], later) = two_stores(&net, durable, durable).await;
        let ids = [id(&a), id(&later)];
        [&a, &b, &c].iter().for_each(|node| node.host.crash());
        net.heal();
        a.restart(|builder| durable(builder).recover_after(secs(5))).await;
        meet(&net, &a, &later).await;
        assert!(!status(&a).is_ready && status(&later).is_ready);
        assert_conflict_error(&a, ids).await;
        let minority = &status(&later).conflict[0];
        assert!(minority.bytes > Some(0) && !minority.has_majority, "{minority:?}");

        let client = Node::client(&net).await;
        assert_eq!((read(&client, 1).await, status(&client).state_losses), (Some(2), 0));
        let operator = Node::start(&net, "operator", |builder| builder.store_id(ids[0])).await;
        assert_eq!(operator.backup_stale_store(&mut Vec::new()).await.unwrap().id, ids[0]);
        operator.recover_store(false).await.unwrap();
        assert_eq!((read(&operator, 1).await, read(&client, 1).await), (Some(1), Some(2)));
    });
}

#[test]
fn new_members_do_not_guess_between_two_serving_stores() {
    simulate(async |net| {
        let ([a, _b, _c], later) = two_stores(&net, durable, durable).await;
        let ids = [id(&a), id(&later)];
        // The later store would now take any replica that lets it.
        later.set_voters(3).await.unwrap();
        meet(&net, &a, &later).await;
        let newcomers = [Node::client(&net).await, Node::start(&net, "D", durable).await];
        for node in &newcomers {
            assert_conflict_error(node, ids).await;
            assert_eq!(
                (status(node).availability, status(node).id),
                (Availability::Conflict, None)
            );
            let error = node.restore_store(&mut &backup(&a).await[..], true).await.unwrap_err();
            assert_eq!(error.code(), "RG0940");
        }
        for (store, value) in ids.into_iter().zip([1, 2]) {
            let pinned = Node::start(&net, &store.to_string(), |b| b.store_id(store)).await;
            assert_eq!(read(&pinned, 1).await, Some(value));
        }

        newcomers[0].resolve_store_conflict(ids[0], ids[1]).await.unwrap();
        for node in &newcomers {
            assert_eq!((read(node, 1).await, status(node).state_losses), (Some(1), 0));
        }
    });
}

#[test]
fn first_status_of_a_conflict_lists_the_slower_replicas_too() {
    simulate(async |net| {
        let ([a, _b, _c], later) = two_stores(&net, durable, durable).await;
        meet(&net, &a, &later).await;
        net.set_latency(crate::simulated::ms(1), crate::simulated::ms(100));
        for index in 0..8 {
            let client = net.host(&format!("tool {index}")).builder().store_client();
            let client = crate::simulated::join(client).await;
            let stores = status(&client).conflict;
            assert_eq!(stores.iter().map(|store| store.replicas.len()).sum::<usize>(), 4);
        }
    });
}

#[test]
fn client_of_a_lost_store_on_disk_waits_for_a_command() {
    simulate(async |net| {
        let mut nodes: [Node; 3] = replicas(&net, durable).await;
        let client = Node::client(&net).await;
        write(&client, 1, 1).await;
        let lost = id(&client);
        restart_all(&mut nodes, without_volume).await;
        meet(&net, &client, &nodes[0]).await;
        assert_conflict_error(&client, [lost, id(&nodes[0])]).await;

        nodes[0].resolve_store_conflict(id(&nodes[0]), lost).await.unwrap();
        assert_eq!((read(&client, 1).await, status(&client).state_losses), (None, 1));
    });
}

#[test]
fn suspended_store_keeps_its_data_and_can_be_chosen() {
    simulate(async |net| {
        let (mut origin, mut drill) = two_unwritten_stores(&net).await;
        write(&origin, 1, 1).await;
        drill.restore_store(&mut &backup(&origin).await[..], false).await.unwrap();
        write(&drill, 1, 2).await;
        let guard = drill.lock("l").lock().await.unwrap();
        let ids = [id(&origin), id(&drill)];
        meet(&net, &origin, &drill).await;
        assert!(guard.loss().is_some());

        origin.host.crash();
        drill.host.crash();
        drill.restart(alone).await;
        assert_conflict_error(&drill, ids).await;
        assert_conflict_error(&*Node::client(&net).await, ids).await;

        drill.resolve_store_conflict(ids[1], ids[0]).await.unwrap();
        origin.restart(alone).await;
        until(|| uses(&origin, ids[1])).await;
        assert_eq!(read(&origin, 1).await, Some(2));
    });
}

#[test]
fn restore_with_replace_names_the_origin_only_if_nothing_else_has_data() {
    for is_repeated_drill in [false, true] {
        simulate(async |net| {
            let (origin, other) = two_unwritten_stores(&net).await;
            write(&origin, 1, 1).await;
            let bytes = backup(&origin).await;
            write(&origin, 1, 2).await;
            if is_repeated_drill {
                other.restore_store(&mut &bytes[..], false).await.unwrap();
            }
            other.restore_store(&mut &bytes[..], true).await.unwrap();
            meet(&net, &origin, &other).await;
            assert_eq!(read(&origin, 1).await, Some(if is_repeated_drill { 2 } else { 1 }));
            assert_eq!(is_available(&other), !is_repeated_drill);
        });
    }
}

#[test]
fn automatic_recovery_names_its_predecessor() {
    simulate(async |net| {
        let [a, mut b, c] = replicas(&net, |builder| durable(builder).recover_after(secs(3))).await;
        write(&a, 1, 1).await;
        b.host.crash();
        c.host.crash();
        until(|| status(&a).state_losses == 1).await;
        b.restart(durable).await;
        until(|| uses(&b, id(&a))).await;
    });
}

#[test]
fn pin_forbids_a_founding_and_includes_successors() {
    simulate(async |net| {
        let mut nodes: [Node; 3] = replicas(&net, durable).await;
        write(&nodes[0], 1, 1).await;
        let bytes = backup(&nodes[0]).await;
        let pin: StoreId = id(&nodes[0]).to_string().parse().unwrap();
        let pinned = |builder| without_volume(builder).store_id(pin);
        restart_all(&mut nodes, pinned).await;
        sleep(secs(12)).await;
        assert!(nodes.iter().all(|node| has_no_quorum(node) && id(node) == pin));

        assert_refused(nodes[0].restore_store(&mut &bytes[..], false).await);
        let successor = nodes[0].restore_store(&mut &bytes[..], true).await.unwrap().id;
        until(|| nodes.iter().all(|node| has_voters(node, 3))).await;
        restart_all(&mut nodes, pinned).await;
        let client = Node::start(&net, "client", |builder| builder.store_id(pin)).await;
        let standby = Node::start(&net, "D", pinned).await;
        for node in [&client, &standby] {
            assert_eq!(read(node, 1).await, Some(1));
            assert_eq!((id(node), status(node).state_losses), (successor, 0));
        }
    });
}

#[test]
fn pinned_standby_remembers_its_store_without_the_pin() {
    simulate(async |net| {
        let ([a, _b, _c], later) = two_stores(&net, durable, durable).await;
        meet(&net, &a, &later).await;
        let mut standby = Node::start(&net, "D", |b| durable(b).store_id(id(&a))).await;
        until(|| uses(&standby, id(&a))).await;
        sleep(secs(1)).await;
        restart_all(std::slice::from_mut(&mut standby), durable).await;
        assert_eq!(read(&standby, 1).await, Some(1));
    });
}

#[test]
fn wrong_pin_changes_nothing() {
    simulate(async |net| {
        let wrong: StoreId = "1-00000002".parse().unwrap();
        let a = Node::start(&net, "A", alone).await;
        let mut b = Node::start(&net, "B", |builder| alone(builder).store_id(wrong)).await;
        assert_conflict_error(&b, [wrong, id(&a)]).await;
        b.leave().await;
        b.restart(alone).await;
        assert!(uses(&b, id(&a)));

        a.host.crash();
        let error = alone(a.host.builder()).store_id(wrong).join("test").await.unwrap_err();
        assert!(matches!(error, ConnectError::Store { .. }), "{error}");
        assert!(error.to_string().contains("pinned to 1-00000002"), "{error}");
    });
}

#[test]
fn store_in_memory_never_replaces_one_on_disk() {
    simulate(async |net| {
        let memory = Node::start(&net, "memory", |builder| builder.voters(1)).await;
        write(&memory, 1, 1).await;
        let disk = start_apart(&net, "disk", [&memory], alone).await;
        meet(&net, &memory, &disk).await;
        assert_eq!((read(&memory, 1).await, read(&disk, 1).await), (Some(1), None));
        assert!(has_conflict(&memory) && has_conflict(&disk));
    });
}

#[test]
fn later_store_in_memory_retires_in_favour_of_one_on_disk() {
    simulate(async |net| {
        let ([a, _b, _c], later) = two_stores(&net, durable, volatile).await;
        meet(&net, &a, &later).await;
        assert_eq!((read(&later, 1).await, status(&later).state_losses), (Some(1), 1));
    });
}
