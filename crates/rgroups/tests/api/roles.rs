//! Roles and administrative members.

use crate::simulated::{join, ms, secs, simulate, size, start, until, voter};
use rgroups::rpc::{CallOptions, Method, RpcError, Targets};
use rgroups::{
    AckOptions, Address, ChannelBuilder, Config, Event, Events, Flags, Message, SyncOutcome,
};
use std::sync::{Arc, Mutex};
use tokio::time::{sleep, timeout};

const PING: Method<(), ()> = Method::new("ping");

fn pingable(builder: ChannelBuilder) -> ChannelBuilder {
    builder.serve(PING, |_, ()| async { Ok(()) })
}

fn drain(events: &mut Events) -> Vec<Event> {
    std::iter::from_fn(|| events.try_next()).collect()
}

fn listed(outcome: SyncOutcome) -> Vec<Address> {
    assert!(outcome.is_success(), "{outcome:?}");
    [outcome.acknowledged, outcome.not_subscribed].concat()
}

#[test]
fn call_to_a_role_reaches_its_members_or_fails() {
    simulate(async |net| {
        let web = join(pingable(net.host("A").builder()).role("web")).await;
        let worker = join(pingable(net.host("B").builder()).role("worker")).await;
        let _tool = join(net.host("T").builder().role("worker").administrative()).await;
        let call = |role: &str, exclude| {
            let options = CallOptions::default().with_exclude(exclude);
            web.call_many(Targets::Role(role.into()), PING, &(), options)
        };
        let responses = call("worker", vec![]).await.unwrap();
        assert_eq!(responses.require_all().unwrap(), [(worker.address(), ())]);
        for role in ["absent", "web"] {
            let error = call(role, vec![web.address()]).await.unwrap_err();
            assert_eq!(error, RpcError::NoTargets { role: Some(role.into()) });
        }
    });
}

#[test]
fn role_views_change_only_with_the_members_of_the_role() {
    simulate(async |net| {
        let a = join(net.host("A").builder()).await;
        let mut workers = a.views().with_role("worker");
        assert_eq!(workers.next().await, Some(vec![]));
        let worker = join(net.host("B").builder().role("worker")).await;
        assert_eq!(workers.next().await, Some(vec![worker.address()]));
        let _web = join(net.host("C").builder().role("web")).await;
        assert!(timeout(secs(5), workers.next()).await.is_err());
        worker.close().await.unwrap();
        assert_eq!(workers.next().await, Some(vec![]));
        a.close().await.unwrap();
        assert_eq!(workers.next().await, None);
    });
}

#[test]
fn administrative_member_joins_merges_and_crashes_without_an_event() {
    simulate(async |net| {
        let [host_a, host_b, host_tool] = net.hosts(["A", "B", "T"]);
        let (a, mut events) = host_a.builder().connect("test").await.unwrap();
        let b = join(host_b.builder()).await;
        until(|| size(&a) == 2).await;
        let mut views = a.views();
        let before = views.latest();
        drain(&mut events);

        let tool = join(host_tool.builder().administrative()).await;
        assert_eq!(size(&tool), 3);
        net.partition([&host_a, &host_b], [&host_tool]);
        sleep(secs(60)).await;
        assert_eq!(size(&tool), 1);
        net.heal();
        until(|| size(&tool) == 3).await;
        sleep(secs(1)).await;
        host_tool.crash();

        assert!(timeout(secs(60), views.next()).await.is_err());
        assert_eq!(drain(&mut events), []);
        assert_eq!(a.view(), before);
        assert_eq!(b.view(), before);
    });
}

