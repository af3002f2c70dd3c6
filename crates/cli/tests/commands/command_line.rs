//! Arguments, exit codes and output format.

use crate::RGROUPS;
use rgroups_test_support::{Net, TIMEOUT};

#[test]
fn wrong_usage_exits_with_2() {
    assert_eq!(RGROUPS.run(&["frobnicate"]).code, Some(2));
    assert_eq!(RGROUPS.run(&["send", "demo", "--size", "5"]).code, Some(2), "--size needs --count");
    assert_eq!(RGROUPS.run(&["up", "--nodes", "0"]).code, Some(2));
    assert_eq!(RGROUPS.run(&["recv", "demo", "--for", "soon"]).code, Some(2));
    assert_eq!(RGROUPS.run(&["chat", "demo", "--join-timeout", "1e30"]).code, Some(2));
    assert_eq!(RGROUPS.run(&["chat", "demo", "-D", "nonsense"]).code, Some(2));
    assert_eq!(RGROUPS.run(&["chat", "demo", "--transport", "inproc"]).code, Some(2));
    assert_eq!(RGROUPS.run(&["up-ctl", "partition", "A,B"]).code, Some(2));
    assert_eq!(RGROUPS.run(&["up-ctl", "--control", "../x", "status"]).code, Some(2));
}

#[test]
fn unknown_attribute_exits_with_3_and_suggests_a_name() {
    let ended = RGROUPS.run(&["--json", "chat", "demo", "-D", "MPING.mcast_prot=1"]);
    assert_eq!(ended.code, Some(3));
    assert!(ended.stderr.contains("did you mean \"mcast_port\"?"), "{}", ended.stderr);
    let error = &ended.objects()[0]["error"];
    assert!(error["code"].as_str().is_some_and(|c| c.starts_with("RG")), "{error}");
    assert_eq!(RGROUPS.run(&["chat", "demo", "-D", "MPING.mcast_port=high"]).code, Some(3));
}

#[test]
fn invalid_stack_file_exits_with_3_and_lists_all_errors() {
    let file = std::env::temp_dir().join(format!("rgroups-stack-{}.xml", std::process::id()));
    std::fs::write(&file, "<config><UDP mcast_prot=\"1\"/><PNIG/></config>").expect("writable");
    let file = file.to_str().expect("UTF-8");
    for args in [&["config", "check", file][..], &["chat", "demo", "--props", file]] {
        let ended = RGROUPS.run(args);
        let output = ended.stdout.concat() + &ended.stderr;
        assert_eq!(ended.code, Some(3), "{args:?}: {output}");
        assert!(output.contains("did you mean \"mcast_port\"?"), "{output}");
        assert!(output.contains("did you mean PING?"), "{output}");
    }
    let ended = RGROUPS.run(&["--json", "config", "check", file]);
    let output = &ended.objects()[0];
    assert_eq!((ended.code, output["errors"].as_u64()), (Some(3), Some(2)), "{output}");
    assert_eq!(output["findings"][0]["line"].as_u64(), Some(1), "{output}");
    std::fs::remove_file(file).expect("removable");
}

#[test]
fn config_check_prints_the_tier_and_its_reasons() {
    for (preset, tier, reasons) in [("udp", "native", 0), ("tcp-new", "compatible", 2)] {
        let text = RGROUPS.run(&["config", "check", preset]).stdout.concat();
        assert!(text.contains(&format!("tier: {tier}")), "{text}");
        assert_eq!(text.contains("has NAKACK4"), reasons > 0, "{text}");
        let object = &RGROUPS.run(&["--json", "config", "check", preset]).objects()[0];
        assert_eq!(object["tier"], tier);
        assert_eq!(object["tier_reasons"].as_array().map(Vec::len), Some(reasons), "{object}");
    }
}

#[test]
fn missing_stack_file_is_not_announced_as_a_preset() {
    let ended = RGROUPS.run(&["chat", "demo", "-c", "nope.xml"]);
    assert_eq!(ended.code, Some(3), "{ended:?}");
    assert!(ended.stderr.contains("cannot read configuration file \"nope.xml\""), "{ended:?}");
    assert!(!ended.stderr.contains("using the built-in preset"), "{ended:?}");
}

#[test]
fn presets_are_checked_shown_converted_and_compared() {
    assert_eq!(RGROUPS.run(&["config", "check"]).code, Some(0));
    assert_eq!(RGROUPS.run(&["config", "check", "tcp", "-D", "no.such.property=1"]).code, Some(0));
    let shown =
        RGROUPS.run(&["config", "show", "-c", "tcp", "--to", "toml", "-D", "MFC.max_credits=1M"]);
    assert!(shown.stdout.contains(&"max_credits = 1000000".to_owned()), "{:?}", shown.stdout);
    let explained = RGROUPS.run(&[
        "config",
        "explain",
        "UDP.mcast_port",
        "-c",
        "udp",
        "-D",
        "jgroups.udp.mcast_port=5",
    ]);
    assert!(explained.stdout[0].contains(" 5 "), "{:?}", explained.stdout);
    assert_eq!(RGROUPS.run(&["config", "explain", "UDP.mcast_prot"]).code, Some(3));
    assert_eq!(RGROUPS.run(&["config", "diff", "udp", "tcp"]).code, Some(6));
    assert_eq!(RGROUPS.run(&["config", "diff", "udp", "udp.xml"]).stdout, ["no difference"]);
    assert!(RGROUPS.run(&["config", "protocols"]).stdout.iter().any(|l| l.starts_with("NAKACK2 ")));
    assert!(RGROUPS.run(&["config", "presets"]).stdout.iter().any(|l| l.starts_with("tcp.xml ")));
}

