//! A subscription that starts from another member's state.

use super::{config, pair, value};
use crate::simulated::{each, join, ms, secs, simulate_topics, size, start, until};
use rgroups::topic::{Gap, Item, Overflow, Subscription};
use rgroups::{Channel, Config};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The index of a publisher, its sequence number, and padding.
type Update = (usize, u32, String);
/// The next sequence number of each publisher.
type State = [u32; 2];

const UPDATES: u32 = 200;

/// Applies updates and provides the state until the topic is idle. Panics if an update is missing
/// or repeated.
fn spawn_replica(mut subscription: Subscription<Update>, mut state: State) -> JoinHandle<State> {
    tokio::spawn(async move {
        while let Ok(item) = timeout(secs(30), subscription.next()).await {
            match item.expect("open") {
                Item::Message(message) => {
                    let (publisher, number, _) = message.value;
                    assert_eq!(number, state[publisher], "publisher {publisher}");
                    state[publisher] += 1;
                    sleep(ms(25)).await;
                }
                Item::StateRequest(request) => request.respond(&state),
                Item::Gap(gap) => panic!("{gap}"),
            }
        }
        state
    })
}

async fn publish_updates(channel: Channel, publisher: usize) {
    let topic = channel.topic::<Update>("t");
    for number in 0..UPDATES {
        topic.publish(&(publisher, number, "x".repeat(2_000))).await.expect("published");
    }
}

#[test]
fn joiners_under_load_get_exactly_the_messages_that_the_state_lacks() {
    let plain = Config::from_plan(config().plan().clone().without("STATE_TRANSFER"));
    let ordered = config().with_total_order().unwrap();
    for (config, loss) in [(plain, 0.0), (config(), 0.02), (ordered, 0.0)] {
        simulate_topics(async |net| {
            let builder = |name| net.host(name).builder_with(config.clone());
            // The first member of the view has no state.
            let a = join(builder("A")).await;
            let b = join(builder("B")).await;
            let mut first = b.topic::<Update>("t").subscribe().await;
            assert_eq!(first.fetch_state::<State>(secs(20)).await, Ok(None));
            let mut replicas = vec![spawn_replica(first, [0, 0])];
            tokio::spawn(publish_updates(a.clone(), 0));
            tokio::spawn(publish_updates(b.clone(), 1));
            sleep(secs(1)).await;

            let mut early = builder("C");
            let before_join = early.subscribe::<Update>("t");
            let _c = join(early).await;
            let d = join(builder("D")).await;
            net.set_loss(loss);
            for mut subscription in [before_join, d.topic::<Update>("t").subscribe().await] {
                let state = subscription.fetch_state::<State>(secs(20)).await.unwrap().unwrap();
                assert!(state != [0, 0] && state != [UPDATES; 2], "not under load: {state:?}");
                replicas.push(spawn_replica(subscription, state));
            }
            for replica in replicas {
                assert_eq!(replica.await.unwrap(), [UPDATES; 2]);
            }
        });
    }
}

#[test]
fn only_a_subscription_that_has_fetched_the_state_is_asked_for_it() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut at_a = a.topic::<u8>("t").subscribe().await;
        let mut at_b = b.topic::<u8>("t").subscribe().await;
        assert_eq!(at_b.fetch_state::<u8>(secs(5)).await, Ok(None));
        assert!(at_a.try_next().is_none());

        // The state can be fetched repeatedly.
        for state in [7_u8, 8] {
            let provide = async {
                let Some(Item::StateRequest(request)) = at_b.next().await else {
                    panic!("not a state request");
                };
                assert_eq!(request.requester(), a.address());
                request.respond(&state);
            };
            let (fetched, ()) = tokio::join!(at_a.fetch_state::<u8>(secs(5)), provide);
            assert_eq!(fetched, Ok(Some(state)));
        }
        // A provider that does not respond is not mistaken for the absence of a state.
        assert!(at_a.fetch_state::<u8>(secs(5)).await.is_err());
    });
}

