//! `leader`: who leads, and every change of that.

use crate::common;

use common::{Net, PATIENCE, Proc};
use serde_json::Value;

fn leads(v: &Value, who: &str, me: bool) -> bool {
    v["type"] == "leader" && v["leader"] == who && v["me"] == me && v["view"].is_u64()
}

#[test]
fn the_next_one_leads_when_the_leader_is_gone_and_everybody_is_told() {
    let net = Net::tcp();
    let mut a = net.start("leader", "A", &[]);
    a.find(PATIENCE, |v| leads(v, "A", true));
    let mut b = net.start("leader", "B", &[]);
    b.find(PATIENCE, |v| leads(v, "A", false));
    let mut c = net.start("leader", "C", &[]);
    c.find(PATIENCE, |v| leads(v, "A", false));
    a.kill();
    b.find(PATIENCE, |v| leads(v, "B", true));
    c.find(PATIENCE, |v| leads(v, "B", false));
    c.signal("TERM");
    assert_eq!(c.end(PATIENCE).code, Some(143));
}

#[test]
fn once_says_who_leads_now_and_ends() {
    let net = Net::udp();
    let mut a = net.start("leader", "A", &[]);
    a.find(PATIENCE, |v| leads(v, "A", true));
    let mut args = vec!["leader", "demo", "--once", "-n", "B"];
    args.extend(net.options());
    let ended = Proc::start(&args).end(PATIENCE);
    assert_eq!((ended.code, ended.stdout), (Some(0), vec!["A leads".to_owned()]));
}

#[test]
fn without_a_quorum_nobody_leads() {
    let net = Net::udp();
    let file = std::env::temp_dir().join(format!("rgroups-leader-{}.toml", std::process::id()));
    let shown = common::run(&["config", "show", "-c", "udp", "--to", "toml"]).stdout;
    // Directly above GMS.
    let above = "[[stack]]\nprotocol = \"MFC\"";
    let primary = format!("[[stack]]\nprotocol = \"PRIMARY\"\nquorum = 2\n\n{above}");
    std::fs::write(&file, shown.join("\n").replacen(above, &primary, 1)).expect("writable");
    let file = file.to_str().expect("UTF-8");
    let ended = net.start("leader", "A", &["--once", "-c", file]).end(PATIENCE);
    assert_eq!(ended.code, Some(5), "{ended:?}");
    assert_eq!(ended.object("leader")["leader"], Value::Null);
    std::fs::remove_file(file).expect("removable");
}
