//! `lock run` ends its command, with all descendants, before another member acquires the lock.
#![cfg(target_os = "linux")]

use crate::RGROUPS;
use crate::nodes::{error, node};
use rgroups_test_support::{Net, Proc, TIMEOUT};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// A script that ignores signals, as do its child and a daemon that it starts. It prints their
/// process ids and that of the supervisor, and exits at the end of its input.
const STUBBORN: &str = r#"trap "" TERM INT HUP QUIT USR1 USR2
    sleep 200 >/dev/null 2>&1 & child=$!
    daemon=$(setsid sh -c 'echo $$; exec sleep 200 >/dev/null' 2>/dev/null &)
    echo "{\"script\": $$, \"child\": $child, \"daemon\": $daemon, \"supervisor\": $PPID}"
    read line"#;
const ALL: [&str; 3] = ["script", "child", "daemon"];

fn lock_run(net: &Net, options: &[&str], script: &str) -> Proc {
    let args = [&["l"], options, &["--", "sh", "-c", script]].concat();
    net.start_subcommand(&["lock", "run"], "A", &args)
}

fn start_stubborn(net: &Net, options: &[&str]) -> (Proc, Value) {
    let mut holder = lock_run(net, options, STUBBORN);
    let (_, ids) = holder.find(TIMEOUT, |_| true);
    (holder, ids)
}

/// Starts a `lock run` whose command reports the processes that are still running.
fn successor(net: &Net, ids: &Value) -> Proc {
    let check =
        |name| format!(r#"grep -qs '^State:.[^Z]' /proc/{}/status && echo {name}; "#, ids[name]);
    lock_run(net, &[], &(ALL.map(check).concat() + "true"))
}

fn survivors(successor: Proc) -> Vec<String> {
    let ended = successor.wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout
}

fn kill(id: &Value) {
    let sent = Command::new("kill").args(["-s", "KILL", &id.to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()));
}

#[test]
fn every_terminating_signal_ends_the_command_before_the_release() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    for signal in ["TERM", "INT", "HUP", "QUIT", "USR1", "USR2", "ALRM", "PIPE", "XCPU"] {
        let (holder, ids) = start_stubborn(&net, &["--grace=300ms"]);
        let next = successor(&net, &ids);
        holder.signal(signal);
        assert_eq!(survivors(next), [""; 0], "{signal}");
        assert_eq!(holder.wait(TIMEOUT).code, Some(137), "{signal}");
    }
}

#[test]
fn signal_is_forwarded_and_the_exit_code_is_passed_on() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    for (sent, received) in [("TERM", "TERM"), ("HUP", "HUP"), ("ALRM", "TERM")] {
        let script = format!("trap 'exit 9' {received}; echo {{}}; read line");
        let mut holder = lock_run(&net, &["--grace=1h"], &script);
        holder.find(TIMEOUT, |_| true);
        holder.signal(sent);
        assert_eq!(holder.wait(TIMEOUT).code, Some(9), "{sent}");
    }
}

#[test]
fn hangup_stays_ignored_under_nohup() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let mut nohup = Command::new("nohup");
    nohup.args([RGROUPS.path, "lock", "run", "demo", "l", "--grace=0s"]);
    nohup.args(net.options()).args(["--", "sh", "-c", "echo {}; read line; kill -s HUP $$"]);
    let mut holder = Proc::start_command(nohup);
    holder.find(TIMEOUT, |_| true);
    holder.signal("HUP");
    holder.write("");
    assert_eq!(holder.wait(TIMEOUT).code, Some(0));
}

#[test]
fn killing_rgroups_or_the_supervisor_kills_the_command() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let (holder, ids) = start_stubborn(&net, &["--grace=1h"]);
    let next = successor(&net, &ids);
    kill(&ids["supervisor"]);
    assert_eq!(survivors(next), [""; 0]);
    assert_eq!(holder.wait(TIMEOUT).code, Some(137));

    let (mut holder, ids) = start_stubborn(&net, &["--grace=1h"]);
    let next = successor(&net, &ids);
    holder.signal("KILL");
    assert_eq!(survivors(next), [""; 0]);
    assert!(!holder.is_running());
}

#[test]
fn command_that_exits_leaves_only_its_daemons_behind() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let (mut holder, ids) = start_stubborn(&net, &["--grace=300ms"]);
    let next = successor(&net, &ids);
    holder.write("");
    assert_eq!(survivors(next), ["daemon"]);
    kill(&ids["daemon"]);
    assert_eq!(holder.wait(TIMEOUT).code, Some(0));
}

