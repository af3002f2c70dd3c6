//! `lock`: commands run under mutual exclusion, even when holders fail.
//!
//! `Net` holds transport settings that isolate a test's group, and starts `rgroups` subcommands in
//! it. A `Proc` is such a process: `find` waits for a matching line of its JSON output, and `view`
//! for a view of the given members. `lock run` exits with 121 if it did not acquire the lock, 122
//! if it lost the lock, and 123 if it failed to join or too few members joined.

use crate::common;

use common::{CommandOutput, Net, Proc, TIMEOUT};
use serde_json::Value;
use std::process::Command;
use std::time::{Duration, Instant};

/// A script that prints its fencing token, then reads its exit code from standard input.
const HOLD_LOCK_SCRIPT: &str = r#"echo "{\"token\": $RGROUPS_LOCK_TOKEN, \"lock\": \"$RGROUPS_LOCK\"}"
    read code; exit "$code""#;

fn lock(net: &Net, name: &str, words: &[&str], command: &[&str]) -> Proc {
    let mut args = vec!["--json", "lock"];
    args.extend(words);
    args.extend(["-n", name]);
    args.extend(net.options());
    if !command.is_empty() {
        args.push("--");
        args.extend(command);
    }
    Proc::start(&args)
}

fn run_script_under_lock(net: &Net, name: &str, extra_args: &[&str], script: &str) -> Proc {
    lock(net, name, &[&["run", "l"], extra_args].concat(), &["sh", "-c", script])
}

/// Starts a member that joins the group and does not use the lock.
fn bystander(net: &Net) -> Proc {
    let mut args = vec!["--json", "leader", "shared", "-n", "K"];
    args.extend(net.options());
    let mut p = Proc::start(&args);
    p.find(TIMEOUT, |v| v["type"] == "leader");
    p
}

fn token(p: &mut Proc) -> u64 {
    let (_, v) = p.find(TIMEOUT * 2, |v| v["lock"] == "l");
    v["token"].as_u64().unwrap_or_else(|| panic!("{v}"))
}

/// Polls `lock show` until it reports `waiting` waiters, and returns that status.
fn await_lock_status(net: &Net, waiting: u64) -> Value {
    let end = Instant::now() + TIMEOUT;
    loop {
        let ended = lock(net, "S", &["show", "l", "--members", "2"], &[]).wait(TIMEOUT * 2);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let status = ended.object("lock");
        if status["waiting"] == waiting {
            return status;
        }
        assert!(Instant::now() < end, "{status}");
    }
}

fn error(ended: &CommandOutput) -> String {
    let object = ended.objects().into_iter().find(|o| o["error"].is_object());
    let object = object.unwrap_or_else(|| panic!("no error in {ended:?}"));
    object["error"]["message"].as_str().expect("a text").to_owned()
}

fn run_in_sequence(net: &Net) {
    let mut a = run_script_under_lock(net, "A", &[], HOLD_LOCK_SCRIPT);
    let first = token(&mut a);
    let mut b = run_script_under_lock(net, "B", &["--members", "2"], HOLD_LOCK_SCRIPT);
    let status = await_lock_status(net, 1);
    let holder = &status["holders"][0];
    assert_eq!((holder["member"].as_str(), holder["token"].as_u64()), (Some("A"), Some(first)));
    assert!(holder["held_ms"].is_u64() && holder["at_least"] == false, "{status}");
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
    run_in_sequence(&Net::udp());
}

#[test]
fn tcp_commands_run_in_sequence_with_increasing_tokens() {
    run_in_sequence(&Net::tcp());
}

#[test]
fn waiter_acquires_the_lock_of_a_killed_holder() {
    let net = Net::tcp();
    let mut a = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
    let first = token(&mut a);
    let mut b = run_script_under_lock(&net, "B", &["--members", "2"], HOLD_LOCK_SCRIPT);
    await_lock_status(&net, 1);
    a.kill();
    assert!(token(&mut b) > first);
    b.write("0");
    assert_eq!(b.wait(TIMEOUT).code, Some(0));
}

#[test]
fn failed_acquire_names_the_holder_and_runs_nothing() {
    let net = Net::tcp();
    let mut a = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
    let token = token(&mut a);
    for how in [&["--try"][..], &["--wait", "4s"]] {
        let extra_args = [how, &["--members", "2"]].concat();
        let ended =
            run_script_under_lock(&net, "B", &extra_args, "echo '{\"ran\": 1}'").wait(TIMEOUT * 2);
        assert_eq!(ended.code, Some(121), "{ended:?}");
        let printed = error(&ended);
        assert!(printed.contains("could not acquire lock l"), "{printed}");
        assert!(
            printed.contains("held by A for ") && printed.contains(&token.to_string()),
            "{printed}"
        );
        assert_eq!(ended.stdout.len(), 1, "the command must not run: {ended:?}");
        // A long wait reports the holder.
        let reported = ended.stderr.contains("waiting for lock l: held by A for ");
        assert_eq!(reported, how[0] == "--wait", "{ended:?}");
    }
    a.write("0");
    assert_eq!(a.wait(TIMEOUT).code, Some(0));
}