#[test]
fn next_member_provides_the_state_if_the_first_refuses() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let c = join(net.host("C").builder_with(config())).await;
        until(|| size(&b) == 3).await;
        let [mut at_a, mut at_b, mut at_c] =
            each([&a, &b, &c].map(|channel| channel.topic::<Update>("t").subscribe())).await;
        assert_eq!(at_b.fetch_state::<State>(secs(5)).await, Ok(None));
        spawn_replica(at_b, [3, 4]);
        assert_eq!(at_a.fetch_state::<State>(secs(5)).await, Ok(Some([3, 4])));
        let refuse = async { assert!(matches!(at_a.next().await, Some(Item::StateRequest(_)))) };
        let (fetched, ()) = tokio::join!(at_c.fetch_state::<State>(secs(5)), refuse);
        assert_eq!(fetched, Ok(Some([3, 4])));
    });
}

/// Sums the messages, and fetches the sum at the start and after each gap. Returns it when idle.
async fn replicate_sum(channel: Channel, mut sum: u32) -> u32 {
    let mut subscription = channel.topic::<u32>("t").subscribe().await;
    loop {
        if let Some(fetched) = subscription.fetch_state(secs(30)).await.expect("fetched") {
            sum = fetched;
        }
        loop {
            let Ok(item) = timeout(secs(60), subscription.next()).await else { return sum };
            match item.expect("open") {
                Item::Message(message) => sum += message.value,
                Item::StateRequest(request) => request.respond(&sum),
                Item::Gap(_) => break,
            }
        }
    }
}

#[test]
fn largest_subgroup_keeps_its_state_in_a_merge() {
    for isolated in 0..3 {
        simulate_topics(async |net| {
            let (mut hosts, mut channels): (_, [Channel; 3]) = start(&net, |builder| builder).await;
            hosts.rotate_left(isolated);
            channels.rotate_left(isolated);
            let replicas = channels.clone().map(|channel| tokio::spawn(replicate_sum(channel, 0)));
            sleep(secs(1)).await;
            net.partition(&hosts[..1], &hosts[1..]);
            sleep(secs(20)).await;
            channels[1].topic::<u32>("t").publish(&7).await.unwrap();
            sleep(secs(1)).await;
            net.heal();
            for replica in replicas {
                assert_eq!(replica.await.unwrap(), 7);
            }
        });
    }
}

#[test]
fn restart_during_a_pause_of_the_other_replica_keeps_the_state() {
    for seed in 0..6 {
        rgroups::testing::TestNet::run(seed, async |net| {
            let (hosts, [a, _b]) = start(&net, |builder| builder).await;
            let survivor = tokio::spawn(replicate_sum(a, 7));
            sleep(secs(1)).await;
            hosts[0].pause(secs(5));
            hosts[1].crash();
            let restarted = join(hosts[1].builder()).await;
            assert_eq!(size(&restarted), 1);
            assert_eq!(replicate_sum(restarted, 0).await, 7);
            assert_eq!(survivor.await.unwrap(), 7);
        });
    }
}

/// The first member of the view fetches its state while it cannot hear the publisher.
#[test]
fn state_that_was_fetched_without_a_silent_publisher_is_not_passed_on() {
    simulate_topics(async |net| {
        let hosts = net.hosts(["early", "provider", "publisher", "late"]);
        let mut channels = Vec::new();
        for host in &hosts {
            channels.push(join(host.builder()).await);
        }
        let [early, provider, publisher, late] = &channels[..] else { unreachable!() };
        let replicate = async |channel: &Channel| {
            let mut subscription = channel.topic::<u8>("t").subscribe().await;
            let state = subscription.fetch_state::<Vec<u8>>(secs(5)).await.unwrap();
            let state = state.unwrap_or_default();
            spawn_collector(subscription, state.clone(), 1);
            state
        };
        replicate(provider).await;
        sleep(secs(1)).await;

        net.block(&hosts[2], &hosts[0]);
        net.block(&hosts[2], &hosts[1]);
        publisher.topic::<u8>("t").publish(&1).await.unwrap();
        sleep(ms(10)).await;
        assert_eq!(replicate(early).await, Vec::<u8>::new());

        net.heal();
        net.block(&hosts[2], &hosts[0]);
        let heal_later = async {
            sleep(secs(3)).await;
            net.heal();
        };
        let (state, ()) = tokio::join!(replicate(late), heal_later);
        assert_eq!(state, [1]);
    });
}

