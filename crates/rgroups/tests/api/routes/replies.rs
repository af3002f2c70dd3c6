//! Sending from a receive loop or an RPC handler: the reply reserve and deadlock detection.

use super::member::Member;
use super::route::{ALL, Delivery, Handler, Route, TOPIC, UNICAST, join_and_read, payload};
use super::{CAPACITY, CREDITS, SIZE, config, for_each};
use crate::simulated::{ms, secs, simulate_topics, size, until};
use crate::warnings;
use futures_util::future::join_all;
use rgroups::testing::TestNet;
use rgroups::{Address, Config, NotReady, SendError};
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

/// The reserve grows with the unread messages.
#[test]
fn replies_larger_than_the_credit_of_all_members_complete() {
    for_each(&[Route::Raw, TOPIC], async |net, route| {
        let replier = Replier { len: CREDITS * 7, ..Replier::new([route; 2]) };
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
fn cycle_that_exhausts_the_reserve_is_logged_and_fails_the_liveness_check() {
    warnings::start_recording();
    let cases = [
        [Route::Raw; 2],
        [Route::Topic("ping"), Route::Topic("pong")],
        [Route::Rpc("ping"), Route::Rpc("pong")],
    ];
    for (case, routes) in cases.into_iter().enumerate() {
        println!("routes: {routes:?}");
        simulate_topics(async |net| {
            let replier = Arc::new(Replier {
                is_unicast: true,
                replies_per_request: 10_000,
                ..Replier::new(routes)
            });
            let names = ["alice", "bob"].map(|name| format!("{name}-{case}"));
            let builder = |name| net.host(name).builder_with(config());
            let a = join_and_read(builder(&names[0]), &routes[..1], Arc::clone(&replier)).await;
            let b = join_and_read(builder(&names[1]), &routes[1..], Arc::clone(&replier)).await;
            until(|| size(&a) == 2).await;
            // Both requests are sent before either arrives.
            net.set_latency(ms(5), ms(0));
            routes[1].send(&a, Some(b.address()), payload(REQUEST, SIZE)).await.unwrap();
            routes[0].send(&b, Some(a.address()), payload(REQUEST, SIZE)).await.unwrap();

            sleep(secs(50)).await;
            let sent = replier.sent.load(Relaxed);
            // Each member has its credit, its reserve, and a queue of 2 MB in MFC and in UFC.
            assert!(sent * replier.len <= 2 * (12 * CREDITS + 4_000_000), "{sent} replies");
            for member in [&a, &b] {
                assert!(member.monitor().health().await.is_live());
            }
            sleep(secs(20)).await;
            for member in [&a, &b] {
                let health = member.monitor().health().await;
                assert!(!health.is_live());
                assert_eq!(health.not_ready(), [NotReady::ReaderStuck]);
            }
            assert_eq!(replier.sent.load(Relaxed), sent);
            assert_eq!(replier.error.get(), None);

            let warning = warnings::repeated(&names[0], "RG0446").await;
            assert!(names.iter().all(|name| warning.contains(name)), "{warning}");
            if routes[0] != Route::Raw {
                assert!(warning.contains("ping") && warning.contains("pong"), "{warning}");
            }

            // The restart of one member frees the other.
            b.kill();
            sleep(secs(60)).await;
            assert!(a.monitor().health().await.is_live());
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
