//! The faults of `TestNet`. Its determinism is tested in `random_faults`.

use crate::simulated::{join, ms, secs, simulate, size, start, until};
use futures_util::StreamExt;
use rgroups::rpc::Method;
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, ChannelBuilder, Config, Event, Events, Flags, Message};
use std::time::Duration;
use tokio::time::sleep;

const PING: Method<(), ()> = Method::new("ping");

fn pingable(builder: ChannelBuilder) -> ChannelBuilder {
    builder.serve(PING, |_, ()| async { Ok(()) })
}

/// Sends 200 unreliable unicasts, and returns how many of them `events` has received.
async fn arrivals(from: &Channel, (to, events): &mut (Channel, Events)) -> usize {
    for _ in 0..200 {
        let message = Message::unicast(to.address(), "probe").with_flags(Flags::NO_RELIABILITY);
        from.send(message).await.expect("sent");
        sleep(ms(2)).await;
    }
    sleep(ms(100)).await;
    std::iter::from_fn(|| events.try_next()).filter(|e| matches!(e, Event::Message(_))).count()
}

#[tokio::test(start_paused = true)]
async fn partition_splits_the_view_and_heal_merges_it() {
    let net = TestNet::new(1);
    let ([host_a, host_b, host_c], [a, b, c]) = start(&net, pingable).await;
    net.partition([&host_a, &host_b], [&host_c]);
    sleep(secs(60)).await;
    assert_eq!([&a, &b, &c].map(size), [2, 2, 1]);
    net.heal();
    until(|| [&a, &b, &c].map(size) == [3; 3]).await;
    assert!(a.view().is_merge());
    assert_eq!(c.call_all(PING, &()).await.unwrap().ok().count(), 3);
}

#[tokio::test]
#[should_panic(expected = "TestNet needs tokio's paused clock")]
async fn network_requires_the_paused_clock() {
    TestNet::new(1);
}

#[test]
fn block_drops_one_direction_and_loss_drops_a_share() {
    simulate(async |net| {
        let [host_a, host_b] = net.hosts(["A", "B"]);
        let mut a = host_a.builder().connect("test").await.unwrap();
        let mut b = host_b.builder().connect("test").await.unwrap();
        net.block(&host_a, &host_b);
        assert_eq!((arrivals(&a.0, &mut b).await, arrivals(&b.0, &mut a).await), (0, 200));
        net.heal();
        assert_eq!(arrivals(&a.0, &mut b).await, 200);
        net.set_loss(0.3);
        let arrived = arrivals(&a.0, &mut b).await;
        assert!((110..170).contains(&arrived), "{arrived}");
    });
}

#[test]
fn latency_delays_each_direction() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, pingable).await;
        net.set_latency(ms(40), ms(0));
        let began = net.elapsed();
        a.call(b.address(), PING, &()).await.unwrap();
        assert!((ms(80)..ms(90)).contains(&(net.elapsed() - began)), "{:?}", net.elapsed() - began);
    });
}

#[test]
fn pause_holds_members_handlers_and_tasks() {
    simulate(async |net| {
        let ([_, host_b], [a, b]) = start(&net, pingable).await;
        let (began, clock) = (net.elapsed(), net.clone());
        let task = host_b.spawn(async move {
            sleep(secs(1)).await;
            clock.elapsed()
        });
        sleep(ms(500)).await;
        host_b.pause(secs(3));
        host_b.pause(secs(1));
        a.call(b.address(), PING, &()).await.unwrap();
        for resumed in [net.elapsed(), task.await.unwrap().unwrap()] {
            assert!((ms(3_500)..ms(3_600)).contains(&(resumed - began)), "{:?}", resumed - began);
        }

        host_b.pause(secs(30));
        until(|| size(&a) == 1).await;
        until(|| size(&a) == 2).await;
        assert_eq!(a.call(b.address(), PING, &()).await, Ok(()));
    });
}

#[test]
fn crash_ends_members_and_tasks_without_a_leave() {
    simulate(async |net| {
        let ([_, host_b], [a, b]) = start(&net, pingable).await;
        let task = host_b.spawn(sleep(secs(1)));
        host_b.pause(secs(100));
        host_b.crash();
        assert_eq!(task.await.unwrap(), None);
        b.views().count().await;
        assert!(!b.is_open());
        sleep(secs(3)).await;
        assert_eq!(size(&a), 2, "only failure detection reveals the crash");
        until(|| size(&a) == 1).await;

        let restarted = join(pingable(host_b.builder())).await;
        assert_ne!(restarted.address(), b.address());
        assert_eq!(a.call(restarted.address(), PING, &()).await, Ok(()));
        assert!(net.elapsed() < secs(100), "the crash has ended the pause");
    });
}

