//! `up` and `up-ctl`: a local cluster of processes, with partitions and other faults.

use crate::RGROUPS;
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, eventually, names};
use serde_json::Value;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A running `up` command with its control socket in a private directory.
pub(crate) struct Up {
    pub(crate) proc: Proc,
    folder: PathBuf,
}

impl Up {
    pub(crate) fn start(net: &Net, test: &str, extra_args: &[&str]) -> Up {
        let folder = std::env::temp_dir().join(format!("rgroups-{}-{test}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("created");
        let proc = Self::spawn_up(&folder, net, extra_args);
        Up { proc, folder }
    }

    fn spawn_up(folder: &std::path::Path, net: &Net, extra_args: &[&str]) -> Proc {
        let mut args = vec!["--json", "up", "--every", "20ms", "--transport", net.transport];
        args.extend(net.settings());
        args.extend(extra_args);
        let folder = folder.to_str().expect("a string");
        // `up` founds its own store, so it must ignore a pin. This one would fail every join.
        let env = [("XDG_RUNTIME_DIR", folder), ("RGROUPS_STORE_ID", "invalid")];
        RGROUPS.start_with_env(&args, &env)
    }

    fn ctl(&self, args: &[&str]) -> CommandOutput {
        let folder = self.folder.to_str().expect("a string");
        let all = [&["--json", "up-ctl"], args].concat();
        RGROUPS.start_with_env(&all, &[("XDG_RUNTIME_DIR", folder)]).wait(TIMEOUT * 2)
    }

    pub(crate) fn ctl_ok(&self, args: &[&str]) -> Value {
        let ended = self.ctl(args);
        assert_eq!(ended.code, Some(0), "{args:?}: {}", ended.stderr);
        ended.object("reply")
    }

    /// Waits until `member` has installed this view.
    pub(crate) fn view(&mut self, member: &str, members: &[&str]) -> Value {
        let wanted = |v: &Value| v["type"] == "view" && v["member"] == member;
        self.proc.find(TIMEOUT, |v| wanted(v) && names(v) == members).1
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

fn partition_and_heal(net: &Net, test: &str) {
    let mut up = Up::start(net, test, &[]);
    up.view("C", &["A", "B", "C"]);
    let partitioned = up.ctl_ok(&["partition", "A,B", "/", "C"]);
    assert_eq!(partitioned["data"]["views"].as_array().map(Vec::len), Some(2), "{partitioned}");
    let mut alone = false;
    let mut pair = 0;
    while !alone || pair < 2 {
        let (_, v) = up.proc.find(TIMEOUT, |v| v["type"] == "view");
        alone |= v["member"] == "C" && names(&v) == ["C"];
        pair += u32::from(v["member"] != "C" && names(&v) == ["A", "B"]);
    }
    let healed = up.ctl_ok(&["heal"]);
    assert_eq!(healed["data"]["merge"], true, "{healed}");
    let mut merged = Vec::new();
    while merged.len() < 3 {
        let (_, v) = up.proc.find(TIMEOUT, |v| v["type"] == "view");
        assert_eq!((names(&v).len(), &v["merge"]), (3, &true.into()), "one merge view: {v}");
        merged.push((v["id"].clone(), v["view"].clone()));
    }
    assert!(merged.windows(2).all(|w| w[0] == w[1]), "{merged:?}");
    up.ctl_ok(&["stop"]);
    let Up { proc, .. } = &mut up;
    let ended = std::mem::replace(proc, RGROUPS.start(&["version"])).wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let views = ended.objects().into_iter().filter(|o| o["type"] == "view" && o["merge"] == true);
    assert_eq!(views.count(), 0, "no member may merge twice");
}

#[test]
fn udp_a_healed_partition_ends_in_one_merge_view() {
    partition_and_heal(&Net::udp(RGROUPS), "udp");
}

#[test]
fn tcp_a_healed_partition_ends_in_one_merge_view() {
    partition_and_heal(&Net::tcp(RGROUPS), "tcp");
}

#[test]
fn killed_left_and_added_members_show_in_the_views() {
    let mut up = Up::start(&Net::udp(RGROUPS), "members", &[]);
    up.view("C", &["A", "B", "C"]);
    up.ctl_ok(&["kill", "A"]);
    let (_, suspicion) = up.proc.find(TIMEOUT, |v| v["type"] == "suspected" && v["suspect"] == "A");
    let has_field = |key: &str| suspicion[key].as_str().is_some_and(|s| !s.is_empty());
    assert!(suspicion["member"] == "B" && has_field("by") && has_field("reason"), "{suspicion}");
    up.view("B", &["B", "C"]);
    up.ctl_ok(&["add", "A"]);
    up.view("A", &["B", "C", "A"]);
    up.ctl_ok(&["leave", "B"]);
    up.view("C", &["C", "A"]);
    let refused = up.ctl(&["kill", "B"]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("member B is"), "{}", refused.stderr);
    let status = up.ctl_ok(&["status"]);
    let states = status["data"].as_array().into_iter().flatten();
    let running = states.filter(|m| m["state"] == "member").count();
    assert_eq!(running, 2, "{status}");
}

#[test]
fn leader_of_the_store_is_shown_and_replaced() {
    let mut up = Up::start(&Net::udp(RGROUPS), "leader", &[]);
    let (_, first) = up.proc.find(TIMEOUT, |v| v["type"] == "store_leader");
    let has_roles = |up: &Up, expected: [&str; 3]| {
        let status = up.ctl_ok(&["status"]);
        let mut roles = [0, 1, 2].map(|i| status["data"][i]["role"].as_str().unwrap_or("none"));
        roles.sort_unstable();
        roles == expected
    };
    assert!(eventually(TIMEOUT, || has_roles(&up, ["leader", "voter", "voter"])));
    up.ctl_ok(&["kill", first["member"].as_str().unwrap()]);
    up.proc.find(TIMEOUT, |v| v["type"] == "store_leader" && v["member"] != first["member"]);
    assert!(has_roles(&up, ["-", "leader", "voter"]));
}

#[test]
fn a_second_cluster_under_the_same_control_name_is_refused() {
    let mut up = Up::start(&Net::udp(RGROUPS), "second", &["--nodes", "1"]);
    up.view("A", &["A"]);
    let ended = Up::spawn_up(&up.folder, &Net::udp(RGROUPS), &["--nodes", "1"]).wait(TIMEOUT);
    assert_eq!(ended.code, Some(1));
    assert!(ended.stderr.contains("already up"), "{}", ended.stderr);
    let mut other =
        Up::spawn_up(&up.folder, &Net::udp(RGROUPS), &["--nodes", "1", "--control", "other"]);
    other.find(TIMEOUT, |v| v["type"] == "joined");
    up.ctl_ok(&["--control", "other", "stop"]);
    assert_eq!(other.wait(TIMEOUT).code, Some(0));
    assert_eq!(up.ctl_ok(&["status"])["ok"], true, "the first cluster keeps running");
}

#[test]
fn in_process_cluster_stops_after_its_duration() {
    let net = Net::udp(RGROUPS);
    let began = Instant::now();
    let args = ["--json", "up", "--transport", "inproc", "--for", "3s", "--control", "for-test"];
    let folder = std::env::temp_dir().join(format!("rgroups-{}-for", std::process::id()));
    std::fs::create_dir_all(&folder).expect("created");
    let p =
        RGROUPS.start_with_env(&args, &[("XDG_RUNTIME_DIR", folder.to_str().expect("a string"))]);
    let ended = p.wait(TIMEOUT);
    let _ = std::fs::remove_dir_all(&folder);
    assert_eq!(ended.code, Some(0), "{} {net:?}", ended.stderr);
    assert!(began.elapsed() >= Duration::from_secs(3));
    let left: Vec<Value> = ended.objects().into_iter().filter(|o| o["type"] == "left").collect();
    assert_eq!(left.len(), 3);
    assert!(left.iter().all(|o| o["clean"] == true), "{left:?}");
}

#[test]
fn a_signal_to_the_parent_makes_every_member_leave() {
    let mut up = Up::start(&Net::udp(RGROUPS), "signal", &["--nodes", "2"]);
    up.view("B", &["A", "B"]);
    up.proc.signal("TERM");
    let ended = std::mem::replace(&mut up.proc, RGROUPS.start(&["version"])).wait(TIMEOUT);
    assert_eq!(ended.code, Some(143), "{}", ended.stderr);
    let clean = ended.objects().iter().filter(|o| o["clean"] == true).count();
    assert_eq!(clean, 2, "{ended:?}");
}

/// While C is paused, the test kills B, which monitors C for failures. A takes over monitoring C
/// and must not suspect it.
#[test]
fn pause_shorter_than_the_timeout_causes_no_exclusion() {
    let mut up = Up::start(&Net::tcp(RGROUPS), "pause", &["-D", "FD_ALL3.timeout=10m"]);
    let full_view = up.view("C", &["A", "B", "C"]);
    let refused = up.ctl(&["pause", "X", "1s"]);
    assert!(refused.stderr.contains("no member \"X\""), "{}", refused.stderr);
    // The test resumes C explicitly, so the result does not depend on the machine's speed.
    up.ctl_ok(&["pause", "C", "9m"]);
    let status = up.ctl_ok(&["status"]);
    let paused = |m: &Value| m["member"] == "C" && m["state"] == "paused";
    assert!(status["data"].as_array().is_some_and(|l| l.iter().any(paused)), "{status}");
    let pair_at = |up: &mut Up, member: &str| {
        up.proc.find(TIMEOUT, |v| {
            assert_ne!(v["suspect"], "C", "{v}");
            v["type"] == "view" && v["member"] == member && names(v) == ["A", "C"]
        });
    };
    up.ctl_ok(&["kill", "B"]);
    pair_at(&mut up, "A");
    let status = up.ctl_ok(&["status"]);
    let of_old_view = |m: &Value| m["member"] == "C" && m["view"] == full_view["view"];
    assert!(status["data"].as_array().is_some_and(|l| l.iter().any(of_old_view)), "{status}");
    up.ctl_ok(&["pause", "C", "0s"]);
    pair_at(&mut up, "C");
    let status = up.ctl_ok(&["status"]);
    assert!(!status["data"].as_array().is_some_and(|l| l.iter().any(paused)), "{status}");
    up.ctl_ok(&["stop"]);
    let ended = std::mem::replace(&mut up.proc, RGROUPS.start(&["version"])).wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(!ended.objects().iter().any(|v| v["suspect"] == "C"), "{:?}", ended.stdout);
}

#[test]
fn up_reports_the_timers_that_it_shortens() {
    let mut up = Up::start(&Net::udp(RGROUPS), "timers", &["--nodes=1", "-DFD_ALL3.timeout=9s"]);
    let (_, timers) = up.proc.find(TIMEOUT, |v| v["type"] == "timers");
    let expected = ["MERGE3.min_interval=1s", "MERGE3.max_interval=2s", "FD_ALL3.interval=1s"];
    assert_eq!(timers["shortened"], serde_json::json!(expected));
}

#[test]
fn members_use_the_shortened_timers_and_the_given_settings() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr());
    let port = free.expect("a free port").port().to_string();
    let args = [
        "--nodes=1",
        "-DFD_ALL3.timeout=7s",
        "-DUDP.diag.enabled=true",
        "-DUDP.diag.enable_tcp=true",
        &format!("-DUDP.diag.port={port}"),
    ];
    let mut up = Up::start(&Net::udp(RGROUPS), "settings", &args);
    up.view("A", &["A"]);
    let probe = ["probe", "props", "--addr", "127.0.0.1", "--port", &port, "--port-range", "0"];
    let answer = RGROUPS.run(&probe);
    let detector = answer.stdout.iter().find(|line| line.contains("FD_ALL3"));
    let detector = detector.unwrap_or_else(|| panic!("{answer:?}"));
    assert!(detector.contains("timeout=7000ms, interval=1000ms"), "{detector}");
}
