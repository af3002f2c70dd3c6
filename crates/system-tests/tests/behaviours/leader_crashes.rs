//! Locks and counters under heavy use while successive leaders of the store crash, in virtual time.

use rgroups::Channel;
use rgroups::testing::{Host, TestNet};
use std::time::Duration;
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);

async fn start(host: &Host) -> Channel {
    host.builder().voters(3).data_dir("store").join("test").await.expect("joins")
}

/// Waits until all members reach all voters, and returns the index of the leader.
async fn leader(members: &[Channel]) -> usize {
    for _ in 0..600 {
        let statuses = Vec::from_iter(members.iter().filter_map(Channel::store_status));
        let is_complete = statuses.iter().all(|status| {
            status.leader == statuses[0].leader
                && status.voters.iter().filter(|voter| voter.is_reachable).count() == 3
        });
        let leader = members.iter().position(|m| Some(m.address()) == statuses[0].leader);
        if let Some(leader) = leader.filter(|_| is_complete) {
            return leader;
        }
        sleep(100 * MS).await;
    }
    panic!("the store has no leader");
}

/// Runs ten rounds. In each, the two followers start `act` fifty times each, and the leader crashes
/// halfway through. Returns the members and the 1,000 results.
async fn run_with_leader_crashes<F>(
    net: &TestNet,
    act: impl Fn(Channel) -> F,
) -> (Vec<Channel>, Vec<F::Output>)
where
    F: Future<Output: Send> + Send + 'static,
{
    let hosts = ["A", "B", "C"].map(|name| net.host(name));
    let (mut members, mut results) = (Vec::new(), Vec::new());
    for host in &hosts {
        members.push(start(host).await);
    }
    for _ in 0..10 {
        let leader = leader(&members).await;
        let mut tasks = Vec::new();
        for n in 0..50 {
            for follower in [leader + 1, leader + 2] {
                tasks.push(tokio::spawn(act(members[follower % 3].clone())));
            }
            sleep(50 * MS).await;
            if n == 25 {
                hosts[leader].crash();
            }
        }
        for task in tasks {
            results.push(task.await.expect("the operation does not panic"));
        }
        members[leader] = start(&hosts[leader]).await;
    }
    leader(&members).await;
    (members, results)
}

#[test]
fn lock_timeouts_leak_no_lock_across_leader_crashes() {
    TestNet::run(1, async |net| {
        let (members, results) = run_with_leader_crashes(&net, |member| async move {
            let guard = member.lock("l").try_lock(150 * MS).await;
            sleep(40 * MS).await;
            guard.is_ok()
        })
        .await;
        let grants = results.iter().filter(|is_granted| **is_granted).count();
        assert!((50..950).contains(&grants), "grants must race with deadlines: {grants} of 1,000");
        // A member's writes are applied in order, so its releases precede this one.
        for member in &members {
            member.counter("c").increment().await.expect("the increment succeeds");
        }
        let result = members[0].lock("l").try_lock(Duration::ZERO).await;
        assert_eq!(result.err(), None, "the lock is free immediately");
    });
}

#[test]
fn increments_apply_once_across_leader_crashes() {
    TestNet::run(1, async |net| {
        let (_, mut numbers) = run_with_leader_crashes(&net, |member| async move {
            member.counter("c").increment().await.expect("the increment succeeds")
        })
        .await;
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(1..=1_000));
    });
}
