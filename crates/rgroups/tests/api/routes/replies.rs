//! Sending from a receive loop or an RPC handler: the reply reserve and deadlock detection.

use super::member::Member;
use super::route::{ALL, Delivery, Handler, Route, TOPIC, UNICAST, join_and_read, payload};
use super::{CAPACITY, CREDITS, SIZE, config, for_each};
use crate::simulated::{ms, secs, simulate_topics, size, until};
use futures_util::future::join_all;
use rgroups::testing::TestNet;
use rgroups::{Address, Config, SendError};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use tokio::time::sleep;

const REQUEST: usize = 0;
const REPLY: usize = 1;

/// Replies to requests, and counts replies. It stops replying at the first error.
struct Replier {
    /// A request on one of these routes gets its reply on the other.
    routes: [Route; 2],
    is_unicast: bool,
    /// The size of requests and replies, in bytes.
    len: usize,
    replies_per_request: usize,
    sent: AtomicUsize,
    received: AtomicUsize,
    error: OnceLock<SendError>,
}

impl Replier {
    fn new(routes: [Route; 2]) -> Self {
        Self {
            routes,
            is_unicast: false,
            len: 7_000,
            replies_per_request: 1,
            sent: AtomicUsize::new(0),
            received: AtomicUsize::new(0),
            error: OnceLock::new(),
        }
    }

    fn destination(&self, peer: Address) -> Option<Address> {
        self.is_unicast.then_some(peer)
    }
}

impl Handler for Arc<Replier> {
    async fn handle(self, delivery: Delivery) -> Result<(), String> {
        if delivery.number == REPLY {
            self.received.fetch_add(1, Relaxed);
            return Ok(());
        }
        let route = if delivery.route == self.routes[0] { self.routes[1] } else { self.routes[0] };
        let to = self.destination(delivery.source);
        for _ in 0..self.replies_per_request {
            if self.error.get().is_some() {
                break;
            }
            if let Err(error) = route.send(&delivery.channel, to, payload(REPLY, self.len)).await {
                self.error.get_or_init(|| error);
            } else {
                self.sent.fetch_add(1, Relaxed);
            }
        }
        Ok(())
    }
}

/// Three members send requests at full speed, in total more than a reserve holds. Asserts that
/// every reply arrives.
async fn assert_all_replies_arrive(net: &TestNet, config: Config, loss: f64, replier: Replier) {
    const MEMBERS: usize = 3;
    let replier = Arc::new(replier);
    let config = replier.routes[0].configure(config);
    let mut routes = replier.routes.to_vec();
    routes.dedup();
    let mut channels = Vec::new();
    for host in net.hosts(["A", "B", "C"]) {
        let builder = host.builder_with(config.clone());
        channels.push(join_and_read(builder, &routes, Arc::clone(&replier)).await);
    }
    until(|| channels.iter().all(|channel| size(channel) == MEMBERS)).await;
    net.set_loss(loss);

    let receivers = if replier.is_unicast { 1 } else { MEMBERS };
    let requests = 21 * CREDITS / receivers / replier.len;
    let produce = async |index: usize| {
        for n in 0..requests {
            let peer = &channels[(index + 1 + n % 2) % MEMBERS];
            let to = replier.destination(peer.address());
            let request = payload(REQUEST, replier.len);
            replier.routes[index % 2].send(&channels[index], to, request).await.expect("sent");
        }
    };
    join_all((0..MEMBERS).map(produce)).await;
    let expected = MEMBERS * requests * receivers * receivers;
    until(|| replier.received.load(Relaxed) >= expected || replier.error.get().is_some()).await;
    assert_eq!(replier.error.get(), None);
    assert_eq!(replier.received.load(Relaxed), expected);
}

#[test]
fn replies_on_the_same_route_complete() {
    for_each(ALL, async |net, route| {
        assert_all_replies_arrive(&net, config(), 0.0, Replier::new([route; 2])).await;
    });
}

#[test]
fn replies_on_crossed_routes_complete() {
    for_each(ALL, async |net, route| {
        let replier = Replier::new([route, Route::Topic("other")]);
        assert_all_replies_arrive(&net, config(), 0.0, replier).await;
    });
}

#[test]
fn unicast_replies_complete() {
    for_each(UNICAST, async |net, route| {
        let replier = Replier { is_unicast: true, ..Replier::new([route; 2]) };
        assert_all_replies_arrive(&net, config(), 0.0, replier).await;
    });
}

