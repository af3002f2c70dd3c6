//! `send` reports success only for data that every addressed `recv` has written out.
//!
//! The summary of `send` gives each recipient a status: `confirmed`, `left` (it left the view
//! before confirming), `failed` (it did not process a message) or `not_subscribed` (it discards all
//! messages by choice). Exit code 5 means partial success.

#![allow(clippy::unwrap_used, reason = "helper functions of tests")]

use crate::RGROUPS;
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, names};
use serde_json::Value;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Settings with which the group excludes a stopped member, and merges it back, within seconds.
const FAST_TIMERS: [&str; 4] = [
    "-DFD_ALL3.timeout=5s",
    "-DFD_ALL3.interval=500ms",
    "-DMERGE3.min_interval=500ms",
    "-DMERGE3.max_interval=1500ms",
];

/// A file that is removed when dropped.
struct TempFile(PathBuf);

impl TempFile {
    fn new(name: &str) -> Self {
        Self(std::env::temp_dir().join(format!("rgroups-{}-{name}", std::process::id())))
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }

    fn read(&self) -> Vec<u8> {
        std::fs::read(&self.0).unwrap()
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// A `recv` named C with a standard output of the test's choice. Killed when dropped.
struct RedirectedReceiver(Child);

impl RedirectedReceiver {
    fn recv(net: &Net, stdout: impl Into<Stdio>) -> Self {
        let mut command = Command::new(RGROUPS.path);
        command.args(["recv", "demo", "-n", "C"]).args(net.options());
        Self(command.stdout(stdout).stderr(Stdio::piped()).spawn().unwrap())
    }

    /// Returns the exit code and the standard error.
    fn wait(&mut self) -> (Option<i32>, String) {
        let deadline = Instant::now() + TIMEOUT;
        while self.0.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "recv is still running");
            std::thread::sleep(Duration::from_millis(10));
        }
        let stderr = std::io::read_to_string(self.0.stderr.take().unwrap()).unwrap();
        (self.0.wait().unwrap().code(), stderr)
    }
}

