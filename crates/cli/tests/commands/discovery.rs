//! `--discovery`, and the search for members of other JGroups versions.
//!
//! RG0440 reports a packet of an incompatible version.

use crate::RGROUPS;
use rgroups_test_support::{Net, TIMEOUT};

#[test]
fn another_transport_is_a_usage_error() {
    let before = ["--discovery=file://d", "view", "c", "--transport=udp"];
    let after = ["lock", "status", "c", "l", "--transport=udp", "--discovery=file://d"];
    for args in [&before[..], &after] {
        let ended = RGROUPS.run(args);
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains("selects the tcp transport, not udp"), "{ended:?}");
    }
}

#[test]
fn empty_variable_counts_as_unset() {
    let ended =
        RGROUPS.start_with_env(&["config", "show"], &[("RGROUPS_DISCOVERY", "")]).wait(TIMEOUT);
    assert!(ended.stdout.iter().any(|line| line.contains("<MPING")), "{ended:?}");
}

#[test]
fn credentials_are_not_printed() {
    for url in [
        "postgres://member:hunter2?hunter2=hunter2@host/db",
        "s3://key:hunter2@bucket/p",
        "s3://bucket?endpoint=http://user:hunter2@host",
    ] {
        for command in [&["config", "show"][..], &["config", "check"], &["view", "c"]] {
            let ended = RGROUPS.run(&[command, &["--discovery", url]].concat());
            assert!(
                ended.code != Some(0) && !format!("{ended:?}").contains("hunter2"),
                "{ended:?}"
            );
        }
    }
}

#[test]
fn version_probes_cause_no_warning() {
    let net = Net::udp(RGROUPS);
    let mut member = net.start("chat", "A", &[]);
    member.view(TIMEOUT, &["A"]);
    let args = ["view", "nobody", "--timeout=100ms"].into_iter().chain(net.options());
    let view = RGROUPS.run(&args.collect::<Vec<_>>());
    member.close_input();
    for ended in [view, member.wait(TIMEOUT)] {
        assert!(!ended.stderr.contains("wire_version"), "{ended:?}");
    }
}

#[test]
fn other_version_behind_a_provider_is_named() {
    let directory = format!("{}/versions-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let (net, url) = (Net::tcp(RGROUPS), format!("--discovery=file://{directory}"));
    let start = |args: &[&str]| {
        let settings = net.settings().filter(|setting| !setting.contains("TCPPING"));
        RGROUPS.start(&args.iter().copied().chain([&*url]).chain(settings).collect::<Vec<_>>())
    };
    let mut member = start(&["--json", "chat", "c", "-n", "A", "-DTCP.wire_version=5.4"]);
    member.view(TIMEOUT, &["A"]);
    let doctor = start(&["doctor", "--cluster", "c"]);
    let joiner = start(&["recv", "c", "-DGMS.must_join_timeout=1s"]);
    let report = doctor.wait(TIMEOUT).stdout.concat();
    assert!(report.contains("wire_version to 5.4.12") && !report.contains('\\'), "{report}");
    let failure = joiner.wait(TIMEOUT).stderr;
    assert!(failure.contains("wire_version to 5.4.12"), "{failure}");
    std::fs::remove_dir_all(directory).unwrap();
}