#[test]
fn failed_operation_exits_with_1_and_gives_a_hint() {
    let ended = RGROUPS.run(&["up-ctl", "--control", "nobody-has-this-name", "status"]);
    assert_eq!(ended.code, Some(1));
    assert!(ended.stderr.contains("rgroups up"), "{}", ended.stderr);
    assert_eq!(RGROUPS.run(&["send", "demo", "--file", "/nonexistent/file"]).code, Some(1));
}

#[test]
fn non_local_bind_address_exits_with_4() {
    let args = ["chat", "demo", "-DTCP.bind_addr=203.0.113.7", "--join-timeout", "2s"];
    let ended = RGROUPS.run(&args);
    assert_eq!(ended.code, Some(4), "{}", ended.stderr);
}

#[test]
fn output_is_plain_with_no_color_or_a_pipe() {
    for env in [&[("NO_COLOR", "1")][..], &[]] {
        for args in [&["--help"][..], &["chat", "demo", "-D", "UDP.x=1"], &["up-ctl", "partition"]]
        {
            let ended = RGROUPS.start_with_env(args, env).wait(TIMEOUT);
            let all = ended.stdout.concat() + &ended.stderr;
            assert!(!all.contains('\x1b'), "{args:?} {env:?}: {all}");
        }
    }
}

#[test]
fn json_output_is_one_object_a_line_with_a_schema() {
    let version = RGROUPS.run(&["--json", "version"]);
    assert_eq!(version.code, Some(0));
    assert_eq!(version.objects()[0]["jgroups_wire"], "5.5.6");
    let net = Net::udp(RGROUPS);
    let _node = crate::nodes::node(&net, "N", "1", &[]);
    let ended = net.start_subcommand(&["store", "status"], "A", &[]).wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let objects = ended.objects();
    assert!(objects.iter().all(|o| o["schema"] == 1 && o["ts"].is_string()), "{objects:?}");
    assert_eq!(ended.object("store")["voters"][0]["name"], "N");
}

#[test]
fn completions_list_commands_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let script = RGROUPS.run(&["completions", shell]);
        assert_eq!(script.code, Some(0), "{shell}");
        let script = script.stdout.join("\n");
        for command in ["up-ctl", "decode", "partition", "--transport"] {
            assert!(script.contains(command.trim_start_matches('-')), "{shell}: {command}");
        }
    }
    assert_eq!(RGROUPS.run(&["completions", "tcsh"]).code, Some(2));
}

#[test]
fn each_command_has_a_manual_page() {
    let dir = std::env::temp_dir().join(format!("rgroups-man-{}", std::process::id()));
    let ended = RGROUPS.run(&["man", dir.to_str().expect("a string")]);
    let page = |name: &str| std::fs::read_to_string(dir.join(name)).expect(name);
    assert!(page("rgroups-decode.1").contains("tcpdump"), "the example");
    assert!(page("rgroups-up-ctl-partition.1").contains("partition"));
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let page = dir.join("rgroups.1").join("below a file");
    assert_eq!(RGROUPS.run(&["man", page.to_str().expect("a string")]).code, Some(1));
    std::fs::remove_dir_all(&dir).expect("removed");
}

#[test]
fn text_of_peers_is_escaped_on_a_terminal() {
    let net = Net::udp(RGROUPS);
    let mut json = net.start("chat", "B", &[]);
    json.view(TIMEOUT, &["B"]);
    let mut evil = net.start("chat", "evil\x1b[2J", &[]);
    evil.find(TIMEOUT, |v| v["type"] == "view");
    evil.write("\x1b[2Jgone");
    let (_, got) = json.find(TIMEOUT, |v| v["type"] == "message");
    assert_eq!(got["text"], "\x1b[2Jgone", "JSON output preserves the text");
    assert_eq!(got["from"], "evil\\u{1b}[2J");
}

#[test]
fn short_help_groups_the_commands_in_45_lines() {
    let lines = RGROUPS.start_with_env(&["-h"], &[("COLUMNS", "80")]).wait(TIMEOUT).stdout;
    assert!(lines.len() <= 45 && lines.iter().all(|line| line.len() <= 80), "{lines:#?}");
    let heading = lines.iter().position(|line| line == "Coordinate:").expect("a heading");
    assert!(lines[heading + 1].starts_with("  node "), "{lines:#?}");
    assert!(RGROUPS.run(&["--help"]).stdout.concat().contains("--key-file <FILE>"));
}

#[test]
fn only_visible_commands_are_suggested() {
    assert!(!RGROUPS.run(&["members"]).stderr.contains("up-member"));
    assert!(RGROUPS.run(&["docter"]).stderr.contains("'doctor'"));
}