impl Drop for RedirectedReceiver {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_for_size(member: &mut Proc, size: usize) {
    member.find(TIMEOUT, |v| v["type"] == "view" && names(v).len() == size);
}

/// Starts a `recv` and waits until its view has `size` members.
fn recv(net: &Net, name: &str, size: usize, args: &[&str]) -> Proc {
    let mut member = net.start("recv", name, args);
    wait_for_size(&mut member, size);
    member
}

fn next_message(member: &mut Proc) -> Value {
    member.find(TIMEOUT, |v| v["type"] == "message").1
}

fn finish(mut sender: Proc) -> CommandOutput {
    sender.close_input();
    sender.wait(TIMEOUT)
}

fn status_of(sender: &CommandOutput, name: &str) -> Value {
    let summary = sender.object("summary");
    let mut recipients = summary["recipients"].as_array().into_iter().flatten();
    recipients.find(|r| r["name"] == name).map_or(Value::Null, |r| r["status"].clone())
}

#[track_caller]
fn assert_not_confirmed_by(sender: &CommandOutput, name: &str, statuses: &[&str]) {
    assert_eq!(sender.code, Some(5), "{sender:?}");
    assert_eq!(sender.object("summary")["confirmed"], false);
    assert!(statuses.iter().any(|status| status_of(sender, name) == *status), "{sender:?}");
    assert!(sender.stderr.contains(&format!("error: {name} (")), "{sender:?}");
}

#[test]
fn a_receiver_that_is_excluded_during_the_transfer_is_named() {
    let net = Net::udp(RGROUPS);
    let mut b = recv(&net, "B", 1, &[]);
    let mut c = recv(&net, "C", 2, &[]);
    let mut a = net.start("send", "A", &["--members", "3"]);
    a.write("first");
    next_message(&mut c);
    next_message(&mut b);
    c.kill();
    b.view(TIMEOUT, &["B", "A"]);
    a.write("second");
    let a = finish(a);
    assert_not_confirmed_by(&a, "C", &["left"]);
    assert_eq!(status_of(&a, "B"), "confirmed");
}

#[test]
fn a_receiver_that_misses_messages_and_merges_back_is_named() {
    let net = Net::udp(RGROUPS);
    let mut b = recv(&net, "B", 1, &FAST_TIMERS);
    let mut c = recv(&net, "C", 2, &FAST_TIMERS);
    let mut a = net.start("send", "A", &[&["--members", "3"], &FAST_TIMERS[..]].concat());
    a.write("first");
    next_message(&mut c);
    next_message(&mut b);
    c.signal("STOP");
    b.view(TIMEOUT, &["B", "A"]);
    a.write("second");
    next_message(&mut b);
    c.signal("CONT");
    wait_for_size(&mut b, 3);
    a.write("third");
    assert_not_confirmed_by(&finish(a), "C", &["left"]);
}

#[test]
fn a_unicast_whose_target_has_left_is_not_a_success() {
    let net = Net::udp(RGROUPS);
    let mut b = recv(&net, "B", 1, &[]);
    let mut c = recv(&net, "C", 2, &[]);
    let mut a = net.start("send", "A", &["--members", "3", "--to", "C"]);
    a.write("first");
    next_message(&mut c);
    c.kill();
    b.view(TIMEOUT, &["B", "A"]);
    a.write("second");
    assert_not_confirmed_by(&finish(a), "C", &["left"]);
}

#[test]
fn receiver_may_leave_after_the_last_message() {
    let net = Net::udp(RGROUPS);
    let b = recv(&net, "B", 1, &["--count", "2"]);
    let mut a = net.start("send", "A", &["--members", "2"]);
    a.write("one\ntwo");
    assert_eq!(b.wait(TIMEOUT).code, Some(0));
    let a = finish(a);
    assert_eq!((a.code, status_of(&a, "B")), (Some(0), "confirmed".into()), "{a:?}");
}

#[test]
fn messages_beyond_the_count_are_not_confirmed() {
    let net = Net::udp(RGROUPS);
    let b = recv(&net, "B", 1, &["--count", "2"]);
    let a = net.start("send", "A", &["--members", "2", "--count", "3"]).wait(TIMEOUT);
    assert_eq!(b.wait(TIMEOUT).object("summary")["messages"], 2);
    assert_not_confirmed_by(&a, "B", &["failed", "left"]);
}

#[test]
fn lone_sender_fails_unless_that_is_allowed() {
    for (args, code) in [(&["--", "x"][..], 4), (&["--allow-no-receivers", "--", "x"], 0)] {
        let ended = Net::tcp(RGROUPS).start("send", "A", args).wait(TIMEOUT);
        assert_eq!(ended.code, Some(code), "{ended:?}");
        assert_eq!(ended.object("summary")["confirmed"], false);
    }
}

#[test]
fn non_receiving_member_fails_only_unicasts() {
    let net = Net::udp(RGROUPS);
    let mut b = recv(&net, "B", 1, &[]);
    let mut first = net.start("send", "A1", &["--members", "2"]);
    first.write("from A1");
    next_message(&mut b);

    let unicast = net.start("send", "U", &["--to", "A1", "--", "x"]).wait(TIMEOUT);
    assert_not_confirmed_by(&unicast, "A1", &["not_subscribed"]);

    let mut second = net.start("send", "A2", &["--members", "3"]);
    second.write("from A2");
    next_message(&mut b);
    let first = finish(first);
    assert_eq!(first.code, Some(0), "{first:?}");
    second.write("after A1 has left");
    let second = finish(second);
    assert_eq!((second.code, status_of(&second, "A1")), (Some(0), "not_subscribed".into()));
    assert_eq!(second.object("summary")["others"], 1);
}

#[test]
fn commands_that_discard_messages_do_not_confirm_them() {
    let file = TempFile::new("served-state");
    std::fs::write(&file.0, "state").unwrap();
    let commands: [(&[&str], &[&str]); 3] = [
        (&["node"], &["--voters=1"]),
        (&["serve"], &["echo", "--", "true"]),
        (&["state", "put"], &[file.path()]),
    ];
    for (command, args) in commands {
        let net = Net::udp(RGROUPS);
        let mut member = net.start_subcommand(command, "B", args);
        wait_for_size(&mut member, 1);
        // Only an administrative sender sees a node.
        let sender =
            net.start("send", "A", &["--administrative", "--to", "B", "--", "x"]).wait(TIMEOUT);
        assert_not_confirmed_by(&sender, "B", &["not_subscribed"]);
    }
}

#[test]
fn short_lived_senders_do_not_fail_each_other() {
    let net = Net::udp(RGROUPS);
    let _b = recv(&net, "B", 1, &["--summary"]);
    let send_repeatedly = || {
        for _ in 0..10 {
            let a = net.start("send", "A", &["--count", "100"]).wait(TIMEOUT);
            assert_eq!((a.code, status_of(&a, "B")), (Some(0), "confirmed".into()), "{a:?}");
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(send_repeatedly);
        }
    });
}

#[test]
fn confirmed_data_is_in_the_file_even_if_the_receiver_is_killed() {
    let (net, file) = (Net::udp(RGROUPS), TempFile::new("confirmed"));
    let mut b = recv(&net, "B", 1, &["--out", file.path()]);
    let a = net.start("send", "A", &["--members", "2", "--count", "50", "--size", "100"]);
    assert_eq!(a.wait(TIMEOUT).code, Some(0));
    b.kill();
    assert_eq!(file.read().len(), 5000);
}

