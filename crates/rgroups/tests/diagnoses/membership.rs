//! Warnings about joins, leaves and failures.

use crate::{FOUNDED, contrast, contrast_among_others, join, records, secs, start, wait, warnings};
use rgroups::testing::Host;
use rgroups::{Config, Event, Message};
use std::time::Duration;

#[test]
fn rollout_with_short_commands_causes_no_warning() {
    for config in [Config::udp(), Config::tcp([])] {
        let logged = warnings(async |net| {
            let replica =
                |host: &Host| host.builder_with(config.clone()).voters(3).data_dir("store");
            let jobs = net.host("jobs");
            let (hosts, members) = start(&net, replica).await;
            let mut restarted = Vec::new();
            for (host, member) in hosts.iter().zip(members) {
                let job =
                    join(jobs.builder_with(config.clone()).administrative().store_client()).await;
                job.counter("runs").increment().await.unwrap();
                job.send(Message::multicast("done")).await.unwrap();
                job.close().await.unwrap();
                member.shutdown(secs(30)).await.unwrap();
                wait(2).await;
                restarted.push(join(replica(host)).await);
                wait(10).await;
            }
            wait(120).await;
        });
        assert!(logged.is_empty(), "{logged:#?}");
    }
}

#[test]
fn crash_is_logged_but_not_a_leave() {
    contrast(&["RG0308"], async |net, crashes| {
        let (hosts, [_a, _b, c]) = start(&net, Host::builder).await;
        if crashes {
            hosts[2].crash();
        } else {
            c.close().await.unwrap();
        }
        wait(90).await;
    });
}

#[test]
fn broken_link_is_logged_but_not_a_partition() {
    for is_partition in [false, true] {
        let logged = warnings(async |net| {
            let (hosts, [_a, b, c]) = start(&net, Host::builder).await;
            let unreachable = if is_partition { &hosts[..2] } else { &hosts[1..2] };
            net.partition(unreachable, &hosts[2..]);
            b.send(Message::unicast(c.address(), "ping")).await.unwrap();
            wait(120).await;
        });
        for code in ["RG0214", "RG0221"] {
            let is_logged = logged.iter().any(|record| record.code == code);
            assert_eq!(is_logged, !is_partition, "{code} in {logged:#?}");
        }
    }
}

#[test]
fn eviction_is_logged_but_not_a_leave() {
    contrast(&["RG0315", "RG0317"], async |net, evicts| {
        let (_, [a, _b, c]) = start(&net, Host::builder).await;
        if evicts {
            a.evict(c.address(), "test").await.unwrap();
        } else {
            c.close().await.unwrap();
        }
        wait(90).await;
    });
}

#[test]
fn leave_is_logged_only_if_messages_are_unconfirmed() {
    contrast(&["RG0309"], async |net, is_cut_off| {
        let (hosts, [_a, _b, c]) = start(&net, Host::builder).await;
        if is_cut_off {
            net.partition(&hosts[..2], &hosts[2..]);
        }
        c.send(Message::multicast("last")).await.unwrap();
        assert_eq!(c.close().await.is_err(), is_cut_off);
    });
}

#[test]
fn groups_that_meet_are_logged_only_if_their_stacks_differ() {
    contrast(&["RG0313"], async |net, differs| {
        let [left, right] = net.hosts(["A", "B"]);
        net.partition([&left], [&right]);
        let config =
            if differs { Config::udp().with_total_order().unwrap() } else { Config::udp() };
        let (a, _b) = (join(left.builder()).await, join(right.builder_with(config)).await);
        net.heal();
        wait(120).await;
        assert_eq!(a.view().members().len(), if differs { 1 } else { 2 });
    });
}

#[test]
fn neighbour_is_logged_only_if_its_cluster_differs() {
    contrast(&["RG0441"], async |net, differs| {
        let _a = join(net.host("A").builder()).await;
        let cluster = if differs { "other" } else { "test" };
        let _b = net.host("B").builder().join(cluster).await.unwrap();
        wait(60).await;
    });
}

#[test]
fn view_is_logged_only_if_a_member_lacks_view_synchrony() {
    contrast(&["RG0419"], async |net, is_mixed| {
        let config = |is_on: bool| Config::udp().set("GMS", "view_synchrony", &is_on.to_string());
        let _a = join(net.host("A").builder_with(config(true).unwrap())).await;
        let _b = join(net.host("B").builder_with(config(!is_mixed).unwrap())).await;
        wait(10).await;
    });
}

#[test]
fn second_member_founds_a_group_only_if_it_finds_none() {
    for is_cut_off in [true, false] {
        let logged = records(async |net| {
            let [first, second] = net.hosts(["A", "B"]);
            if is_cut_off {
                net.partition([&first], [&second]);
            }
            let _a = join(first.builder()).await;
            let _b = join(second.builder()).await;
        });
        let founders = logged.iter().filter(|record| record.code == FOUNDED).count();
        assert_eq!(founders, if is_cut_off { 2 } else { 1 }, "{logged:#?}");
    }
}

#[test]
fn background_hook_is_logged_only_if_it_fails() {
    contrast(&["RG0321"], async |net, fails| {
        let hook = move |_| async move { if fails { Err("no licence".into()) } else { Ok(()) } };
        let builder = net.host("A").builder().on_join(hook);
        let (mut pump, _events) = builder.connect_pumped("test").unwrap();
        for _ in 0..1_000 {
            let _ = pump.step();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(pump.channel().is_some_and(|channel| channel.is_open()), !fails);
    });
}

#[test]
fn last_messages_are_logged_only_if_a_survivor_does_not_respond() {
    contrast_among_others("RG0415", async |net, is_paused| {
        let hosts = net.hosts(["A", "B", "C"]);
        let a = join(hosts[0].builder()).await;
        let (_b, mut events) = hosts[1].builder().connect("test").await.unwrap();
        let _c = join(hosts[2].builder()).await;
        // The pause then begins before the request of B reaches C.
        net.set_latency(Duration::from_millis(5), Duration::ZERO);
        a.send(Message::multicast("last")).await.unwrap();
        wait(1).await;
        hosts[0].crash();
        while !matches!(events.next().await.unwrap(), Event::Suspected { .. }) {}
        if is_paused {
            hosts[2].pause(secs(5));
        }
        wait(60).await;
    });
}

#[test]
fn joiner_is_logged_only_if_auth_rejects_it() {
    contrast(&["RG0515"], async |net, is_unknown| {
        let mut config = Config::udp().insert_above("STABLE", "AUTH").unwrap();
        for (attribute, value) in [
            ("auth_class", "org.jgroups.auth.RegexMembership"),
            ("auth_token.match_string", "A|B"),
            ("auth_token.match_logical_name", "true"),
        ] {
            config = config.set("AUTH", attribute, value).unwrap();
        }
        let _a = join(net.host("A").builder_with(config.clone())).await;
        let joiner = net.host(if is_unknown { "X" } else { "B" });
        let joined = joiner.builder_with(config).join("test").await;
        assert_eq!(joined.is_err(), is_unknown);
        wait(10).await;
    });
}
