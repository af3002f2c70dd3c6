//! Which end of a failed link is excluded, and when that end is ready again.

use crate::simulated::{join, ms, secs, simulate, size, until};
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, Config, Message};
use std::time::Duration;
use tokio::time::{Instant, sleep};

fn presets() -> [Config; 2] {
    [Config::tcp([]), Config::udp()]
}

async fn start(hosts: &[Host], config: &Config) -> Vec<Channel> {
    let mut members = Vec::new();
    for host in hosts {
        members.push(join(host.builder_with(config.clone())).await);
    }
    until(|| members.iter().all(|member| size(member) == hosts.len())).await;
    members
}

async fn multicast_for(channel: &Channel, duration: Duration) {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        channel.send(Message::multicast("tick")).await.expect("the channel is open");
        sleep(ms(500)).await;
    }
}

/// Runs `concurrent` multicasting commands at a time on a host whose link to C has failed.
fn assert_commands_exclude_nobody(concurrent: usize, break_link: fn(&TestNet, &Host, &Host)) {
    for config in presets() {
        simulate(async |net| {
            let hosts = net.hosts(["A", "B", "C"]);
            let commands = net.host("commands");
            let members = start(&hosts, &config).await;
            sleep(secs(120)).await;
            break_link(&net, &commands, &hosts[2]);
            let run_command = async || {
                let command = join(commands.builder_with(config.clone())).await;
                multicast_for(&command, secs(30)).await;
                // The close reports that C lacks the messages.
                let _ = command.close().await;
            };
            let run_commands = async {
                for _ in 0..3 {
                    futures_util::future::join_all((0..concurrent).map(|_| run_command())).await;
                    sleep(secs(30)).await;
                }
            };
            let is_excluded = || !members[0].view().contains(members[2].address());
            let exclusion = async {
                while !is_excluded() {
                    sleep(ms(100)).await;
                }
            };
            tokio::select! {
                () = run_commands => {}
                () = exclusion => panic!("C was excluded after {:?}", net.elapsed()),
            }
        });
    }
}

#[test]
fn commands_behind_a_failed_link_exclude_no_lasting_member() {
    assert_commands_exclude_nobody(1, |net, commands, peer| net.partition([commands], [peer]));
}

#[test]
fn commands_behind_a_one_way_link_exclude_no_lasting_member() {
    assert_commands_exclude_nobody(1, |net, commands, peer| net.block(commands, peer));
    assert_commands_exclude_nobody(1, |net, commands, peer| net.block(peer, commands));
}

#[test]
fn concurrent_commands_on_one_host_count_as_one_failed_link() {
    assert_commands_exclude_nobody(2, |net, commands, peer| net.partition([commands], [peer]));
}

#[test]
fn recent_joiner_that_multicasts_stays_if_its_link_has_worked() {
    for config in presets() {
        simulate(async |net| {
            let hosts = net.hosts(["A", "B", "C"]);
            let members = start(&hosts, &config).await;
            sleep(secs(2)).await;
            net.partition([&hosts[1]], [&hosts[2]]);
            multicast_for(&members[2], secs(30)).await;
            let view = members[0].view();
            assert_eq!(view.members(), [members[0].address(), members[2].address()]);
        });
    }
}

/// Returns three members, of which C stays out because its link to B has failed.
async fn start_with_excluded_member(net: &TestNet, config: &Config) -> ([Host; 3], Vec<Channel>) {
    let hosts = net.hosts(["A", "B", "C"]);
    let members = start(&hosts, config).await;
    net.partition([&hosts[1]], [&hosts[2]]);
    multicast_for(&members[1], secs(60)).await;
    assert_eq!(size(&members[2]), 1);
    assert!(!members[2].monitor().health().await.is_ready());
    (hosts, members)
}

#[test]
fn excluded_member_is_ready_only_after_its_merge() {
    for config in presets() {
        simulate(async |net| {
            let (_hosts, members) = start_with_excluded_member(&net, &config).await;
            net.heal();
            let healed_at = Instant::now();
            while !members[2].monitor().health().await.is_ready() {
                sleep(ms(10)).await;
                assert!(healed_at.elapsed() < secs(30), "C is still not ready");
            }
            assert_eq!(size(&members[2]), 3);
        });
    }
}

#[test]
fn excluded_member_becomes_ready_if_its_group_is_gone() {
    for config in presets() {
        simulate(async |net| {
            let (hosts, members) = start_with_excluded_member(&net, &config).await;
            hosts[..2].iter().for_each(Host::crash);
            sleep(secs(90)).await;
            assert!(members[2].monitor().health().await.is_ready());
        });
    }
}