#[test]
fn empty_lines_are_messages() {
    let net = Net::udp(RGROUPS);
    let b = recv(&net, "B", 1, &["--count", "5", "--for", "20s"]);
    let mut a = net.start("send", "A", &["--members", "2"]);
    a.write("one\n\ntwo\n\nthree");
    assert_eq!(finish(a).code, Some(0));
    let objects = b.wait(TIMEOUT).objects();
    let texts: Vec<&str> = objects.iter().filter_map(|v| v["text"].as_str()).collect();
    assert_eq!(texts, ["one", "", "two", "", "three"]);
}

#[test]
fn any_bytes_pass_unchanged() {
    const INPUT: &[u8] = b"\xff\x00\xfe\ndos\r\n\n\x1b[31m\n";
    let (net, input, output) = (Net::udp(RGROUPS), TempFile::new("input"), TempFile::new("output"));
    File::create(&input.0).unwrap().write_all(INPUT).unwrap();
    let mut b = recv(&net, "B", 1, &[]);
    let _c = recv(&net, "C", 2, &["--raw", "--out", output.path()]);
    let mut a = Command::new(RGROUPS.path);
    a.args(["send", "demo", "--members", "3", "--timeout", "30s"]).args(net.options());
    let a = a.stdin(File::open(&input.0).unwrap()).output().unwrap();
    assert!(a.status.success(), "{a:?}");
    assert_eq!(output.read(), INPUT);
    assert_eq!(next_message(&mut b)["hex"], "ff00fe");
}

#[test]
fn ambiguous_name_is_rejected_and_address_selects_one() {
    let (net, file) = (Net::udp(RGROUPS), TempFile::new("state"));
    let _first = recv(&net, "worker", 1, &[]);
    let mut second = recv(&net, "worker", 2, &[]);
    let mut error = String::new();
    for (command, args) in [
        (&["send"][..], &["--to", "worker", "--", "x"][..]),
        (&["request"], &["method", "--to", "worker"]),
        (&["state", "get"], &[file.path(), "--from", "worker"]),
    ] {
        let ended = net.start_subcommand(command, "A", args).wait(TIMEOUT);
        assert_eq!(ended.code, Some(1), "{command:?}: {ended:?}");
        error = ended.objects()[0]["error"]["message"].as_str().unwrap().to_owned();
        assert!(
            error.starts_with("ambiguous name: 2 members are named \"worker\""),
            "{command:?}: {error}"
        );
    }
    let address = error.rsplit(' ').next().unwrap();
    let sent = net.start("send", "A", &["--to", address, "--", "for you"]).wait(TIMEOUT);
    assert_eq!(sent.code, Some(0), "{sent:?}");
    assert_eq!(next_message(&mut second)["text"], "for you");
}

#[test]
#[cfg(unix)]
fn a_receiver_whose_output_blocks_leaves_on_the_first_signal() {
    let net = Net::udp(RGROUPS);
    let mut b = recv(&net, "B", 1, &[]);
    let mut c = RedirectedReceiver::recv(&net, Stdio::piped());
    wait_for_size(&mut b, 2);
    // Send 1 MB: far more than a pipe holds, but less than the flow control credit, so the sender
    // does not block.
    let a = net.start("send", "A", &["--members", "3", "--count", "1000", "--size", "1000"]);
    for _ in 0..1000 {
        next_message(&mut b);
    }
    let pid = rustix::process::Pid::from_child(&c.0);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    assert_eq!(c.wait().0, Some(143));
    assert_not_confirmed_by(&a.wait(TIMEOUT), "C", &["left", "failed"]);
}

#[test]
fn a_closed_pipe_ends_the_receiver_quietly_and_confirms_nothing() {
    let net = Net::udp(RGROUPS);
    let mut b = recv(&net, "B", 1, &[]);
    let mut c = RedirectedReceiver::recv(&net, Stdio::piped());
    drop(c.0.stdout.take());
    wait_for_size(&mut b, 2);
    let a = net.start("send", "A", &["--members", "3", "--", "x"]).wait(TIMEOUT);
    assert_eq!(c.wait().0, Some(0));
    assert_not_confirmed_by(&a, "C", &["left"]);
}

#[cfg(target_os = "linux")]
fn full_disk() -> File {
    File::options().write(true).open("/dev/full").unwrap()
}

#[cfg(target_os = "linux")]
#[test]
fn a_write_error_fails_the_receiver_and_the_sender() {
    let net = Net::udp(RGROUPS);
    let mut b = recv(&net, "B", 1, &[]);
    let mut c = RedirectedReceiver::recv(&net, full_disk());
    wait_for_size(&mut b, 2);
    let a = net.start("send", "A", &["--members", "3", "--", "x"]).wait(TIMEOUT);
    let (code, stderr) = c.wait();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("cannot write to standard output"), "{stderr}");
    assert_not_confirmed_by(&a, "C", &["left"]);
}

#[cfg(target_os = "linux")]
#[test]
fn other_commands_report_write_errors_too() {
    let mut command = Command::new(RGROUPS.path);
    let ended = command.arg("version").stdout(full_disk()).output().unwrap();
    assert_eq!(ended.status.code(), Some(1));
}
