//! A member that `slow_member="exclude"` has removed stays out until it reads again.

use super::member::{Member, group_on};
use super::route::{Route, TOPIC, payload};
use super::{CREDITS, SIZE, for_each, set_flow_control};
use crate::simulated::{
    broadcasts, ms, secs, simulate_broadcast_topics, simulate_topics, size, until,
};
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, Config, NotReady};
use std::time::Duration;
use tokio::time::sleep;

fn excluding(preset: Config) -> Config {
    let config = set_flow_control(preset, "max_credits", &CREDITS.to_string());
    let config = set_flow_control(config, "slow_member", "exclude");
    set_flow_control(config, "slow_member_timeout", "12000")
}

fn keep_sending(channel: &Channel, route: Route) {
    let channel = channel.clone();
    tokio::spawn(async move {
        while route.send(&channel, None, payload(0, SIZE)).await.is_ok() {
            sleep(ms(200)).await;
        }
    });
}

/// A group in which the member at index 1 sends, and another has stopped reading. Only the sender has
/// the policy `exclude`.
struct Scenario {
    hosts: [Host; 3],
    members: Vec<Member>,
    config: Config,
    stuck: usize,
}

impl Scenario {
    /// Runs `test` on both transports, with a stuck coordinator and with another stuck member.
    fn for_each(test: impl AsyncFn(TestNet, Self)) {
        for (transport, preset) in [("UDP", Config::udp()), ("TCP", Config::tcp([]))] {
            for stuck in [0, 2] {
                println!("{transport}, stuck member: {stuck}");
                simulate_topics(async |net| {
                    let scenario = Self::start(&net, preset.clone(), stuck).await;
                    test(net, scenario).await;
                });
            }
        }
    }

    async fn start(net: &TestNet, preset: Config, stuck: usize) -> Self {
        let hosts = net.hosts(["A", "B", "C"]);
        let config = set_flow_control(preset, "max_credits", &CREDITS.to_string());
        let configs = [config.clone(), excluding(config.clone()), config.clone()];
        let mut members = Vec::new();
        for (host, config) in hosts.iter().zip(configs) {
            members.push(Member::join(host.builder_with(config), TOPIC).await);
        }
        until(|| members.iter().all(|member| size(&member.channel) == 3)).await;
        members[stuck].stall();
        keep_sending(&members[1].channel, TOPIC);
        Self { hosts, members, config, stuck }
    }

    fn sender(&self) -> &Channel {
        &self.members[1].channel
    }

    async fn add_member(&mut self, host: &Host) {
        self.members.push(Member::join(host.builder_with(self.config.clone()), TOPIC).await);
    }

    /// Separates the stuck member and `companions` from the others, shortly before its exclusion.
    async fn partition(&self, net: &TestNet, companions: &[&Host]) {
        // A direct topic has three quarters of the credit, and so blocks earlier.
        sleep(secs(if broadcasts() { 20 } else { 18 })).await;
        assert_eq!(size(self.sender()), 3);
        let side = companions.iter().copied().chain([&self.hosts[self.stuck]]);
        net.partition(side, [&self.hosts[1], &self.hosts[2 - self.stuck]]);
        until(|| size(self.sender()) == 2).await;
    }

    /// Asserts that the group settles without the stuck member, which returns once it reads.
    async fn assert_stays_out(&self, may_return_briefly: bool) {
        let stuck = &self.members[self.stuck];
        if may_return_briefly {
            sleep(secs(120)).await;
        }
        for _ in 0..24_000 {
            assert!(!self.sender().view().contains(stuck.address()));
            sleep(ms(10)).await;
        }
        assert_eq!(size(self.sender()), self.members.len() - 1);
        let unconsumed = stuck.channel.gauges().unconsumed_bytes;
        assert!(unconsumed <= (CREDITS + SIZE) as u64, "{unconsumed} bytes");
        let health = stuck.channel.monitor().health().await;
        assert!(health.not_ready().contains(&NotReady::Rejoining), "{health}");
        assert!(!health.is_live());

        stuck.resume();
        let count = self.members.len();
        while !stuck.channel.monitor().health().await.is_ready() {
            sleep(ms(10)).await;
        }
        assert!(size(&stuck.channel) > 1, "the member is ready before its merge");
        until(|| self.members.iter().all(|member| size(&member.channel) == count)).await;
        assert!(stuck.channel.monitor().health().await.is_ready());
        sleep(secs(1)).await;
        let consumed = stuck.consumed().len();
        until(|| stuck.consumed().len() > consumed).await;
    }
}