#[test]
fn lost_lock_kills_the_process_group() {
    let net = Net::tcp();
    let quick: Vec<&str> = "-DFD_ALL3.interval=300ms -DFD_ALL3.timeout=1500ms \
        -DVERIFY_SUSPECT2.timeout=300ms -DMERGE3.min_interval=500ms -DMERGE3.max_interval=1s"
        .split_whitespace()
        .collect();
    let with = |extra_args: &[&'static str]| [extra_args, &quick].concat();
    // The script and its children ignore SIGTERM.
    let ignores_sigterm = r#"trap "" TERM; echo "{\"token\": $RGROUPS_LOCK_TOKEN, \"lock\": \"$RGROUPS_LOCK\",
        \"pid\": $$}" | tr -d '\n'; echo; sleep 300; true"#;
    let mut a = run_script_under_lock(&net, "A", &with(&["--grace", "500ms"]), ignores_sigterm);
    let (_, printed) = a.find(TIMEOUT, |v| v["lock"] == "l");
    let group = format!("-{}", printed["pid"]);
    let is_running = || {
        let probe = Command::new("kill").args(["-s", "0", "--", &group]).output();
        probe.expect("kill is installed").status.success()
    };
    let mut b = run_script_under_lock(&net, "B", &with(&["--members", "2"]), HOLD_LOCK_SCRIPT);
    // Waiters are queued in request order, which may differ from the order of process starts.
    await_lock_status(&net, 1);
    let mut c = run_script_under_lock(&net, "C", &with(&["--members", "3"]), HOLD_LOCK_SCRIPT);
    await_lock_status(&net, 2);
    a.signal("STOP");
    token(&mut b);
    assert!(is_running(), "the command runs on while A is paused");
    a.signal("CONT");
    let ended = a.wait(TIMEOUT * 2);
    assert_eq!(ended.code, Some(122), "{ended:?}");
    let printed = error(&ended);
    assert!(printed.contains("lock l was lost: ") && printed.contains("was killed"), "{printed}");
    assert!(printed.contains("now held by B for "), "{printed}");
    let end = Instant::now() + TIMEOUT;
    while is_running() {
        assert!(Instant::now() < end, "the process group is still running");
        std::thread::sleep(Duration::from_millis(10));
    }
    b.write("0");
    token(&mut c);
}

#[test]
fn signal_is_forwarded_and_the_lock_is_released() {
    let net = Net::tcp();
    let _member = bystander(&net);
    let mut a = run_script_under_lock(&net, "A", &["--members", "2"], HOLD_LOCK_SCRIPT);
    token(&mut a);
    a.signal("TERM");
    let ended = a.wait(TIMEOUT);
    assert_eq!(ended.code, Some(143), "{ended:?}");
    let ended =
        run_script_under_lock(&net, "B", &["--try", "--members", "2"], "exit 3").wait(TIMEOUT);
    assert_eq!(ended.code, Some(3), "{ended:?}");
}

#[test]
fn spawn_and_connect_failures_have_distinct_exit_codes() {
    let net = Net::tcp();
    let code = |words: &[&str], command: &[&str]| {
        let ended = lock(&net, "A", words, command).wait(TIMEOUT);
        (ended.code, ended.stderr)
    };
    let (not_found, printed) = code(&["run", "l"], &["no-such-program-anywhere"]);
    assert_eq!(not_found, Some(127), "{printed}");
    assert_eq!(code(&["run", "l"], &["/"]).0, Some(126));
    assert_eq!(code(&["run", "l"], &[]).0, Some(2), "no command");
    assert_eq!(code(&["run", "l", "--try", "--wait", "1s"], &["true"]).0, Some(2));
    let no_group = &["run", "l", "-DGMS.must_join_timeout=1s"];
    let (not_connected, printed) = code(no_group, &["true"]);
    assert_eq!(not_connected, Some(123), "{printed}");
    let too_few = &["run", "l", "--members", "2", "--timeout", "2s"];
    assert_eq!(code(too_few, &["true"]).0, Some(123));
}

#[test]
fn show_prints_the_holder_as_text() {
    let net = Net::udp();
    let mut a = run_script_under_lock(&net, "A", &[], HOLD_LOCK_SCRIPT);
    let token = token(&mut a);
    let mut args = vec!["lock", "show", "l", "--members", "2", "-n", "S"];
    args.extend(net.options());
    let ended = Proc::start(&args).wait(TIMEOUT);
    let line = &ended.stdout[0];
    assert!(line.starts_with("l: held by A for "), "{line}");
    assert!(line.ends_with(&format!(" s (token {token}), 0 waiting")), "{line}");
    args[2] = "other";
    assert_eq!(Proc::start(&args).wait(TIMEOUT).stdout, ["other: free"]);
}
