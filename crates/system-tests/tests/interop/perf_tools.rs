//! JGroups' unmodified MPerf and UPerf, in a group with the example `jgroups_perf` and a passive
//! `rgroups recv`.

use crate::examples;
use crate::peer::{Peer, TIMEOUT};
use crate::test_group::TestGroup;

/// The duration of a test in seconds. UPerf waits a fifth of it for the results.
const SECONDS: u64 = 8;

/// Starts the members in the given order, and then the test. Returns them with the Java member last.
fn run(tool: &str, transport: &'static str, order: [&str; 3]) -> Vec<Peer> {
    let world = TestGroup::new(transport);
    let stack = world.write_config(tool, &world.plan(""));
    let stack = stack.to_str().expect("a UTF-8 path");
    let cluster = tool.to_lowercase();
    let mut members = Vec::new();
    for name in order {
        let (member, ready) = match name {
            "recv" => (world.command("recv", &cluster, name, &["--summary"]), "** view"),
            "rust" => (examples::start(name, &["jgroups_perf", &cluster, stack]), "joined"),
            _ => {
                let mut java = world.jvm(&["-Duser.language=en"]);
                java.arg(format!("org.jgroups.tests.perf.{tool}"));
                java.args(["-props", stack, "-name", name, "-threads", "8"]);
                (Peer::start(name, java), "Exit all")
            }
        };
        member.expect_line(ready);
        members.push(member);
    }
    members.sort_by_key(|member| member.name == "J");
    let java = &members[2];
    // The menu discards input that arrives early.
    let enter = |keys: &str| {
        std::thread::sleep(std::time::Duration::from_secs(1));
        java.send(keys);
    };
    enter("6");
    enter(&format!("{SECONDS}\n"));
    java.expect_line(&format!("time={SECONDS}"));
    if tool == "MPerf" {
        enter("s");
    }
    enter("1");
    java.expect_line("Results:");
    let recv = members.iter().find(|member| member.name == "recv").expect("it was started");
    recv.expect_any("RG0451", TIMEOUT);
    assert!(!recv.lines().concat().contains("RG0452"), "{:?}", recv.lines());
    members
}

/// Returns the integer that follows `label`.
fn figure(line: &str, label: &str) -> u64 {
    let (_, rest) = line.split_once(label).unwrap_or_else(|| panic!("no {label:?} in {line:?}"));
    let digits: String = rest.replace(',', "").chars().take_while(char::is_ascii_digit).collect();
    digits.parse().unwrap_or_else(|_| panic!("no number after {label:?} in {line:?}"))
}

#[test]
#[ignore = "needs JGroups"]
fn mperf_prints_the_result_of_a_rust_member() {
    for (transport, order) in [("udp", ["recv", "rust", "J"]), ("tcp", ["J", "rust", "recv"])] {
        let members = run("MPerf", transport, order);
        let own = members[2].expect_any("^J: ", TIMEOUT);
        let rust = members[2].expect_any("^rust: ", TIMEOUT);
        println!("{own}\n{rust}");
        assert!(figure(&own, "time=") < (SECONDS + 5) * 1000, "the senders were blocked: {own}");
        // Each sender's credit lasts for 4,000 messages.
        let (_, rates) = own.split_once('[').expect("the rates by sender");
        for sender in ["J: ", "rust: "] {
            assert!(figure(rates, sender) * SECONDS > 8_000, "{own}");
        }
        assert!(figure(&rust, "rust: ") > figure(&own, "J: ") / 2, "{rust}");
    }
}

#[test]
#[ignore = "needs JGroups"]
fn uperf_prints_the_result_of_a_rust_member() {
    for (transport, order) in [("udp", ["rust", "recv", "J"]), ("tcp", ["J", "rust", "recv"])] {
        let members = run("UPerf", transport, order);
        for name in ["J: ", "rust: "] {
            let result = members[2].expect_any(&format!("^{name}"), TIMEOUT);
            println!("{result}");
            assert!(figure(&result, "(") > 100, "too few reads: {result}");
        }
        members[2].expect_any("no decoder for the class with magic number 1040", TIMEOUT);
    }
}