#[test]
fn administrative_coordinator_is_hidden_but_can_send_and_be_addressed() {
    simulate(async |net| {
        let tool = join(pingable(net.host("T").builder()).administrative()).await;
        assert_eq!(tool.call_all(PING, &()).await.unwrap_err(), RpcError::NoTargets { role: None });
        let (a, mut events) = pingable(net.host("A").builder()).connect("test").await.unwrap();
        assert_eq!(a.view().members(), [a.address()]);
        assert_eq!(drain(&mut events), [Event::View(a.view())]);
        until(|| size(&tool) == 2).await;

        for caller in [&a, &tool] {
            let responses = caller.call_all(PING, &()).await.unwrap();
            assert_eq!(responses.require_all().unwrap(), [(a.address(), ())]);
        }
        let both = vec![a.address(), tool.address()];
        let responses = a.call_many(both, PING, &(), CallOptions::default()).await.unwrap();
        assert_eq!(responses.ok().count(), 2);

        tool.send(Message::multicast("hello")).await.unwrap();
        let Some(Event::Message(message)) = events.next().await else { panic!("no message") };
        assert_eq!(message.source(), Some(tool.address()));
        a.send(Message::unicast(tool.address(), "reply").with_flags(Flags::NO_FC)).await.unwrap();
    });
}

#[test]
fn outcomes_omit_an_administrative_member_that_is_stalled_or_crashed() {
    simulate(async |net| {
        let (_hosts, [a, _b]) = start(&net, pingable).await;
        let host = net.host("T");
        let _unread = host.builder().administrative().connect("test").await.unwrap();
        sleep(secs(1)).await;
        for is_crashed in [false, true] {
            if is_crashed {
                host.crash();
            }
            let options = AckOptions::default().with_timeout(ms(100));
            let sent = a.send_and_wait(Message::multicast("m"), options).await.unwrap();
            assert_eq!(listed(sent).len(), 2);
            assert_eq!(a.call_all(PING, &()).await.unwrap().require_all().unwrap().len(), 2);
            assert_eq!(listed(a.flush(Some(secs(60))).await.unwrap()).len(), 2);
        }
    });
}

#[test]
fn call_all_stays_totally_ordered_and_skips_the_administrative_sequencer() {
    const APPEND: Method<u32, ()> = Method::new("append");
    simulate(async |net| {
        let logs: [Arc<Mutex<Vec<u32>>>; 3] = Default::default();
        let builder = |name, index: usize| {
            let log = Arc::clone(&logs[index]);
            let config = Config::udp().with_total_order().unwrap();
            net.host(name).builder_with(config).serve(APPEND, move |_, n| {
                log.lock().unwrap().push(n);
                async { Ok(()) }
            })
        };
        let _tool = join(builder("T", 0).administrative()).await;
        let a = join(builder("A", 1)).await;
        let b = join(builder("B", 2)).await;
        until(|| size(&a) == 2).await;
        net.set_latency(ms(20), ms(0));

        // With unicasts, each caller would execute its own request first.
        let (first, second) = tokio::join!(a.call_all(APPEND, &1), b.call_all(APPEND, &2));
        assert_eq!(first.unwrap().require_all().unwrap().len(), 2);
        assert_eq!(second.unwrap().require_all().unwrap().len(), 2);
        let [at_tool, at_a, at_b] = logs.map(|log| log.lock().unwrap().clone());
        assert_eq!(at_a, at_b);
        assert!(at_tool.is_empty());
    });
}

#[test]
fn first_application_member_starts_without_a_state() {
    simulate(async |net| {
        let config = Config::udp().with_state_protocol("STATE").unwrap();
        let _tool = join(net.host("T").builder_with(config.clone()).administrative()).await;
        let joining = net.host("A").builder_with(config).connect_with_state("test", secs(5));
        let (_a, _events, state) = joining.await.unwrap();
        assert!(state.is_none());
    });
}

#[test]
fn administrative_members_vote_and_lead() {
    simulate(async |net| {
        let (_hosts, [leader, _b, _c]) = start(&net, |b| voter(b).administrative()).await;
        let a = join(net.host("D").builder().store_client()).await;
        let _leading = leader.election("e").campaign().await.unwrap();
        assert_eq!(size(&a), 1);
        assert_eq!(a.election("e").leader().await.unwrap().unwrap().member, leader.address());
    });
}
