//! `Channel::evict`, on a simulated network.

use crate::simulated::{LEASE, begin, join, ms, secs, simulate, size, start, until, voter};
use rgroups::testing::TestNet;
use rgroups::{Channel, Config, Event, EvictError, Message, Removal};
use tokio::time::{Instant, sleep};

async fn last_removal(at: &Channel) -> Removal {
    let history = at.monitor().report().await.expect("running").history;
    history.into_iter().flat_map(|change| change.removed).last().expect("a removal").1
}

#[test]
fn eviction_unblocks_senders_and_tells_the_member_why() {
    for config in
        [Config::udp(), Config::load("udp-new").unwrap(), Config::udp().with_total_order().unwrap()]
    {
        simulate(async |net| {
            let [host_a, host_b] = net.hosts(["A", "B"]);
            let a = join(host_a.builder_with(config.clone())).await;
            let (b, mut unread) =
                host_b.builder_with(config.clone()).connect("test").await.unwrap();
            let flood = async {
                for _ in 0..20_000 {
                    a.send(Message::multicast(vec![0; 1_000])).await.unwrap();
                }
            };
            let mut flood = begin(flood).await;
            assert!(tokio::time::timeout(secs(5), &mut flood).await.is_err());
            let peers = a.monitor().report().await.unwrap().peers;
            let blocking = peers.iter().filter(|peer| peer.is_blocking).map(|peer| peer.peer);
            assert_eq!(Vec::from_iter(blocking), [b.address()]);

            assert!(a.evict(b.address(), "stuck").await.unwrap().acknowledged);
            flood.await;
            let evicted = b.evicted().expect("B was told");
            assert_eq!((evicted.by, evicted.reason.as_str()), (a.address(), "stuck"));
            let mut last = None;
            while let Some(event) = unread.next().await {
                last = Some(event);
            }
            assert_eq!(last, Some(Event::Evicted(evicted.clone())));
            sleep(secs(180)).await;
            assert_eq!(size(&a), 1, "B must not return through a merge");
        });
    }
}

#[test]
fn any_member_evicts_any_other_under_loss() {
    for (seed, (requester, victim)) in (0..36).zip([(0, 1), (1, 0), (1, 2), (2, 0)].iter().cycle())
    {
        TestNet::run(seed, async |net| {
            let (_hosts, all) = start::<3>(&net, |builder| builder).await;
            net.set_loss(0.1);
            let (requester, victim) = (&all[*requester], &all[*victim]);
            requester.evict(victim.address(), "why").await.unwrap();
            assert!(victim.evicted().is_some(), "seed {seed}");
            until(|| all.iter().all(|member| !member.is_open() || size(member) == 2)).await;
            let expected = Removal::Evicted { by: requester.address(), reason: "why".into() };
            assert_eq!(last_removal(requester).await, expected);
        });
    }
}

#[test]
fn paused_member_is_removed_and_stops_when_it_resumes() {
    simulate(async |net| {
        let (hosts, [a, b, c]) = start(&net, |builder| builder).await;
        hosts[2].pause(secs(5));
        assert!(!b.evict(c.address(), "frozen").await.unwrap().acknowledged);
        until(|| size(&a) == 2 && c.evicted().is_some()).await;
        assert_eq!(last_removal(&a).await.by(), Some(b.address()));
    });
}

#[test]
fn lock_of_an_evicted_member_expires_instead_of_being_released() {
    simulate(async |net| {
        let (_hosts, [a, _b, c]) = start(&net, voter).await;
        let guard = c.lock("deploy").lock().await.unwrap();
        let (valid_until, began) = (Instant::now() + guard.valid_for(), Instant::now());
        a.evict(c.address(), "").await.unwrap();
        assert!(guard.loss().is_some());
        let next = a.lock("deploy").lock().await.unwrap();
        assert!(Instant::now() >= valid_until && began.elapsed() < 3 * LEASE);
        assert!(next.token() > guard.token());
    });
}

#[test]
fn invalid_evictions_are_refused() {
    simulate(async |net| {
        let (_hosts, [a, b]) = start(&net, |builder| builder).await;
        assert_eq!(a.evict(a.address(), "").await, Err(EvictError::NotMember(a.address())));
        let too_long = a.evict(b.address(), &"x".repeat(257)).await;
        assert_eq!(too_long, Err(EvictError::ReasonTooLong(257)));
        sleep(ms(500)).await;
        assert!(a.evict(b.address(), &"x".repeat(256)).await.unwrap().acknowledged);
        assert_eq!(a.evict(b.address(), "").await, Err(EvictError::NotMember(b.address())));
        assert!(matches!(b.evict(a.address(), "").await, Err(EvictError::Refused(_))));
    });
}