#[test]
fn subscribers_that_start_together_agree_on_the_first_state() {
    for delay in 0..12 {
        simulate_topics(async |net| {
            let (_, [a, b, _c, _d, _e]) = start(&net, |builder| builder).await;
            let younger = tokio::spawn(replicate_sum(b, 1));
            sleep(ms(delay)).await;
            assert_eq!(replicate_sum(a, 2).await, younger.await.unwrap());
        });
    }
}

/// Provides the state 5 to each requester, after `delay`.
async fn provide_after(channel: &Channel, delay: std::time::Duration) {
    let mut subscription = channel.topic::<u32>("t").subscribe().await;
    subscription.fetch_state::<u32>(secs(60)).await.expect("fetched");
    tokio::spawn(async move {
        while let Some(Item::StateRequest(request)) = subscription.next().await {
            sleep(delay).await;
            request.respond(&5);
        }
    });
}

async fn fetch(channel: &Channel) -> Result<Option<u32>, rgroups::topic::TopicError> {
    channel.topic::<u32>("t").subscribe().await.fetch_state(secs(20)).await
}

#[test]
fn last_provider_responds_before_it_leaves_and_its_crash_is_an_error() {
    for crashes in [false, true] {
        simulate_topics(async |net| {
            let [a, b] = pair(&net, |builder| builder).await;
            provide_after(&a, secs(3)).await;
            let stop = async {
                sleep(secs(1)).await;
                if crashes { a.kill() } else { a.close().await.unwrap() }
            };
            let (fetched, ()) = tokio::join!(fetch(&b), stop);
            assert_eq!(fetched.ok(), if crashes { None } else { Some(Some(5)) });
        });
    }
}

#[test]
fn slow_provider_is_bypassed_and_a_local_one_is_asked() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        provide_after(&a, secs(30)).await;
        provide_after(&b, ms(1)).await;
        assert_eq!(fetch(&b).await, Ok(Some(5)));
    });
}

/// The provider lacks messages that the requester has received, and has later ones.
#[test]
fn messages_that_can_no_longer_follow_the_state_are_a_gap_and_fail() {
    for provider_overflows in [false, true] {
        simulate_topics(async |net| {
            let [a, b] = pair(&net, |builder| builder).await;
            let topic = a.topic::<u8>("t");
            let mut requester = b.topic::<u8>("t").subscribe().await;
            if !provider_overflows {
                for number in 0..10 {
                    topic.publish(&number).await.unwrap();
                }
                sleep(secs(1)).await;
            }
            let mut provider = topic.subscribe().await.with_overflow(Overflow::DropOldest(2));
            assert_eq!(provider.fetch_state::<Vec<u8>>(secs(5)).await, Ok(None));
            let mut state = Vec::new();
            if provider_overflows {
                topic.publish(&0).await.unwrap();
                state.push(value(provider.next().await).unwrap());
                for number in 1..10 {
                    topic.publish(&number).await.unwrap();
                }
            }
            topic.publish(&10).await.unwrap();
            sleep(secs(1)).await;
            spawn_collector(provider, state, 1);

            let state = requester.fetch_state::<Vec<u8>>(secs(5)).await.unwrap().unwrap();
            assert!(state.contains(&10) && !state.contains(&5), "{state:?}");
            topic.publish(&11).await.unwrap();
            let gap = Gap::MissingFromState { from: a.address() };
            assert_eq!(value(requester.next().await), Err(gap));
            // A loop that fetches again after each gap makes progress.
            requester.fetch_state::<Vec<u8>>(secs(5)).await.unwrap().unwrap();
            topic.publish(&12).await.unwrap();
            assert_eq!(value(requester.next().await), Ok(12));
            requester.ack();
            assert!(a.flush(Some(secs(5))).await.unwrap().failed.contains(&b.address()));
        });
    }
}

