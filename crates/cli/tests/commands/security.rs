//! `keygen`, `key` and `--key-file`, and how `doctor` and `probe` treat a cluster key.

use crate::RGROUPS;
use rgroups_test_support::{Net, Proc, TIMEOUT};
#[cfg(unix)]
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

fn keygen(name: &str) -> String {
    let file = format!("{}/{}-{name}.key", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let _ = std::fs::remove_file(&file);
    assert_eq!(RGROUPS.run(&["keygen", &file]).code, Some(0));
    file
}

fn key(args: &[&str]) -> Vec<String> {
    let output = RGROUPS.run(&[&["key"], args].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout.iter().map(|line| line[..8].to_owned()).collect()
}

fn await_log(member: &Proc, text: &str, times: usize) {
    let end = Instant::now() + TIMEOUT;
    while member.stderr().matches(text).count() < times {
        assert!(Instant::now() < end, "no {text} in {}", member.stderr());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn key_file_is_private_and_is_never_overwritten_or_shown() {
    let file = keygen("private");
    let content = std::fs::read_to_string(&file).unwrap();
    let secret = content.lines().last().unwrap();
    let [id] = &key(&["list", &file])[..] else { panic!("one key") };
    for (args, expected) in [
        (&["keygen", &file][..], "failed to create"),
        (&["key", "remove", &file, id], "is the primary key"),
        (&["key", "use", &file, "00000000"], "has no key 00000000"),
    ] {
        let output = RGROUPS.run(args);
        assert!(output.code == Some(3) && output.stderr.contains(expected), "{output:?}");
    }
    assert_eq!(std::fs::read_to_string(&file).unwrap(), content);
    key(&["add", &file]);
    #[cfg(unix)]
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    std::fs::write(&file, format!("{content}{}\n", &secret[..40])).unwrap();
    let output = RGROUPS.run(&["chat", "demo", "--key-file", &file]);
    assert!(
        output.code == Some(3)
            && output.stderr.contains("line 4")
            && !output.stderr.contains(&secret[..40]),
        "{output:?}"
    );
}

#[test]
fn running_members_follow_their_key_files() {
    for net in [Net::udp(RGROUPS), Net::tcp(RGROUPS)] {
        let files =
            [keygen(&format!("{}-a", net.transport)), keygen(&format!("{}-b", net.transport))];
        std::fs::copy(&files[0], &files[1]).unwrap();
        let start =
            |name, file: &str| net.start("chat", name, &["--key-file", file, "--log", "info"]);
        let mut a = start("A", &files[0]);
        a.view(TIMEOUT, &["A"]);
        let mut b = start("B", &files[1]);
        b.view(TIMEOUT, &["A", "B"]);
        std::thread::sleep(Duration::from_millis(500));
        let (old, next) =
            (key(&["list", &files[0]]).remove(0), keygen(&format!("{}-next", net.transport)));
        let new = key(&["list", &next]).remove(0);
        for (done, step) in [["add", "--from", &next], ["use", "--", &new], ["remove", "--", &old]]
            .iter()
            .enumerate()
        {
            for (file, member) in files.iter().zip([&a, &b]) {
                key(&[step[0], file, step[1], step[2]]);
                await_log(member, "reloaded", done + 1);
            }
        }
        for member in [&a, &b] {
            assert!(!member.stderr().contains("RG0501"), "{}", member.stderr());
        }
        // An invalid file leaves the member with its keys.
        std::fs::write(&files[0], "").unwrap();
        await_log(&a, "RG0501", 1);
        let _c = start("C", &next);
        assert_eq!(b.view(TIMEOUT, &["A", "B", "C"]).1["id"], 2);
    }
}

#[test]
fn doctor_names_a_wrong_or_missing_key() {
    for net in [Net::udp(RGROUPS), Net::tcp(RGROUPS)] {
        let [right, wrong] =
            ["right", "wrong"].map(|name| keygen(&format!("{}-{name}", net.transport)));
        let mut a = net.start("chat", "A", &["--key-file", &right]);
        a.view(TIMEOUT, &["A"]);
        let doctor = |key: &[&str]| {
            let output = RGROUPS.run(
                &[&["doctor", "--cluster", "demo"], key, &net.options().collect::<Vec<_>>()]
                    .concat(),
            );
            (output.code, output.stdout.join("\n"))
        };
        for (key, code, expected) in [
            (&["--key-file", &right][..], 0, "authenticated members of view [A|0] (1) [A]"),
            (&["--key-file", &wrong], 6, "cluster key"),
            (&[], 6, "this member has n"),
        ] {
            let (actual, text) = doctor(key);
            let is_finding =
                |line: &str| line.contains(expected) && line.starts_with(" FAIL") == (code == 6);
            assert!(actual == Some(code) && text.lines().any(is_finding), "{text}");
        }
    }
}

#[test]
fn probe_needs_the_cluster_key() {
    let (net, file) = (Net::udp(RGROUPS), keygen("probe"));
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
        .to_string();
    let diag = [
        "-DUDP.diag.enabled=true",
        "-DUDP.diag.enable_tcp=true",
        &format!("-DUDP.diag.port={port}"),
        "--key-file",
        &file,
    ];
    let mut a = net.start("chat", "A", &diag);
    a.view(TIMEOUT, &["A"]);
    for transport in [&["--bind", "127.0.0.1"][..], &["--addr", "127.0.0.1", "--port-range", "0"]] {
        let probe = |key: &[&str]| {
            RGROUPS.run(
                &[&["probe", "props", "jmx", "--port", &port, "--timeout", "2s"], transport, key]
                    .concat(),
            )
        };
        let (keyed, plain) = (probe(&["--key-file", &file]), probe(&[]));
        assert!(keyed.code == Some(0) && keyed.stdout.concat().contains("[A|0]"), "{keyed:?}");
        assert!(plain.code == Some(4) && plain.stderr.contains("cluster key"), "{plain:?}");
    }
}

#[test]
fn other_bind_address_needs_a_key_or_consent() {
    let key = keygen("consent");
    for (options, insecure, expected) in [
        (&[][..], "0", "RG0530"),
        (&[], "yes", "must be 1"),
        (&[], "1", "RG0201"),
        (&["--insecure"], "", "RG0201"),
        (&["--key-file", &key], "", "RG0201"),
    ] {
        // No host has this address, so a member that may use it fails to bind.
        let args = [&["recv", "demo", "-DTCP.bind_addr=203.0.113.9"], options].concat();
        let ended = RGROUPS.start_with_env(&args, &[("RGROUPS_INSECURE", insecure)]).wait(TIMEOUT);
        assert!(ended.stderr.contains(expected), "{options:?} {insecure}: {ended:?}");
    }
}
