//! Checks that the table of error and warning codes is complete and that `docs/reference/errors.md`
//! matches it. `RGROUPS_REWRITE=1` regenerates the page.

use rgroups::codes::ALL;
use rgroups::rpc::{CallError, RpcError};
use rgroups::security::Keyring;
use rgroups::topic::{Gap, TopicError};
use rgroups::{Channel, CloseError, Config, ConnectError, Diagnose, SendError, block_on};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn sources(dir: &Path, all: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            sources(&path, all);
        } else if path.extension().is_some_and(|e| e == "rs") {
            all.push(path);
        }
    }
}

/// Returns the codes (`RG` and four digits) that start a string literal in `text`.
fn codes_in(text: &str) -> impl Iterator<Item = &str> {
    let code = |s: &&str| s.len() == 6 && s[2..].bytes().all(|b| b.is_ascii_digit());
    text.match_indices("\"RG").filter_map(|(at, _)| text.get(at + 1..at + 7)).filter(code)
}

const HEAD: &str = "\
# Error and warning codes

The meaning of a code never changes. Parentheses give the equivalent JGroups code, and the
[glossary](glossary.md) defines the terms.

`RGROUPS_REWRITE=1 cargo test -p rgroups --test api codes::` generates this page.
";

fn area(code: &str) -> &'static str {
    match &code[..4] {
        "RG01" => "Configuration",
        "RG02" => "Host and network",
        "RG03" => "Joining and leaving",
        "RG04" => "Sending and receiving",
        "RG05" => "Security",
        "RG06" => "State transfer",
        "RG08" => "RPC",
        "RG09" => "Coordination",
        "RG10" => "JGroups-compatible maps",
        _ => panic!("{code} belongs to no area"),
    }
}

fn page() -> String {
    let mut page = HEAD.to_owned();
    for codes in ALL.chunk_by(|a, b| area(a.code) == area(b.code)) {
        let _ = writeln!(page, "\n## {}\n", area(codes[0].code));
        page += "| Code | Meaning | Remedy |\n|---|---|---|\n";
        for c in codes {
            let jgrp = c.jgrp.map(|jgrp| format!(" ({jgrp})")).unwrap_or_default();
            let _ = writeln!(page, "| {}{jgrp} | {} | {} |", c.code, c.meaning, c.remedy);
        }
    }
    page
}

#[test]
fn codes_are_sorted_and_unique() {
    assert!(ALL.windows(2).all(|pair| pair[0].code < pair[1].code));
}

#[test]
fn every_code_in_the_sources_is_in_the_table() {
    let mut files = Vec::new();
    for name in ["core", "rgroups", "cli"] {
        sources(&root().join("crates").join(name).join("src"), &mut files);
    }
    let known: BTreeSet<&str> = ALL.iter().map(|c| c.code).collect();
    let mut unknown = BTreeSet::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("text");
        unknown.extend(codes_in(&text).filter(|c| !known.contains(c)).map(str::to_owned));
    }
    assert_eq!(unknown, BTreeSet::new(), "add them to codes.rs");
}

#[test]
fn errors_page_is_up_to_date() {
    let file = root().join("docs/reference/errors.md");
    if std::env::var_os("RGROUPS_REWRITE").is_some() {
        std::fs::write(&file, page()).expect("written");
    }
    let actual = std::fs::read_to_string(&file).unwrap_or_default();
    assert_eq!(actual, page(), "run with RGROUPS_REWRITE=1");
}

#[test]
fn only_an_unacknowledged_message_may_have_been_sent() {
    let unacknowledged = SendError::Unacknowledged { by: Vec::new() };
    assert!(TopicError::from(unacknowledged).may_have_applied());
    assert!(!TopicError::from(SendError::NoQuorum).may_have_applied());
}

#[test]
fn errors_returned_from_main_show_their_message_code_and_hint() {
    #[track_caller]
    fn check(error: impl Diagnose, variant: Option<&str>) {
        let hint = error.hint().expect("the error has a hint");
        let variant = variant.map(|name| format!("\n  variant: {name}")).unwrap_or_default();
        let expected = format!("{error} [{}]{variant}\n  hint: {hint}", error.code());
        let returned: Box<dyn std::error::Error> = error.into();
        assert_eq!(format!("{returned:?}"), expected);
    }
    let typo = Config::udp().set("UDP", "bind_prot", "1").expect_err("no such attribute");
    check(typo.clone(), Some("ConfigError::UnknownAttribute"));
    check(ConnectError::from(typo), Some("ConnectError::Config"));
    check(Keyring::from_file("missing.key").expect_err("no such file"), None);
    check(SendError::NoRsvp, Some("SendError::NoRsvp"));
    check(SendError::Closed, Some("SendError::Closed"));
    check(rgroups::StateError::Busy, Some("StateError::Busy"));
    check(rgroups::LockLoss::Expired, Some("LockLoss::Expired"));
    check(TopicError::from(SendError::NoRsvp), Some("TopicError::Send"));
    check(CallError::<String>::from(RpcError::from(SendError::NoRsvp)), Some("RpcError::Send"));
    check(CloseError::Abandoned { running: 1 }, Some("CloseError::Abandoned"));
    check(Gap::Separated, Some("Gap::Separated"));
    let channel = block_on(Channel::builder(Config::in_process()).join("codes")).expect("joins");
    check(RpcError::Left(channel.address()), Some("RpcError::Left"));
    check(channel.annotate("a", Some(&"x".repeat(20_000))).expect_err("too large"), None);
    let no_store = block_on(channel.counter("c").get()).expect_err("no store");
    check(no_store, Some("CoordinationErrorKind::NoStore"));
    assert_eq!(format!("{:?}", CallError::Handler(7)), "the RPC handler failed: 7 [RG0807]");
}