/// Starts the members A, B and C with `config`.
async fn trio(net: &TestNet, config: Config) -> ([Host; 3], [(Channel, Events); 3]) {
    let hosts = net.hosts(["A", "B", "C"]);
    let mut members = Vec::new();
    for host in &hosts {
        let builder = pingable(host.builder_with(config.clone()));
        members.push(builder.connect("test").await.expect("joins"));
    }
    until(|| members.iter().all(|(channel, _)| size(channel) == 3)).await;
    (hosts, members.try_into().expect("three members"))
}

/// Returns the time until `events` yields a message.
async fn time_to_message(net: &TestNet, events: &mut Events) -> Duration {
    let start = net.elapsed();
    while !matches!(events.next().await.expect("open"), Event::Message(_)) {}
    net.elapsed() - start
}

#[test]
fn multicast_crosses_the_senders_link_once_per_tcp_connection() {
    for (config, copies) in [(Config::udp(), 1), (Config::tcp([]), 2)] {
        simulate(async |net| {
            net.set_mtu(1_500);
            net.set_link_rate(Some(16_000_000));
            let (_, [a, mut b, mut c]) = trio(&net, config).await;
            a.0.send(Message::multicast(vec![0; 2_000_000])).await.unwrap();
            let time =
                time_to_message(&net, &mut b.1).await + time_to_message(&net, &mut c.1).await;
            assert!((secs(copies)..secs(copies) + ms(400)).contains(&time), "{time:?}");
        });
    }
}

#[test]
fn senders_share_the_link_of_their_receiver() {
    for config in [Config::udp(), Config::tcp([])] {
        simulate(async |net| {
            net.set_mtu(1_500);
            let ([_, _, host_c], [a, b, mut c]) = trio(&net, config).await;
            for (rate, expected) in [(Some(16_000_000), secs(1)..ms(1_500)), (None, ms(0)..ms(200))]
            {
                host_c.set_link_rate(rate);
                for sender in [&a.0, &b.0] {
                    sender.send(Message::unicast(c.0.address(), vec![0; 1_000_000])).await.unwrap();
                }
                let time =
                    time_to_message(&net, &mut c.1).await + time_to_message(&net, &mut c.1).await;
                assert!(expected.contains(&time), "{time:?} at {rate:?}");
            }
        });
    }
}

#[test]
fn tcp_buffers_a_bounded_amount_for_a_paused_host() {
    simulate(async |net| {
        let ([host_a, host_b, _], [a, mut b, _c]) = trio(&net, Config::tcp([])).await;
        host_b.pause(secs(2));
        for _ in 0..100 {
            a.0.send(Message::unicast(b.0.address(), vec![0; 10_000])).await.unwrap();
        }
        sleep(secs(1)).await;
        host_a.crash();
        sleep(secs(2)).await;
        let events = std::iter::from_fn(|| b.1.try_next());
        let received = events.filter(|event| matches!(event, Event::Message(_))).count();
        assert!((20..=26).contains(&received), "{received} messages of 10 kB");
    });
}

#[test]
fn tcp_group_recovers_from_a_partition_and_a_crash_deterministically() {
    let scenario = async |net: TestNet| {
        let ([host_a, host_b, host_c], [a, b, c]) = trio(&net, Config::tcp([])).await;
        net.set_latency(ms(1), ms(20));
        net.partition([&host_a, &host_b], [&host_c]);
        until(|| [&a.0, &b.0, &c.0].map(size) == [2, 2, 1]).await;
        net.heal();
        until(|| [&a.0, &b.0, &c.0].map(size) == [3; 3]).await;

        host_c.crash();
        sleep(secs(3)).await;
        assert_eq!(size(&a.0), 3, "a power failure closes no connection");
        let first = join(pingable(host_c.builder_with(Config::tcp([])))).await;
        let _second = join(pingable(host_c.builder_with(Config::tcp([])))).await;
        until(|| size(&first) == 4 && !first.view().contains(c.0.address())).await;
        assert_eq!(first.call_all(PING, &()).await.unwrap().ok().count(), 4);
        (net.elapsed(), first.address())
    };
    assert_eq!(TestNet::run(3, scenario), TestNet::run(3, scenario));
}

#[test]
fn networks_with_one_seed_keep_their_own_names_in_errors() {
    async fn departed_member(net: &TestNet, name: &str) -> rgroups::Address {
        let member = net.host("host").builder().name(name).join("test").await.unwrap();
        let address = member.address();
        member.close().await.unwrap();
        address
    }
    TestNet::run(1, async |net| {
        let address = departed_member(&net, "first").await;
        let other = || TestNet::run(1, async |net| departed_member(&net, "second").await);
        assert_eq!(std::thread::spawn(other).join().unwrap(), address);
        let text = rgroups::SendError::NotMember(address).to_string();
        assert!(text.contains("first is not"), "{text}");
    });
}