#[test]
fn excluded_member_stays_out_until_it_reads_again() {
    // Member 0 is the coordinator.
    for (preset, stuck) in [(Config::udp(), 2), (Config::tcp([]), 2), (Config::udp(), 0)] {
        println!("stuck member: {stuck}");
        let config = excluding(preset);
        for_each(&[Route::Raw, TOPIC], async |net, route| {
            let members = group_on(&net.hosts(["A", "B", "C"]), config.clone(), route).await;
            let stuck = &members[stuck];
            let sender = &members[1].channel;
            stuck.stall();
            keep_sending(sender, route);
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

#[test]
fn member_that_misses_the_notice_of_its_exclusion_stays_out() {
    // The longer outage lets the stuck member install a view of its own.
    for outage in [secs(3), secs(90)] {
        println!("outage: {outage:?}");
        Scenario::for_each(async |net, scenario| {
            scenario.partition(&net, &[]).await;
            sleep(outage).await;
            net.heal();
            scenario.assert_stays_out(false).await;
        });
    }
}

#[test]
fn member_that_misses_the_notice_stops_taking_the_multicasts_that_it_overhears() {
    simulate_broadcast_topics(async |net| {
        let scenario = Scenario::start(&net, Config::udp(), 2).await;
        sleep(secs(20)).await;
        net.block(&scenario.hosts[0], &scenario.hosts[2]);
        until(|| size(scenario.sender()) == 2).await;
        sleep(secs(3)).await;
        net.heal();
        for _ in 0..1_000 {
            scenario.members[1].send(0..1).await;
            sleep(ms(20)).await;
        }
        let unconsumed = scenario.members[2].channel.gauges().unconsumed_bytes as usize;
        assert!((2 * CREDITS..5 * CREDITS).contains(&unconsumed), "{unconsumed} bytes");
    });
}

#[test]
fn new_member_does_not_bring_an_excluded_one_back() {
    Scenario::for_each(async |net, mut scenario| {
        until(|| size(scenario.sender()) == 2).await;
        sleep(secs(120)).await;
        // The new member can reach only the excluded one.
        let host = net.host("D");
        net.partition([&host], [&scenario.hosts[1], &scenario.hosts[2 - scenario.stuck]]);
        scenario.add_member(&host).await;
        net.heal();
        scenario.assert_stays_out(false).await;
    });
}

#[test]
fn member_that_is_joined_before_it_learns_of_its_exclusion_leaves_again() {
    Scenario::for_each(async |net, mut scenario| {
        let host = net.host("D");
        scenario.partition(&net, &[&host]).await;
        scenario.add_member(&host).await;
        sleep(secs(90)).await;
        net.heal();
        scenario.assert_stays_out(true).await;
    });
}

#[test]
fn stuck_member_returns_from_a_partition_if_its_senders_wait() {
    simulate_topics(async |net| {
        let hosts = net.hosts(["A", "B"]);
        let [a, b] = group_on(&hosts, super::config(), TOPIC).await;
        b.stall();
        keep_sending(&a.channel, TOPIC);
        sleep(secs(30)).await;
        net.partition([&hosts[0]], [&hosts[1]]);
        until(|| size(&a.channel) == 1 && size(&b.channel) == 1).await;
        net.heal();
        until(|| size(&a.channel) == 2).await;
    });
}

/// Returns the number of times that the subscriber is excluded, and its largest backlog in bytes.
async fn read_slowly(net: &TestNet, subscriptions: usize, period: Duration) -> (usize, u64) {
    let hosts = net.hosts(["A", "B"]);
    let [a, b] = group_on(&hosts, excluding(Config::tcp([])), TOPIC).await;
    for _ in 0..subscriptions {
        let mut subscription = b.channel.topic::<u8>("small").subscribe().await;
        tokio::spawn(async move {
            while subscription.next().await.is_some() {
                sleep(period).await;
            }
        });
    }
    let topic = a.channel.topic::<u8>("small");
    tokio::spawn(async move {
        while topic.publish(&0).await.is_ok() {
            sleep(ms(20)).await;
        }
    });
    let (mut exclusions, mut backlog, mut was_member) = (0, 0, true);
    for _ in 0..4_000 {
        sleep(ms(100)).await;
        let is_member = size(&a.channel) == 2;
        exclusions += usize::from(was_member && !is_member);
        was_member = is_member;
        backlog = backlog.max(b.channel.gauges().unconsumed_bytes);
    }
    (exclusions, backlog)
}

#[test]
fn reader_that_makes_any_progress_is_not_excluded() {
    for subscriptions in [1, 3] {
        simulate_topics(async |net| {
            assert_eq!(read_slowly(&net, subscriptions, secs(7)).await.0, 0)
        });
    }
}

#[test]
fn backlog_of_a_member_that_is_excluded_repeatedly_is_bounded() {
    simulate_topics(async |net| {
        let (exclusions, backlog) = read_slowly(&net, 1, secs(20)).await;
        assert!(exclusions > 1);
        assert!(backlog <= 4 * CREDITS as u64, "{backlog} bytes");
    });
}
