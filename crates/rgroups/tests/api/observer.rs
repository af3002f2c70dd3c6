//! Observers, which query a cluster without joining it, on a simulated network.

use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, Config, Diagnose, Observer};
use rgroups_core::plan::StackPlan;
use std::time::Duration;
use tokio::time::sleep;

const CLUSTER: &str = "shop";
const TIMEOUT: Duration = Duration::from_secs(3);
/// Enough virtual time for failure detection and the expiry of leases.
const SETTLE: Duration = Duration::from_secs(30);

fn observer(net: &TestNet) -> Observer {
    net.host("observer").builder().observe(CLUSTER).expect("the preset is valid")
}

async fn views(observer: &mut Observer) -> Vec<String> {
    let views = observer.views(TIMEOUT).await.expect("members respond");
    views.iter().map(ToString::to_string).collect()
}

/// Returns the name of the leader in each view.
async fn leaders(observer: &mut Observer) -> Vec<Option<String>> {
    let groups = observer.leaders("scheduler", TIMEOUT).await.expect("members respond");
    groups.iter().map(|(view, leader)| view.name_of((*leader)?.member).map(str::to_owned)).collect()
}

async fn voters(hosts: &[Host]) -> Vec<Channel> {
    let mut channels = Vec::new();
    for host in hosts {
        let builder = host.builder().voters(3).founders(2);
        channels.push(builder.join(CLUSTER).await.expect("joins"));
    }
    channels
}

#[test]
fn observing_leaves_groups_of_any_stack_unchanged() {
    let without_merge3 = Config::from_plan(Config::udp().plan().clone().without("MERGE3"));
    let total_order = Config::udp().with_total_order().unwrap();
    for config in
        [Config::udp(), Config::from_plan(StackPlan::udp_new()), total_order, without_merge3]
    {
        TestNet::run(1, async |net| {
            let builder = |name| net.host(name).builder_with(config.clone());
            let a = builder("a").join(CLUSTER).await.unwrap();
            let b = builder("b").metadata("zone", "east").join(CLUSTER).await.unwrap();
            let before = b.view();
            let mut observer = observer(&net);
            for _ in 0..50 {
                assert_eq!(views(&mut observer).await, ["[a|1] (2) [a, b]"]);
            }
            let observed = observer.views(TIMEOUT).await.unwrap();
            assert_eq!(observed[0].view().metadata(b.address(), "zone"), Some("east"));
            drop(observer);
            sleep(SETTLE).await;
            for member in [a, b] {
                assert_eq!(member.view(), before);
                let inspection = member.inspect().await.unwrap();
                assert_eq!(inspection.non_member_senders, []);
                let mut reasons = inspection.dropped.iter().map(|(reason, _)| reason.as_str());
                assert!(
                    reasons.all(|r| r != "absent_protocol" && r != "malformed"),
                    "{:?}",
                    inspection.dropped
                );
            }
        });
    }
}

#[test]
fn observer_neither_founds_a_group_nor_delays_its_founder() {
    let time_to_found = |is_observed: bool| {
        TestNet::run(2, async |net| {
            let mut observer = is_observed.then(|| observer(&net));
            if let Some(observer) = &mut observer {
                assert_eq!(observer.views(TIMEOUT).await.unwrap_err().code(), "RG0314");
            }
            let watching = observer.map(|mut o| tokio::spawn(async move { views(&mut o).await }));
            let start = net.elapsed();
            let _founder = net.host("a").builder().join(CLUSTER).await.unwrap();
            let time = net.elapsed() - start;
            if let Some(watching) = watching {
                assert_eq!(watching.await.unwrap(), ["[a|0] (1) [a]"]);
            }
            time
        })
    };
    assert_eq!(time_to_found(true), time_to_found(false));
}

#[test]
fn each_partition_is_reported_and_only_a_quorum_has_a_leader() {
    TestNet::run(3, async |net| {
        let hosts = net.hosts(["a", "b", "c"]);
        let channels = voters(&hosts).await;
        let mut observer = observer(&net);
        assert_eq!(leaders(&mut observer).await, [None]);
        let _leading = channels[2].election("scheduler").campaign().await.unwrap();
        assert_eq!(leaders(&mut observer).await, [Some("c".into())]);

        let [a, b, c] = &hosts;
        net.partition([a, b], [c]);
        sleep(SETTLE).await;
        let _successor = channels[1].election("scheduler").campaign().await.unwrap();
        assert_eq!(views(&mut observer).await, ["[a|3] (2) [a, b]", "[c|3] (1) [c]"]);
        assert_eq!(leaders(&mut observer).await, [Some("b".into()), None]);
    });
}

#[test]
fn view_is_reported_while_its_coordinator_is_unreachable() {
    TestNet::run(4, async |net| {
        let hosts = net.hosts(["a", "b"]);
        let channels = voters(&hosts).await;
        let host = net.host("observer");
        net.partition([&host], [&hosts[0]]);
        let observed = host.builder().observe(CLUSTER).unwrap().views(TIMEOUT).await.unwrap();
        assert_eq!(observed[0].view(), &channels[1].view());
    });
}

#[test]
fn cancelled_query_does_not_affect_the_next() {
    TestNet::run(5, async |net| {
        let mut observer = observer(&net);
        assert!(tokio::time::timeout(TIMEOUT, observer.views(SETTLE)).await.is_err());
        let _member = net.host("a").builder().join(CLUSTER).await.unwrap();
        assert_eq!(views(&mut observer).await, ["[a|0] (1) [a]"]);
    });
}
