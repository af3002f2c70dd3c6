//! `lock`: commands that run one at a time, whatever becomes of those who run them.

use crate::common;

use common::{Ended, Net, PATIENCE, Proc};
use serde_json::Value;
use std::process::Command;
use std::time::{Duration, Instant};

/// Says its token, and goes on until it reads a line, which is its exit code.
const HOLDS: &str = r#"echo "{\"token\": $RGROUPS_LOCK_TOKEN, \"lock\": \"$RGROUPS_LOCK\"}"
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

fn runs(net: &Net, name: &str, more: &[&str], script: &str) -> Proc {
    lock(net, name, &[&["run", "l"], more].concat(), &["sh", "-c", script])
}

/// A member that is in the group and nothing else.
fn bystander(net: &Net) -> Proc {
    let mut args = vec!["--json", "leader", "shared", "-n", "K"];
    args.extend(net.options());
    let mut p = Proc::start(&args);
    p.find(PATIENCE, |v| v["type"] == "leader");
    p
}

fn token(p: &mut Proc) -> u64 {
    let (_, v) = p.find(PATIENCE * 2, |v| v["lock"] == "l");
    v["token"].as_u64().unwrap_or_else(|| panic!("{v}"))
}

/// What `lock show` says when so many wait.
fn shown(net: &Net, waiting: u64) -> Value {
    let end = Instant::now() + PATIENCE;
    loop {
        let ended = lock(net, "S", &["show", "l", "--members", "2"], &[]).end(PATIENCE * 2);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let status = ended.object("lock");
        if status["waiting"] == waiting {
            return status;
        }
        assert!(Instant::now() < end, "{status}");
    }
}

fn error(ended: &Ended) -> String {
    let object = ended.objects().into_iter().find(|o| o["error"].is_object());
    let object = object.unwrap_or_else(|| panic!("no error in {ended:?}"));
    object["error"]["message"].as_str().expect("a text").to_owned()
}

