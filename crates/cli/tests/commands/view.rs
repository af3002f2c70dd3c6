//! `view`: prints the view of a cluster without joining it.

use crate::RGROUPS;
use rgroups_test_support::{Net, Proc, TIMEOUT, names};

fn view(net: &Net, extra_args: &[&str]) -> Proc {
    RGROUPS.start(&[&["view", "demo"], extra_args, &net.options().collect::<Vec<_>>()].concat())
}

fn observing_changes_nothing(net: &Net) {
    let mut a = net.start("chat", "A", &[]);
    a.view(TIMEOUT, &["A"]);
    let mut b = net.start("chat", "B", &[]);
    b.view(TIMEOUT, &["A", "B"]);
    let text = view(net, &["--timeout", "30s"]).wait(TIMEOUT);
    assert_eq!((text.code, text.stderr.as_str()), (Some(0), ""));
    assert_eq!(text.stdout, ["[A|1] (2) [A, B]"]);
    let json = view(net, &["--json", "--timeout", "30s"]).wait(TIMEOUT).object("view");
    assert_eq!((names(&json), json["coordinator"].as_str()), (vec!["A", "B"], Some("A")));

    // The next view directly follows the one that was observed.
    let _c = net.start("chat", "C", &[]);
    assert_eq!(a.view(TIMEOUT, &["A", "B", "C"]).1["id"], 2);
    for member in [a, b] {
        let log = member.stderr();
        assert!(log.lines().all(|line| line.contains("RG0302")), "{log}");
    }
}

#[test]
fn observing_a_udp_group_changes_nothing() {
    observing_changes_nothing(&Net::udp(RGROUPS));
}

#[test]
fn observing_a_tcp_group_changes_nothing() {
    observing_changes_nothing(&Net::tcp(RGROUPS));
}

#[test]
fn no_member_exits_with_4() {
    for net in [Net::udp(RGROUPS), Net::tcp(RGROUPS)] {
        let ended = view(&net, &["--timeout", "500ms"]).wait(TIMEOUT);
        assert_eq!(ended.code, Some(4), "{ended:?}");
        let message = "error[RG0314]: no member of cluster \"demo\" responded within 500ms";
        assert!(ended.stderr.contains("discovery settings and key"), "{ended:?}");
        assert!(ended.stderr.contains(message), "{ended:?}");
    }
}

#[test]
fn follow_prints_changes_and_leaves_the_seed_port_free() {
    let net = Net::tcp(RGROUPS);
    let mut a = net.start("chat", "A", &[]);
    a.view(TIMEOUT, &["A"]);
    let mut follower = view(&net, &["--json", "--follow", "--timeout", "30s"]);
    follower.view(TIMEOUT, &["A"]);
    a.kill();
    assert_eq!(follower.find(TIMEOUT, |_| true).1["type"], "no_members");

    // This observer runs while the seed port is free, and B can bind no other port.
    let mut early = view(&net, &["--json", "--timeout", "30s"]);
    std::thread::sleep(std::time::Duration::from_millis(500));
    let _b = net.start("chat", "B", &["-DTCP.port_range=0"]);
    early.view(TIMEOUT, &["B"]);
    follower.view(TIMEOUT, &["B"]);
    follower.signal("TERM");
    assert_eq!(follower.wait(TIMEOUT).code, Some(143));
}

#[test]
fn one_seed_that_is_not_the_coordinator_yields_all_names() {
    let net = Net::tcp(RGROUPS);
    let mut a = net.start("chat", "A", &[]);
    a.view(TIMEOUT, &["A"]);
    let mut b = net.start("chat", "B", &[]);
    b.view(TIMEOUT, &["A", "B"]);
    let port = net.settings().find_map(|s| s.strip_prefix("-DTCP.bind_port=")).unwrap();
    let seed = format!("--hosts=127.0.0.1:{}", port.parse::<u16>().unwrap() + 1);
    let args =
        ["view", "demo", "--transport=tcp", &seed, "-DTCPPING.port_range=0", "--timeout=30s"];
    assert_eq!(RGROUPS.run(&args).stdout, ["[A|1] (2) [A, B]"]);
}
