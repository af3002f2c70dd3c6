//! The faults of `TestNet`. Its determinism is tested in `random_faults`.

use crate::simulated::{join, ms, secs, simulate, size, start, until};
use futures_util::StreamExt;
use rgroups::rpc::Method;
use rgroups::testing::TestNet;
use rgroups::{Channel, ChannelBuilder, Event, Events, Flags, Message};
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
