//! Leader elections.

use crate::simulated::{begin, secs, simulate, size, start, until, voter};
use rgroups::{Address, Channel, Leaders};
use std::sync::{Arc, Mutex};
use tokio::time::{sleep, timeout};

/// Waits for the next change, and returns the leading member.
async fn next(leaders: &mut Leaders) -> Option<Address> {
    leaders.next().await.expect("open").map(|leader| leader.member)
}

fn leaders(channel: &Channel) -> Leaders {
    channel.election("e").leaders().expect("the channel uses the store")
}

#[test]
fn leadership_passes_to_the_next_candidate() {
    simulate(async |net| {
        let (_, [a, b, c]) = start(&net, voter).await;
        let mut seen = leaders(&c);
        assert_eq!(next(&mut seen).await, None);
        let first = b.election("e").campaign().await.unwrap();
        assert_eq!(next(&mut seen).await, Some(b.address()));
        let (at_c, at_a) = (c.election("e"), a.election("e"));
        let (second, _third) = (begin(at_c.campaign()).await, begin(at_a.campaign()).await);
        assert!(a.lock("e").try_lock(secs(0)).await.is_ok(), "locks have their own names");

        b.close().await.unwrap();
        let second = second.await.unwrap();
        assert!(second.token() > first.token());
        assert_eq!(next(&mut seen).await, Some(c.address()));
        let leader = at_a.leader().await.unwrap().unwrap();
        assert_eq!((leader.member, leader.term), (c.address(), second.token()));
    });
}

#[test]
fn only_the_majority_has_a_leader() {
    simulate(async |net| {
        let ([host_a, host_b, host_c], members) = start(&net, voter).await;
        // Each job records its member and term once per second.
        let steps = Arc::new(Mutex::new(Vec::new()));
        for member in &members {
            let (steps, address) = (Arc::clone(&steps), member.address());
            let job = move |term| {
                let steps = Arc::clone(&steps);
                async move {
                    loop {
                        steps.lock().unwrap().push((address, term));
                        sleep(secs(1)).await;
                    }
                }
            };
            member.election("e").while_leader(job).unwrap();
            sleep(secs(3)).await;
        }
        let [a, b, c] = &members;
        let mut at_a = leaders(a);
        assert_eq!(next(&mut at_a).await, Some(a.address()));

        net.partition([&host_a], [&host_b, &host_c]);
        assert_eq!(next(&mut at_a).await, None);
        sleep(secs(20)).await;
        assert_eq!(next(&mut leaders(c)).await, Some(b.address()));
        net.heal();
        until(|| size(a) == 3).await;
        sleep(secs(1)).await;
        assert_eq!(next(&mut at_a).await, Some(b.address()));
        assert!(timeout(secs(10), at_a.next()).await.is_err(), "the merge keeps the leader");

        // The former leader has campaigned again.
        b.shutdown(secs(10)).await.unwrap();
        assert_eq!(next(&mut at_a).await, Some(c.address()));
        assert_eq!(a.election("e").leader().await.unwrap().unwrap().member, c.address());
        let _voter = crate::simulated::join(voter(host_b.builder())).await;
        c.shutdown(secs(10)).await.unwrap();
        sleep(secs(1)).await;
        let mut steps = steps.lock().unwrap().clone();
        steps.dedup();
        assert!(
            steps.iter().map(|step| step.0).eq([a, b, c, a].map(Channel::address)),
            "{steps:?}"
        );
        assert!(steps.is_sorted_by(|x, y| x.1 < y.1), "{steps:?}");
    });
}

#[test]
fn campaign_ends_when_it_resigns_or_its_job_returns() {
    simulate(async |net| {
        let (_, [a, b]) = start(&net, voter).await;
        let mut seen = leaders(&b);
        assert_eq!(next(&mut seen).await, None);
        let campaign = a.election("e").while_leader(|_| std::future::pending()).unwrap();
        assert_eq!(next(&mut seen).await, Some(a.address()));
        b.election("e").while_leader(|_| sleep(secs(3))).unwrap();
        sleep(secs(1)).await;
        campaign.resign().await;
        assert_eq!(next(&mut seen).await, Some(b.address()));
        assert_eq!(next(&mut seen).await, None);
        assert!(timeout(secs(30), seen.next()).await.is_err());
    });
}

#[test]
fn failed_job_is_reported_and_restarted_with_backoff() {
    simulate(async |net| {
        net.allow_panics();
        let (_, [a, b]) = start(&net, voter).await;
        let mut runs = 0;
        let job = move |_| {
            runs += 1;
            async move {
                assert!(runs > 8, "outage");
                sleep(secs(31)).await;
                assert!(runs > 9, "outage");
            }
        };
        let mut campaign = a.election("e").while_leader(job).unwrap();
        let mut earliest = net.elapsed();
        for backoff in [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000, 500] {
            let failure = campaign.failed().await.unwrap();
            assert_eq!(failure.message, "outage");
            assert_eq!(failure.backoff.as_millis(), backoff);
            assert!(net.elapsed() >= earliest);
            earliest = net.elapsed() + failure.backoff;
            assert!(b.election("e").campaign().await.unwrap().token() > failure.term);
            assert!(net.elapsed() < earliest, "another member can lead during the backoff");
        }
        sleep(secs(5)).await;
        assert_eq!(b.election("e").leader().await.unwrap().unwrap().member, a.address());
        assert_eq!(campaign.failed().await, None);
    });
}