#[test]
fn expiring_lease_terminates_and_then_kills_the_command() {
    let net = Net::udp(RGROUPS);
    // The default lease leaves 1.5 s between the two signals.
    let mut voter = net.start("node", "N", &["--voters=1"]);
    voter.find(TIMEOUT, |v| v["type"] == "ready");
    let polite = ["other", "--", "sh", "-c", "trap 'exit 9' TERM; echo {}; read line"];
    let mut polite = net.start_subcommand(&["lock", "run"], "B", &polite);
    let script = r#"trap 'echo "{\"warned\": true}"' TERM; echo $$; read line; read line"#;
    let mut lingering = lock_run(&net, &["--grace=1h"], script);
    polite.find(TIMEOUT, |_| true);
    let (_, id) = lingering.find(TIMEOUT, |_| true);
    voter.signal("STOP");
    lingering.find(TIMEOUT, |v| v["warned"] == true);
    let deadline = Instant::now() + TIMEOUT;
    while Path::new(&format!("/proc/{id}")).exists() {
        assert!(Instant::now() < deadline, "the command is still running");
        std::thread::sleep(Duration::from_millis(10));
    }
    voter.signal("CONT");

    let ended = polite.wait(TIMEOUT);
    assert_eq!(ended.code, Some(122), "{ended:?}");
    let message = error(&ended);
    assert!(message.contains("about to expire") && message.ends_with("exited with 9"), "{message}");
    let ended = lingering.wait(TIMEOUT);
    assert_eq!(ended.code, Some(122), "{ended:?}");
    assert!(error(&ended).ends_with("was killed"), "{ended:?}");
}

#[test]
fn paused_holder_kills_the_command_when_it_resumes() {
    let net = Net::udp(RGROUPS);
    let quick =
        ["-DFD_ALL3.interval=300ms", "-DFD_ALL3.timeout=2s", "-DVERIFY_SUSPECT2.timeout=500ms"];
    let _node = node(&net, "N", "1", &quick);
    let (holder, ids) = start_stubborn(&net, &[&quick[..], &["--grace=1h"]].concat());
    holder.signal("STOP");
    assert_eq!(survivors(successor(&net, &ids)), ALL, "only the fencing token covers a pause");
    holder.signal("CONT");
    let ended = holder.wait(TIMEOUT);
    assert_eq!(ended.code, Some(122), "{ended:?}");
    let message = error(&ended);
    assert!(
        message.starts_with("lost lock \"l\": ") && message.ends_with("was killed"),
        "{message}"
    );
    assert_eq!(survivors(successor(&net, &ids)), [""; 0]);
}

#[test]
fn command_on_a_terminal_reads_input_and_handles_ctrl_c() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let script = r#"stty -echo; trap 'echo "{\"interrupted\": true}"' INT; echo {}
        read line || read line; sleep 200 & echo "{\"line\": $line}""#;
    let options = net.options().collect::<Vec<_>>().join(" ");
    let line = format!(
        r#"exec "$BINARY" lock run demo l --grace=0s {options} -- sh -c "$SCRIPT" 2>/dev/null"#
    );
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).env("SHELL", "/bin/sh");
    terminal.env("BINARY", RGROUPS.path).env("SCRIPT", script);
    let mut holder = Proc::start_command(terminal);
    holder.find(TIMEOUT, |_| true);
    holder.write("\x037");
    holder.find(TIMEOUT, |v| v["interrupted"] == true);
    holder.find(TIMEOUT, |v| v["line"] == 7);
    assert_eq!(holder.wait(TIMEOUT).code, Some(0));
}

#[test]
fn killing_both_rgroups_and_the_supervisor_kills_the_command() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let script = r#"echo "{\"script\": $$, \"child\": $$, \"daemon\": $$, \"supervisor\": $PPID}"
        exec sleep 200"#;
    let mut holder = lock_run(&net, &[], script);
    let (_, ids) = holder.find(TIMEOUT, |_| true);
    let next = successor(&net, &ids);
    // A stopped process cannot react to the death of its supervisor.
    holder.signal("STOP");
    kill(&ids["supervisor"]);
    holder.signal("KILL");
    assert_eq!(survivors(next), [""; 0]);
}
