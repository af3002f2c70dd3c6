//! The production setting on real TCP connections, which the cluster key protects with TLS.

use super::production::{CLUSTER, ECHO};
use crate::common::{Kind, config};
use crate::simulated::{has_voters, secs, size, until};
use rgroups::security::ClusterKey;
use rgroups::topic::{Gap, Item};
use rgroups::{Channel, Event};

#[tokio::test]
async fn keyed_group_removes_a_killed_voter_without_heartbeats_and_all_services_continue() {
    // No heartbeat timeout can expire in this test.
    let builder = Channel::builder(config(Kind::Tcp))
        .cluster_key(ClusterKey::generate().unwrap())
        .failure_timeout(secs(3_600))
        .voters(3)
        .serve(ECHO, async |_, number| Ok(number));
    let victim = builder.clone().join(CLUSTER).await.unwrap();
    let (survivor, mut events) = builder.clone().connect(CLUSTER).await.unwrap();
    let other = builder.join(CLUSTER).await.unwrap();
    until(|| [&victim, &survivor, &other].iter().all(|member| has_voters(member, 3))).await;
    let counter = |member: &Channel| member.counter("n").with_timeout(secs(60));
    let mut orders = survivor.topic::<u32>("orders").subscribe().await;
    assert_eq!(counter(&victim).increment().await, Ok(1));

    victim.kill();
    until(|| size(&survivor) == 2 && size(&other) == 2).await;
    let is_suspicion =
        |event| matches!(event, Event::Suspected { member, .. } if member == victim.address());
    assert!(std::iter::from_fn(|| events.try_next()).any(is_suspicion));
    assert_eq!(counter(&other).increment().await, Ok(2));
    assert_eq!(other.call(survivor.address(), ECHO, &7).await, Ok(7));
    other.topic("orders").publish(&1).await.unwrap();

    let mut gaps = Vec::new();
    let order = loop {
        match orders.next().await.unwrap() {
            Item::Gap(gap) => gaps.push(gap),
            item => break item.into_message().unwrap().value,
        }
    };
    assert_eq!(order, 1);
    assert!(gaps.contains(&Gap::MemberLost { member: victim.address() }), "{gaps:?}");
}
