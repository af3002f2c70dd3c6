//! `lock`: commands run under mutual exclusion, even when holders fail.
//!
//! `lock run` exits with 121 if it did not acquire the lock, 122 if it lost the lock, and 123 if it
//! failed to join or too few members joined.

use crate::RGROUPS;
use crate::nodes::{error, node, three_nodes};
use rgroups_test_support::{Net, Proc, TIMEOUT, names};
use serde_json::Value;
use std::time::{Duration, Instant};

/// A script that prints its fencing token, then reads its exit code from standard input.
const HOLD_LOCK_SCRIPT: &str = r#"echo "{\"token\": $RGROUPS_LOCK_TOKEN, \"lock\": \"$RGROUPS_LOCK\"}"
    read code; exit "$code""#;

fn lock(net: &Net, name: &str, words: &[&str], command: &[&str]) -> Proc {
    let mut args = vec!["--json", "lock", words[0], "demo"];
    args.extend(&words[1..]);
    args.extend(["-n", name]);
    args.extend(net.options());
    if !command.is_empty() {
        args.push("--");
        args.extend(command);
    }
    RGROUPS.start(&args)
}

fn run_script_under_lock(net: &Net, name: &str, extra_args: &[&str], script: &str) -> Proc {
    lock(net, name, &[&["run", "l"], extra_args].concat(), &["sh", "-c", script])
}

fn token(p: &mut Proc) -> u64 {
    let (_, v) = p.find(TIMEOUT * 2, |v| v["lock"] == "l");
    v["token"].as_u64().unwrap_or_else(|| panic!("{v}"))
}

/// Polls `lock status` until it reports `waiting` waiters, and returns that status.
fn await_lock_status(net: &Net, waiting: u64) -> Value {
    let end = Instant::now() + TIMEOUT;
    loop {
        let ended = lock(net, "S", &["status", "l"], &[]).wait(TIMEOUT * 2);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let status = ended.object("lock");
        if status["waiting"] == waiting {
            return status;
        }
        assert!(Instant::now() < end, "{status}");
    }
}