fn in_turn(net: &Net) {
    let mut a = runs(net, "A", &[], HOLDS);
    let first = token(&mut a);
    let mut b = runs(net, "B", &["--members", "2"], HOLDS);
    let status = shown(net, 1);
    let holder = &status["holders"][0];
    assert_eq!((holder["member"].as_str(), holder["token"].as_u64()), (Some("A"), Some(first)));
    assert!(holder["held_ms"].is_u64() && holder["at_least"] == false, "{status}");
    assert_eq!(b.lines(), [""; 0], "it waits");
    a.write("7");
    let ended = a.end(PATIENCE);
    assert_eq!(ended.code, Some(7), "{ended:?}");
    assert!(token(&mut b) > first);
    b.write("0");
    let ended = b.end(PATIENCE);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
fn two_commands_run_one_after_the_other_and_the_second_has_a_higher_token_over_udp() {
    in_turn(&Net::udp());
}

#[test]
fn two_commands_run_one_after_the_other_and_the_second_has_a_higher_token_over_tcp() {
    in_turn(&Net::tcp());
}

#[test]
fn who_waits_has_the_lock_of_one_that_is_killed() {
    let net = Net::tcp();
    let mut a = runs(&net, "A", &[], HOLDS);
    let first = token(&mut a);
    let mut b = runs(&net, "B", &["--members", "2"], HOLDS);
    shown(&net, 1);
    a.kill();
    assert!(token(&mut b) > first);
    b.write("0");
    assert_eq!(b.end(PATIENCE).code, Some(0));
}

#[test]
fn who_does_not_wait_is_told_who_has_it_and_the_command_does_not_run() {
    let net = Net::tcp();
    let mut a = runs(&net, "A", &[], HOLDS);
    let token = token(&mut a);
    for how in [&["--try"][..], &["--wait", "4s"]] {
        let more = [how, &["--members", "2"]].concat();
        let ended = runs(&net, "B", &more, "echo '{\"ran\": 1}'").end(PATIENCE * 2);
        assert_eq!(ended.code, Some(121), "{ended:?}");
        let said = error(&ended);
        assert!(said.contains("lock l was not to be had"), "{said}");
        assert!(said.contains("held by A for ") && said.contains(&token.to_string()), "{said}");
        assert_eq!(ended.stdout.len(), 1, "nothing ran: {ended:?}");
        // Who waits for long is told for whom.
        let told = ended.stderr.contains("waiting for lock l: held by A for ");
        assert_eq!(told, how[0] == "--wait", "{ended:?}");
    }
    a.write("0");
    assert_eq!(a.end(PATIENCE).code, Some(0));
}

#[test]
fn a_command_whose_lock_is_lost_is_stopped_with_all_that_it_has_started() {
    let net = Net::tcp();
    let quick: Vec<&str> = "-DFD_ALL3.interval=300ms -DFD_ALL3.timeout=1500ms \
        -DVERIFY_SUSPECT2.timeout=300ms -DMERGE3.min_interval=500ms -DMERGE3.max_interval=1s"
        .split_whitespace()
        .collect();
    let with = |more: &[&'static str]| [more, &quick].concat();
    // It does not heed SIGTERM, nor does what it starts.
    let deaf = r#"trap "" TERM; echo "{\"token\": $RGROUPS_LOCK_TOKEN, \"lock\": \"$RGROUPS_LOCK\",
        \"pid\": $$}" | tr -d '\n'; echo; sleep 300; true"#;
    let mut a = runs(&net, "A", &with(&["--grace", "500ms"]), deaf);
    let (_, said) = a.find(PATIENCE, |v| v["lock"] == "l");
    let group = format!("-{}", said["pid"]);
    let runs_on = || {
        let asked = Command::new("kill").args(["-s", "0", "--", &group]).output();
        asked.expect("kill is there").status.success()
    };
    let mut b = runs(&net, "B", &with(&["--members", "2"]), HOLDS);
    // Who asks first is next, and that is not who was started first.
    shown(&net, 1);
    let mut c = runs(&net, "C", &with(&["--members", "3"]), HOLDS);
    shown(&net, 2);
    a.signal("STOP");
    token(&mut b);
    assert!(runs_on(), "nobody has told it");
    a.signal("CONT");
    let ended = a.end(PATIENCE * 2);
    assert_eq!(ended.code, Some(122), "{ended:?}");
    let said = error(&ended);
    assert!(said.contains("lock l was lost: ") && said.contains("was killed"), "{said}");
    assert!(said.contains("now held by B for "), "{said}");
    let end = Instant::now() + PATIENCE;
    while runs_on() {
        assert!(Instant::now() < end, "something of it runs on");
        std::thread::sleep(Duration::from_millis(10));
    }
    b.write("0");
    token(&mut c);
}

#[test]
fn a_signal_is_passed_on_and_the_lock_is_given_back() {
    let net = Net::tcp();
    let _member = bystander(&net);
    let mut a = runs(&net, "A", &["--members", "2"], HOLDS);
    token(&mut a);
    a.signal("TERM");
    let ended = a.end(PATIENCE);
    assert_eq!(ended.code, Some(143), "{ended:?}");
    let ended = runs(&net, "B", &["--try", "--members", "2"], "exit 3").end(PATIENCE);
    assert_eq!(ended.code, Some(3), "{ended:?}");
}

#[test]
fn what_cannot_run_or_connect_has_codes_of_its_own() {
    let net = Net::tcp();
    let code = |words: &[&str], command: &[&str]| {
        let ended = lock(&net, "A", words, command).end(PATIENCE);
        (ended.code, ended.stderr)
    };
    let (not_there, said) = code(&["run", "l"], &["no-such-program-anywhere"]);
    assert_eq!(not_there, Some(127), "{said}");
    assert_eq!(code(&["run", "l"], &["/"]).0, Some(126));
    assert_eq!(code(&["run", "l"], &[]).0, Some(2), "no command");
    assert_eq!(code(&["run", "l", "--try", "--wait", "1s"], &["true"]).0, Some(2));
    let nobody = &["run", "l", "-DGMS.must_join_timeout=1s"];
    let (not_connected, said) = code(nobody, &["true"]);
    assert_eq!(not_connected, Some(123), "{said}");
    let too_few = &["run", "l", "--members", "2", "--timeout", "2s"];
    assert_eq!(code(too_few, &["true"]).0, Some(123));
}

#[test]
fn people_read_who_has_it() {
    let net = Net::udp();
    let mut a = runs(&net, "A", &[], HOLDS);
    let token = token(&mut a);
    let mut args = vec!["lock", "show", "l", "--members", "2", "-n", "S"];
    args.extend(net.options());
    let ended = Proc::start(&args).end(PATIENCE);
    let line = &ended.stdout[0];
    assert!(line.starts_with("l: held by A for "), "{line}");
    assert!(line.ends_with(&format!(" s (token {token}), 0 waiting")), "{line}");
    args[2] = "other";
    assert_eq!(Proc::start(&args).end(PATIENCE).stdout, ["other: free"]);
}
