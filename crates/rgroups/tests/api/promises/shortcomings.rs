//! The shortcomings that one bad host reaches with default settings cost no more than is documented.

use super::production::{
    CLUSTER, Deployment, GRACE_PERIOD, Node, in_production, in_production_with, timed,
};
use crate::simulated::{ms, secs};
use bytes::Bytes;
use rgroups::topic::{Gap, Item};
use rgroups::{Channel, Config};
use std::time::Duration;
use tokio::time::sleep;

/// The time within which the presets remove a silent member.
const DETECTION_TIME: Duration = secs(9);

#[test]
fn processes_that_are_killed_together_are_removed_after_one_verification() {
    let verification = ms(1_500);
    // Members with adjacent indices are neighbours in the ring.
    for (victims, limit) in [
        (&[1, 3][..], Duration::ZERO),
        (&[0, 1], verification),
        (&[2, 3, 4], verification),
        (&[1, 2, 3, 4], 3 * verification),
    ] {
        in_production_with(Config::tcp([]), async |deployment| {
            deployment.voters().await;
            deployment.client("D").await;
            deployment.client("E").await;
            sleep(secs(1)).await;
            let nodes = deployment.all_nodes();
            victims.iter().for_each(|index| nodes[*index].kill());
            sleep(ms(1)).await;
            let ((), took) = timed(deployment.settle()).await;
            assert!(took < limit + ms(100), "{victims:?}: {took:?}");
        });
    }
}

/// Freezes a member for `pause`, and then starts another one. A voter reads the topic `orders`, to which the
/// frozen member does not subscribe, and provides the state 7. The frozen member subscribes to `other`.
async fn join_beside_a_frozen_member(deployment: &Deployment, pause: Duration) -> (Node, Channel) {
    let [subscriber, _b, _c] = deployment.voters().await;
    let mut orders = subscriber.topic::<Bytes>("orders").subscribe().await;
    orders.fetch_state::<u8>(secs(5)).await.expect("no member has a state");
    subscriber.host.spawn(async move {
        while let Some(item) = orders.next().await {
            match item {
                Item::StateRequest(request) => request.respond(&7),
                Item::Message(_) | Item::Gap(_) => {}
            }
        }
    });
    let frozen = deployment.client("frozen").await;
    let mut other = frozen.topic::<Bytes>("other").subscribe().await;
    frozen.host.spawn(async move { while other.next().await.is_some() {} });
    frozen.host.pause(pause);
    let builder = deployment.builder(&deployment.net.host("joiner"));
    (subscriber, builder.join(CLUSTER).await.expect("joins"))
}

#[test]
fn frozen_non_subscriber_delays_the_topics_of_a_joiner_only_until_its_removal() {
    in_production(async |deployment| {
        let (subscriber, joiner) = join_beside_a_frozen_member(deployment, secs(60)).await;
        let (outcome, took) = timed(joiner.topic("orders").publish_and_wait(&Bytes::new())).await;
        assert_eq!(outcome.unwrap().acknowledged, [subscriber.address()]);
        assert!(took < DETECTION_TIME, "{took:?}");
    });
}

#[test]
fn frozen_non_subscriber_does_not_delay_the_state_of_a_topic() {
    in_production(async |deployment| {
        // The member resumes before it would be removed, which would cause a gap too.
        let (subscriber, joiner) = join_beside_a_frozen_member(deployment, secs(4)).await;
        let view = joiner.view();
        // The provider now waits for a confirmation of the frozen member.
        subscriber.topic("other").publish(&Bytes::new()).await.unwrap();
        let mut orders = joiner.topic::<Bytes>("orders").subscribe().await;
        let (state, took) = timed(orders.fetch_state::<u8>(secs(30))).await;
        assert_eq!(state, Ok(Some(7)));
        assert!(took < ms(500), "{took:?}");
        let Some(Item::Gap(gap @ Gap::MemberLost { .. })) = orders.next().await else {
            panic!("the subscription should get a gap for the frozen member");
        };
        assert!(gap.to_string().contains("contact with frozen"), "{gap}");
        assert_eq!(joiner.view(), view);
    });
}

/// The view of the leave waits 1 s for tail repair, and the next view 2 s for its acknowledgement.
#[test]
fn frozen_member_delays_a_restart_by_three_seconds() {
    in_production(async |deployment| {
        let [mut coordinator, _b, _c] = deployment.voters().await;
        let host = deployment.net.host("frozen");
        let _frozen = deployment.builder(&host).join(CLUSTER).await.unwrap();
        sleep(secs(1)).await;
        host.pause(secs(60));
        assert_eq!(coordinator.shutdown(GRACE_PERIOD).await, Ok(()));
        let ((), took) = timed(deployment.restart(&mut coordinator)).await;
        // The subscriptions of the builder can wait for one more second.
        assert!(took < ms(4_100), "{took:?}");
    });
}