fn run_in_sequence(net: &Net) {
    let _node = node(net, "N", "1", &[]);
    let mut a = run_script_under_lock(net, "A", &[], HOLD_LOCK_SCRIPT);
    let first = token(&mut a);
    let mut b = run_script_under_lock(net, "B", &[], HOLD_LOCK_SCRIPT);
    let status = await_lock_status(net, 1);
    let holder = &status["holders"][0];
    assert_eq!((holder["member"].as_str(), holder["token"].as_u64()), (Some("A"), Some(first)));
    assert!(holder["held_ms"].is_u64(), "{status}");
    assert_eq!(b.lines(), [""; 0], "B must wait");
    a.write("7");
    let ended = a.wait(TIMEOUT);
    assert_eq!(ended.code, Some(7), "{ended:?}");
    assert!(token(&mut b) > first);
    b.write("0");
    let ended = b.wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
fn udp_commands_run_in_sequence_with_increasing_tokens() {
    run_in_sequence(&Net::udp(RGROUPS));
}

#[test]
fn tcp_commands_run_in_sequence_with_increasing_tokens() {
    run_in_sequence(&Net::tcp(RGROUPS));
}

#[test]
fn waiter_acquires_the_lock_of_a_killed_holder() {
    let net = Net::tcp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let mut a = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
    let first = token(&mut a);
    let mut b = run_script_under_lock(&net, "B", &[], HOLD_LOCK_SCRIPT);
    await_lock_status(&net, 1);
    a.kill();
    assert!(token(&mut b) > first);
    b.write("0");
    assert_eq!(b.wait(TIMEOUT).code, Some(0));
}

#[test]
fn failed_acquire_names_the_holder_and_runs_nothing() {
    let net = Net::tcp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let mut a = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
    let token = token(&mut a);
    for (how, start) in [
        (&["--try"][..], "lock \"l\" is held by"),
        (&["--timeout", "4s"], "timed out after 4s acquiring lock \"l\": held by"),
    ] {
        let ended = run_script_under_lock(&net, "B", how, "echo '{\"ran\": 1}'").wait(TIMEOUT * 2);
        assert_eq!(ended.code, Some(121), "{ended:?}");
        let printed = error(&ended);
        assert!(printed.starts_with(start), "{printed}");
        assert!(
            printed.contains("held by A for ") && printed.contains(&token.to_string()),
            "{printed}"
        );
        assert_eq!(ended.stdout.len(), 1, "the command must not run: {ended:?}");
        // A long wait reports the holder.
        let reported = ended.stderr.contains("waiting for lock \"l\": held by A for ");
        assert_eq!(reported, how[0] == "--timeout", "{ended:?}");
    }
    a.write("0");
    assert_eq!(a.wait(TIMEOUT).code, Some(0));
}

#[test]
fn tokens_increase_across_groups() {
    let net = Net::udp(RGROUPS);
    let tokens = [(); 3].map(|()| {
        let _node = node(&net, "N", "1", &[]);
        let mut holder = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
        let token = token(&mut holder);
        holder.write("0");
        assert_eq!(holder.wait(TIMEOUT).code, Some(0));
        token
    });
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
fn racing_commands_never_overlap() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let log = std::env::temp_dir().join(format!("rgroups-race-{}", std::process::id()));
    let script = format!(
        "exec >>'{}'; echo $RGROUPS_LOCK_TOKEN; sleep 0.2; echo $RGROUPS_LOCK_TOKEN",
        log.display()
    );
    for racer in [(); 8].map(|()| run_script_under_lock(&net, "R", &[], &script)) {
        let ended = racer.wait(TIMEOUT * 2);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let text = std::fs::read_to_string(&log).unwrap();
    std::fs::remove_file(&log).unwrap();
    let tokens: Vec<u64> = text.lines().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.is_sorted(), "{tokens:?}");
    assert_eq!(tokens.chunk_by(u64::eq).map(<[u64]>::len).collect::<Vec<_>>(), [2; 8]);
}

#[test]
fn lock_of_a_briefly_paused_holder_is_not_granted_again() {
    let (net, slow) = (Net::udp(RGROUPS), "-DFD_ALL3.timeout=120s");
    let _node = node(&net, "N", "1", &[slow]);
    let mut holder = run_script_under_lock(&net, "A", &[slow], HOLD_LOCK_SCRIPT);
    token(&mut holder);
    holder.signal("STOP");
    let mut second = run_script_under_lock(&net, "B", &["--try", slow], "echo '{\"ran\": 1}'");
    let (_, first_line) = second.find(TIMEOUT, |_| true);
    assert_eq!(first_line["error"]["code"], "RG0912", "{first_line}");
    holder.signal("CONT");
    assert_eq!(second.wait(TIMEOUT).code, Some(121));
}

#[test]
fn holder_keeps_the_lock_when_other_members_crash() {
    let net = Net::udp(RGROUPS);
    let [mut first, _second, mut third] = three_nodes(&net);
    let mut bystander = net.start("chat", "K", &[]);
    bystander.find(TIMEOUT, |v| v["type"] == "view");
    let mut holder = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
    let token = token(&mut holder);
    first.find(TIMEOUT, |v| names(v).contains(&"A"));
    bystander.kill();
    third.kill();
    first.view(TIMEOUT, &["N1", "N2", "A"]);
    // A lease that is no longer renewed would expire in this time.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(await_lock_status(&net, 0)["holders"][0]["token"], token);
    holder.write("0");
    let ended = holder.wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
fn election_has_one_leader_and_its_own_namespace() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let mut leader = run_script_under_lock(&net, "A", &["--election"], HOLD_LOCK_SCRIPT);
    let term = token(&mut leader);
    let rival =
        run_script_under_lock(&net, "B", &["--election", "--timeout=1s"], "true").wait(TIMEOUT);
    assert_eq!(rival.code, Some(121), "{rival:?}");
    assert!(error(&rival).ends_with(&format!("held by A (term {term})")), "{rival:?}");
    assert_eq!(run_script_under_lock(&net, "B", &["--try"], "exit 3").wait(TIMEOUT).code, Some(3));
    let mut successor = run_script_under_lock(&net, "C", &["--election"], HOLD_LOCK_SCRIPT);
    leader.write("0");
    assert!(token(&mut successor) > term);
}

#[test]
fn spawn_and_connect_failures_have_distinct_exit_codes() {
    let net = Net::tcp(RGROUPS);
    let code = |words: &[&str], command: &[&str]| {
        let ended = lock(&net, "A", words, command).wait(TIMEOUT);
        (ended.code, ended.stderr)
    };
    let voter = node(&net, "N", "1", &[]);
    let (not_found, printed) = code(&["run", "l"], &["no-such-program-anywhere"]);
    assert_eq!(not_found, Some(127), "{printed}");
    assert_eq!(code(&["run", "l"], &["/"]).0, Some(126));
    assert_eq!(code(&["run", "l"], &[]).0, Some(2), "no command");
    assert_eq!(code(&["run", "l", "--try", "--timeout", "1s"], &["true"]).0, Some(2));
    drop(voter);
    let no_group = &["run", "l", "-DGMS.must_join_timeout=1s"];
    let (not_connected, printed) = code(no_group, &["true"]);
    assert_eq!(not_connected, Some(123), "{printed}");
    let too_few = &["run", "l", "--members", "2", "--join-timeout", "2s"];
    assert_eq!(code(too_few, &["true"]).0, Some(123));
}

#[test]
fn status_prints_the_holder_as_text() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let mut a = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
    let token = token(&mut a);
    let mut args = vec!["lock", "status", "demo", "l", "-n", "S"];
    args.extend(net.options());
    let ended = RGROUPS.start(&args).wait(TIMEOUT);
    let line = &ended.stdout[0];
    assert!(line.starts_with("l: held by A for "), "{line}");
    assert!(line.ends_with(&format!(" s (token {token}), 0 waiting")), "{line}");
    args[3] = "other";
    assert_eq!(RGROUPS.start(&args).wait(TIMEOUT).stdout, ["other: free"]);
}