#[test]
fn replies_complete_with_total_order() {
    for_each(&[Route::Raw, TOPIC], async |net, route| {
        let config = config().with_total_order().unwrap();
        assert_all_replies_arrive(&net, config, 0.0, Replier::new([route; 2])).await;
    });
}

#[test]
fn replies_complete_despite_loss() {
    for_each(&[Route::Raw, TOPIC], async |net, route| {
        assert_all_replies_arrive(&net, config(), 0.02, Replier::new([route; 2])).await;
    });
}

#[test]
fn replies_larger_than_the_credit_complete() {
    for_each(&[Route::Raw, TOPIC], async |net, route| {
        let replier = Replier { len: CREDITS * 3 / 2, ..Replier::new([route; 2]) };
        assert_all_replies_arrive(&net, config(), 0.0, replier).await;
    });
}

#[test]
fn replies_that_no_member_reads_complete() {
    for_each(ALL, async |net, route| {
        let replier = Arc::new(Replier::new([route, Route::Topic("unread")]));
        let mut channels = Vec::new();
        for host in net.hosts(["A", "B"]) {
            let builder = host.builder_with(route.configure(config()));
            channels.push(join_and_read(builder, &[route], Arc::clone(&replier)).await);
        }
        until(|| size(&channels[0]) == 2).await;
        let produce = async |index: usize| {
            for _ in 0..80 {
                route.send(&channels[index], None, payload(REQUEST, replier.len)).await.unwrap();
            }
        };
        tokio::join!(produce(0), produce(1));
        until(|| replier.sent.load(Relaxed) == 4 * 80).await;
    });
}

#[test]
fn cycle_that_exhausts_the_reserve_fails_with_an_error_that_names_it() {
    for routes in [
        [Route::Raw; 2],
        [Route::Topic("ping"), Route::Topic("pong")],
        [Route::Rpc("ping"), Route::Rpc("pong")],
    ] {
        println!("routes: {routes:?}");
        simulate_topics(async |net| {
            let replier = Arc::new(Replier {
                is_unicast: true,
                replies_per_request: 1_000,
                ..Replier::new(routes)
            });
            let builder = |name| net.host(name).builder_with(config());
            let a = join_and_read(builder("alice"), &routes[..1], Arc::clone(&replier)).await;
            let b = join_and_read(builder("bob"), &routes[1..], Arc::clone(&replier)).await;
            until(|| size(&a) == 2).await;
            // Both requests are sent before either arrives.
            net.set_latency(ms(5), ms(0));
            let began = net.elapsed();
            routes[1].send(&a, Some(b.address()), payload(REQUEST, SIZE)).await.unwrap();
            routes[0].send(&b, Some(a.address()), payload(REQUEST, SIZE)).await.unwrap();

            until(|| replier.error.get().is_some()).await;
            let took = net.elapsed() - began;
            assert!((secs(3)..secs(10)).contains(&took), "{took:?}");
            let Some(SendError::Deadlock { cycle }) = replier.error.get() else {
                panic!("{:?}", replier.error);
            };
            assert!(cycle.contains("alice") && cycle.contains("bob"), "{cycle}");
            if routes[0] != Route::Raw {
                assert!(cycle.contains("ping") && cycle.contains("pong"), "{cycle}");
            }
            // Exactly the accepted replies arrive.
            sleep(secs(30)).await;
            assert_eq!(replier.received.load(Relaxed), replier.sent.load(Relaxed));
        });
    }
}

#[test]
fn reader_that_sends_to_a_stalled_member_waits_without_an_error_or_a_reserve() {
    const REPLIES: usize = 3 * CAPACITY;
    for_each(ALL, async |net, route| {
        let requests = Route::Topic("requests");
        let replier = Arc::new(Replier {
            len: SIZE,
            replies_per_request: REPLIES,
            ..Replier::new([requests, route])
        });
        let builder = |name| net.host(name).builder_with(route.configure(config()));
        let _a = join_and_read(builder("A"), &[requests], Arc::clone(&replier)).await;
        let b = Member::join(builder("B"), route).await;
        b.stall();
        requests.send(&b.channel, None, payload(REQUEST, SIZE)).await.unwrap();
        sleep(secs(45)).await;
        assert_eq!(replier.error.get(), None);
        assert!(replier.sent.load(Relaxed) <= CAPACITY);
        b.resume();
        until(|| b.consumed().len() == REPLIES).await;
    });
}
