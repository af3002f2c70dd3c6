//! Commands share a cluster with default options, and members with incompatible stacks are refused.

use crate::RGROUPS;
use crate::nodes::{error, node};
use rgroups_test_support::{Net, Proc, TIMEOUT, eventually, names};
use std::path::PathBuf;

/// A variant of the UDP preset in a temporary file.
struct Stack(PathBuf);

impl Stack {
    fn new(name: &str, edit: impl Fn(&str) -> String) -> Self {
        let preset = RGROUPS.run(&["config", "show", "-c", "udp"]).stdout;
        let file = std::env::temp_dir().join(format!("rgroups-{}-{name}.xml", std::process::id()));
        let lines: Vec<String> = preset.iter().map(|line| edit(line)).collect();
        assert_ne!(lines, preset);
        std::fs::write(&file, lines.join("\n")).expect("writable");
        Self(file)
    }

    fn with_sequencer(name: &str) -> Self {
        Self::new(name, |line| line.replace("<FRAG2", "<SEQUENCER/><FRAG2"))
    }

    fn path(&self) -> &str {
        self.0.to_str().expect("UTF-8")
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn chat(net: &Net, name: &str, stack: &str) -> Proc {
    let mut member = net.start("chat", name, &["-c", stack]);
    member.find(TIMEOUT, |v| v["type"] == "view");
    member
}

fn follow_views(net: &Net) -> Proc {
    let args = ["--json", "view", "demo", "--follow"].into_iter().chain(net.options());
    let mut observer = RGROUPS.start(&args.collect::<Vec<_>>());
    observer.find(TIMEOUT, |v| v["type"] == "view");
    observer
}

#[test]
fn counter_works_when_a_lock_holder_is_the_coordinator() {
    let net = Net::udp(RGROUPS);
    let hold = ["l", "--members=2", "--", "sh", "-c", "echo {}; exec cat"];
    let mut holder = net.start_subcommand(&["lock", "run"], "L", &hold);
    assert!(eventually(TIMEOUT, || holder.stderr().contains("RG0302")), "L founds the group");
    let _node = node(&net, "N", "1", &[]);
    holder.find(TIMEOUT, |_| true);
    let options = ["tickets", "add", "5", "--members=3"];
    assert_eq!(net.start("counter", "C", &options).wait(TIMEOUT).object("counter")["value"], 5);
    holder.close_input();
    assert_eq!(holder.wait(TIMEOUT).code, Some(0));
}

#[test]
fn all_commands_share_one_cluster() {
    let net = Net::udp(RGROUPS);
    // The coordinator stores no objects.
    let mut coordinator = net.start("recv", "recv", &["--summary"]);
    coordinator.view(TIMEOUT, &["recv"]);
    let _node = node(&net, "node", "1", &[]);
    let mut views = follow_views(&net);
    let mut map = net.start("map", "map", &["m", "watch"]);
    let mut counter = net.start("counter", "counter", &["c", "watch", "--every=100ms"]);
    let hold = ["l", "--", "sh", "-c", "echo {}; exec cat"];
    let mut holder = net.start_subcommand(&["lock", "run"], "lock", &hold);
    let mut server = net.start("serve", "serve", &["greet", "--", "echo", "hello"]);
    for member in [&mut map, &mut counter, &mut holder, &mut server] {
        member.find(TIMEOUT, |_| true);
    }
    views.find(TIMEOUT, |v| v["type"] == "view" && names(v).len() == 6);
    let (_, next) = coordinator.find(TIMEOUT, |v| v["type"] == "view");
    assert_eq!(names(&next), ["recv", "serve"], "the other commands are administrative");

    let succeed = |command: &str, args: &[&str]| {
        let ended = net.start(command, "X", args).wait(TIMEOUT * 2);
        assert_eq!(ended.code, Some(0), "{command}: {ended:?}");
        ended
    };
    // This exceeds the 4 MB of credit, so a member that does not read would block it.
    succeed("send", &["--count=450", "--size=10000"]);
    succeed("map", &["m", "put", "k", "v"]);
    map.find(TIMEOUT, |v| v["type"] == "set" && v["key"] == "k");
    succeed("counter", &["c", "set", "7"]);
    counter.find(TIMEOUT, |v| v["value"] == 7);
    assert_eq!(succeed("request", &["greet", "--to=serve"]).object("row")["value"], "hello");
    holder.close_input();
    assert_eq!(holder.wait(TIMEOUT).code, Some(0));
}

fn assert_refused(group: &str, joiner: &str, difference: &str) {
    let net = Net::udp(RGROUPS);
    let mut member = chat(&net, "A", group);
    let refused = net.start("chat", "B", &["-c", joiner]).wait(TIMEOUT);
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(error(&refused).contains(difference), "{refused:?}");
    member.write("undisturbed");
    let (_, next) = member.find(TIMEOUT, |_| true);
    assert_eq!(next["text"], "undisturbed", "{next}");
}

#[test]
fn joiner_without_flow_control_is_refused() {
    let stack = Stack::new("no-mfc", |line| if line.contains("<MFC") { "" } else { line }.into());
    assert_refused("udp", stack.path(), "the group runs MFC");
}

#[test]
fn joiner_with_an_additional_sequencer_is_refused() {
    assert_refused("udp", Stack::with_sequencer("extra").path(), "this member runs SEQUENCER");
}

#[test]
fn view_does_not_take_over_a_totally_ordered_group() {
    let (net, stack) = (Net::udp(RGROUPS), Stack::with_sequencer("ordered"));
    let mut oldest = chat(&net, "A", stack.path());
    let mut views = follow_views(&net);
    let [mut sender, mut receiver] = ["B", "C"].map(|name| chat(&net, name, stack.path()));
    oldest.close_input();
    views.view(TIMEOUT, &["B", "C"]);
    sender.write("after the leave");
    receiver.find(TIMEOUT, |v| v["text"] == "after the leave");
}
