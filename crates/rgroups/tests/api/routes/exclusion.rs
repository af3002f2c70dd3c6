//! A member that `slow_member="exclude"` has removed stays out until it reads again.

use super::member::group_on;
use super::route::{Route, TOPIC, payload};
use super::{CREDITS, SIZE, for_each, set_flow_control};
use crate::simulated::{ms, secs, size, until};
use rgroups::{Config, NotReady};
use tokio::time::sleep;

#[test]
fn excluded_member_stays_out_until_it_reads_again() {
    // Member 0 is the coordinator.
    for (preset, stuck) in [(Config::udp(), 2), (Config::tcp([]), 2), (Config::udp(), 0)] {
        println!("stuck member: {stuck}");
        let config = set_flow_control(preset, "max_credits", &CREDITS.to_string());
        let config = set_flow_control(config, "slow_member", "exclude");
        let config = set_flow_control(config, "slow_member_timeout", "12000");
        for_each(&[Route::Raw, TOPIC], async |net, route| {
            let members = group_on(&net.hosts(["A", "B", "C"]), config.clone(), route).await;
            let stuck = &members[stuck];
            let sender = &members[1].channel;
            stuck.stall();
            let channel = sender.clone();
            tokio::spawn(async move {
                while route.send(&channel, None, payload(0, SIZE)).await.is_ok() {
                    sleep(ms(200)).await;
                }
            });
            until(|| size(sender) == 2).await;
            let view = sender.view().id();
            sleep(secs(240)).await;
            assert_eq!(sender.view().id(), view);
            assert!(stuck.channel.gauges().unconsumed_bytes <= 2 * CREDITS as u64);
            let health = stuck.channel.monitor().health().await;
            assert!(health.not_ready().contains(&NotReady::Rejoining), "{health}");
            assert!(!health.is_live());

            stuck.resume();
            until(|| members.iter().all(|member| size(&member.channel) == 3)).await;
            assert!(stuck.channel.monitor().health().await.is_ready());
        });
    }
}