/// Appends the messages of `provider` to `state` and provides it. Ignores gaps.
fn spawn_collector(mut provider: Subscription<u8>, mut state: Vec<u8>, batch_size: usize) {
    tokio::spawn(async move {
        let mut items = Vec::new();
        while provider.next_batch(&mut items, batch_size).await > 0 {
            for item in items.drain(..) {
                match item {
                    Item::Message(message) => state.push(message.value),
                    Item::StateRequest(request) => request.respond(&state),
                    Item::Gap(_) => {}
                }
            }
        }
    });
}

#[test]
fn merge_does_not_remove_earlier_messages_from_the_state() {
    simulate_topics(async |net| {
        let (hosts, [a, b, c]) = start(&net, |builder| builder).await;
        let topic = a.topic::<u8>("t");
        let mut provider = topic.subscribe().await;
        assert_eq!(provider.fetch_state::<Vec<u8>>(secs(5)).await, Ok(None));
        spawn_collector(provider, Vec::new(), 1);
        let mut requester = b.topic::<u8>("t").subscribe().await;

        topic.publish(&0).await.unwrap();
        c.topic::<u8>("t").publish(&1).await.unwrap();
        sleep(secs(1)).await;
        net.partition(&hosts[..2], [&hosts[2]]);
        until(|| size(&a) == 2 && size(&c) == 1).await;
        topic.publish(&2).await.unwrap();
        net.heal();
        until(|| [&a, &b, &c].map(size) == [3; 3]).await;
        topic.publish(&3).await.unwrap();

        let state = requester.fetch_state::<Vec<u8>>(secs(5)).await.unwrap();
        assert_eq!(state, Some(vec![0, 1, 2, 3]));
        topic.publish(&4).await.unwrap();
        for item in [Err(Gap::MemberLost { member: c.address() }), Err(Gap::Separated), Ok(4)] {
            assert_eq!(value(requester.next().await), item);
        }
        requester.ack();
        let outcome = a.flush(Some(secs(5))).await.unwrap();
        assert_eq!(outcome.failed_earlier, []);
        assert!(outcome.separated.contains(&c.address()));
    });
}

#[test]
fn state_lacks_exactly_the_messages_that_its_provider_failed_to_decode() {
    for batch_size in [1, 100] {
        simulate_topics(async |net| {
            let [a, b] = pair(&net, |builder| builder).await;
            let mut provider = a.topic::<u8>("t").subscribe().await;
            assert_eq!(provider.fetch_state::<Vec<u8>>(secs(5)).await, Ok(None));
            let topic = b.topic::<u16>("t");
            let mut requester = topic.subscribe().await;
            for number in [0, 1, 300, 301, 2, 302, 3, 303] {
                topic.publish(&number).await.unwrap();
            }
            sleep(secs(1)).await;
            spawn_collector(provider, Vec::new(), batch_size);

            let state = requester.fetch_state::<Vec<u16>>(secs(5)).await.unwrap();
            assert_eq!(state, Some(vec![0, 1, 2, 3]));
            topic.publish(&4).await.unwrap();
            for _ in 0..3 {
                let gap = Gap::MissingFromState { from: b.address() };
                assert_eq!(value(requester.next().await), Err(gap));
            }
            assert_eq!(value(requester.next().await), Ok(4));
        });
    }
}
