//! `leader`: reports the leader and every change of leader.
//!
//! `Net` holds transport settings that isolate a test's group, and starts `rgroups` subcommands in
//! it. A `Proc` is such a process: `find` waits for a matching line of its JSON output, and `view`
//! for a view of the given members. The *leader* is the coordinator of the view. With the PRIMARY
//! protocol, a view without a quorum has no leader.

use crate::common;

use common::{Net, Proc, TIMEOUT};
use serde_json::Value;

fn leads(v: &Value, leader: &str, me: bool) -> bool {
    v["type"] == "leader" && v["leader"] == leader && v["me"] == me && v["view"].is_u64()
}

#[test]
fn leader_failover_is_reported_to_all_members() {
    let net = Net::tcp();
    let mut a = net.start("leader", "A", &[]);
    a.find(TIMEOUT, |v| leads(v, "A", true));
    let mut b = net.start("leader", "B", &[]);
    b.find(TIMEOUT, |v| leads(v, "A", false));
    let mut c = net.start("leader", "C", &[]);
    c.find(TIMEOUT, |v| leads(v, "A", false));
    a.kill();
    b.find(TIMEOUT, |v| leads(v, "B", true));
    c.find(TIMEOUT, |v| leads(v, "B", false));
    c.signal("TERM");
    assert_eq!(c.wait(TIMEOUT).code, Some(143));
}

#[test]
fn once_prints_the_leader_and_exits() {
    let net = Net::udp();
    let mut a = net.start("leader", "A", &[]);
    a.find(TIMEOUT, |v| leads(v, "A", true));
    let mut args = vec!["leader", "demo", "--once", "-n", "B"];
    args.extend(net.options());
    let ended = Proc::start(&args).wait(TIMEOUT);
    assert_eq!((ended.code, ended.stdout), (Some(0), vec!["A leads".to_owned()]));
}

#[test]
fn no_leader_without_a_quorum() {
    let net = Net::udp();
    let file = std::env::temp_dir().join(format!("rgroups-leader-{}.toml", std::process::id()));
    let shown = common::run(&["config", "show", "-c", "udp", "--to", "toml"]).stdout;
    // Insert PRIMARY before MFC, which places it directly above GMS.
    let above = "[[stack]]\nprotocol = \"MFC\"";
    let primary = format!("[[stack]]\nprotocol = \"PRIMARY\"\nquorum = 2\n\n{above}");
    std::fs::write(&file, shown.join("\n").replacen(above, &primary, 1)).expect("writable");
    let file = file.to_str().expect("UTF-8");
    let ended = net.start("leader", "A", &["--once", "-c", file]).wait(TIMEOUT);
    assert_eq!(ended.code, Some(5), "{ended:?}");
    assert_eq!(ended.object("leader")["leader"], Value::Null);
    std::fs::remove_file(file).expect("removable");
}
