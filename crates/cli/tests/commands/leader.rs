//! `leader`: prints the leader of an election without joining the cluster.
//!
//! The members run in the test process.

use crate::RGROUPS;
use crate::nodes::node;
use rgroups::{Availability, Channel, Config, block_on};
use rgroups_test_support::{Net, Proc, TIMEOUT, eventually};
use serde_json::Value;

fn voter(net: &Net, name: &str) -> Channel {
    let hosts = net.options().filter_map(|option| option.strip_prefix("--hosts="));
    let mut config = match net.transport {
        "tcp" => Config::tcp(hosts.map(|host| host.parse().expect("an address"))),
        _ => Config::udp(),
    };
    for setting in net.settings() {
        let parts: Vec<&str> = setting.trim_start_matches("-D").splitn(3, ['.', '=']).collect();
        config = config.set(parts[0], parts[1], parts[2]).expect("a valid setting");
    }
    let builder = Channel::builder(config).name(name).voters(2);
    block_on(builder.join("demo")).expect("joins")
}

fn leader(net: &Net, election: &str, extra_args: &[&str]) -> Proc {
    let args = ["leader", "demo", election, "--timeout", "30s"];
    RGROUPS.start(&[&args, extra_args, &net.options().collect::<Vec<_>>()].concat())
}

#[test]
fn leader_is_printed_and_followed_across_a_change() {
    for net in [Net::udp(RGROUPS), Net::tcp(RGROUPS)] {
        let (a, b) = (voter(&net, "A"), voter(&net, "B"));
        let first = block_on(b.election("db").campaign()).unwrap();
        let once = leader(&net, "db", &[]).wait(TIMEOUT);
        assert_eq!(once.code, Some(0), "{once:?}");
        assert_eq!(once.stdout, [format!("B leads (term {})", first.token())]);
        let other = leader(&net, "other", &[]).wait(TIMEOUT);
        assert_eq!((other.code, other.stdout), (Some(5), vec!["no leader".to_owned()]));

        let mut follower = leader(&net, "db", &["--json", "--follow"]);
        follower.find(TIMEOUT, |v| v["type"] == "leader" && v["leader"] == "B");
        drop(first);
        let second = block_on(a.election("db").campaign()).unwrap();
        let (_, line) = follower.find(TIMEOUT, |v| v["leader"] == "A");
        assert_eq!((&line["term"], &line["view"]), (&second.token().into(), &1.into()));
        assert_eq!(a.view().id().id, 1);
    }
}

#[test]
fn no_leader_without_a_quorum() {
    let net = Net::udp(RGROUPS);
    let (a, mut b) = (voter(&net, "A"), node(&net, "B", "2", &[]));
    let _leading = block_on(a.election("db").campaign()).unwrap();
    b.kill();
    let is_unavailable = || a.store_status().unwrap().availability == Availability::NoQuorum;
    assert!(eventually(TIMEOUT, is_unavailable));
    let ended = leader(&net, "db", &["--json"]).wait(TIMEOUT);
    assert_eq!(ended.code, Some(5), "{ended:?}");
    assert_eq!(ended.object("leader")["leader"], Value::Null);
}
