//! Loading configurations from XML and TOML files.

use rgroups::{Config, ConfigError, ConfigLoader, Setting, Severity, Tier};
use rgroups_core::plan::StackPlan;

fn loader() -> ConfigLoader {
    ConfigLoader::new().without_environment()
}

fn value(config: &Config, protocol: &str, attribute: &str) -> String {
    setting(config, protocol, attribute).value
}

fn setting(config: &Config, protocol: &str, attribute: &str) -> Setting {
    let mut all = config.explain().into_iter();
    let found = all.find(|s| s.protocol == protocol && s.attribute == attribute);
    found.unwrap_or_else(|| panic!("{protocol}.{attribute}"))
}

fn protocols(config: &Config) -> Vec<&'static str> {
    config.plan().protocols.iter().map(|p| p.name()).collect()
}

fn messages(config: &Config, severity: Severity) -> Vec<String> {
    let all = config.report().findings().iter().filter(|f| f.severity() == severity);
    all.map(|f| f.message().to_owned()).collect()
}

/// Returns a complete XML stack with `flow` as its flow control elements.
fn stack(flow: &str) -> String {
    format!(
        "<config><UDP/><PING/><MERGE3/><FD_ALL3/><VERIFY_SUSPECT2/><pbcast.NAKACK2/><UNICAST3/>\
         <pbcast.STABLE/><pbcast.GMS/>{flow}<FRAG2/></config>"
    )
}

#[test]
fn built_in_files_match_the_presets() {
    let host: std::net::SocketAddr = ([127, 0, 0, 1], 7800).into();
    let new = |plan| Config::from_plan(plan);
    let presets = [
        ("udp", Config::udp()),
        ("tcp", Config::tcp([host.into()])),
        ("udp-new", new(StackPlan::udp_new())),
        ("tcp-new", new(StackPlan::tcp_new([host]))),
    ];
    for (name, preset) in presets {
        let loaded = loader().load(name).expect("valid");
        assert!(loaded.report().findings().is_empty(), "{}", loaded.report());
        assert_eq!(protocols(&loaded), protocols(&preset));
        for expected in preset.explain() {
            let (protocol, attribute) = (expected.protocol.as_str(), expected.attribute.as_str());
            // The files keep the failure detection timers of JGroups.
            if protocol == "FD_ALL3" {
                assert_eq!(value(&loaded, protocol, "timeout"), "40000ms");
            } else if (protocol, attribute) == ("TCP", "port_range") {
                // They also keep its 11 ports for a host.
                assert_eq!(value(&loaded, protocol, attribute), "10");
            } else if attribute != "bind_addr" {
                let is = value(&loaded, protocol, attribute);
                assert_eq!(is, expected.value, "{name} {protocol}.{attribute}");
            }
        }
    }
}

#[test]
fn existing_file_takes_precedence_over_a_preset() {
    let config = loader().load("tests/config/good/udp.xml").expect("valid");
    assert_eq!(value(&config, "UDP", "mcast_port"), "45000");
    assert_eq!(setting(&config, "UDP", "mcast_port").origin, "tests/config/good/udp.xml:4");
    assert_eq!(value(&config, "UDP", "ip_ttl"), "3", "from the included file");
    assert_eq!(setting(&config, "UDP", "ip_ttl").origin, "tests/config/good/transport.xml:5");
    assert_eq!(value(&config, "FD_ALL3", "interval"), "8000ms", "the default");
    assert_eq!(setting(&config, "FD_ALL3", "interval").origin, "default");
}

#[test]
fn file_defaults_match_jgroups() {
    let config = loader().load_xml(&stack("<MFC/><UFC/>")).expect("valid");
    for (protocol, attribute, expected) in [
        ("UDP", "mcast_port", "7600"),
        ("STABLE", "max_bytes", "2000000"),
        ("STABLE", "desired_avg_gossip", "20000ms"),
        ("MFC", "max_credits", "5000000"),
        ("GMS", "join_timeout", "2000ms"),
    ] {
        assert_eq!(value(&config, protocol, attribute), expected, "{protocol}.{attribute}");
    }
}

#[test]
fn rgroups_attributes_are_derived_from_the_file() {
    let text = stack("<MFC max_credits=\"3M\"/>").replace("GMS/>", "GMS join_timeout=\"7s\"/>");
    let config = loader().load_xml(&text).expect("valid");
    assert_eq!(value(&config, "PING", "join_wait"), "7000ms");
    assert_eq!(value(&config, "MERGE3", "multicast"), "true");
    assert_eq!(value(&config, "NAKACK2", "retain_limit"), "7000000");
    assert_eq!(setting(&config, "NAKACK2", "retain_limit").origin, "derived");
    assert_eq!(value(&loader().load("tcp").expect("valid"), "MERGE3", "multicast"), "false");
}

#[test]
fn fc_is_replaced_by_mfc_and_ufc() {
    let fc = "<FC max_credits=\"1000000\"\ndown_thread=\"false\" up_thread=\"false\" \n    \
              min_threshold=\"0.10\"/>";
    let config = loader().load_xml(&stack(fc)).expect("valid");
    for protocol in ["MFC", "UFC"] {
        assert_eq!(value(&config, protocol, "max_credits"), "1000000");
        assert_eq!(value(&config, protocol, "min_threshold"), "0.1");
    }
    let notes = messages(&config, Severity::Note);
    assert!(notes.iter().any(|n| n.starts_with("FC is replaced by MFC")), "{notes:?}");
    let warnings = messages(&config, Severity::Warning);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].starts_with("FC.down_thread is obsolete"), "{warnings:?}");
}

#[test]
fn credits_above_i32_max_do_not_overflow() {
    let config = loader().load_xml(&stack("<UFC max_credits=\"3000000000\"/>")).expect("valid");
    assert_eq!(value(&config, "UFC", "max_credits"), "3000000000");
}

#[test]
fn defined_properties_override_defaults() {
    let load = |l: ConfigLoader| l.load("udp.xml").expect("valid");
    let config = load(loader().define("jgroups.udp.mcast_port", "45601"));
    assert_eq!(value(&config, "UDP", "mcast_port"), "45601");
    assert_eq!(messages(&config, Severity::Warning), [""; 0]);
    let config = load(loader().define("jgroups.udp.mcast_prot", "45601"));
    assert_eq!(
        messages(&config, Severity::Warning),
        ["property jgroups.udp.mcast_prot is defined but never used"]
    );
}

#[test]
fn file_overrides_an_attribute_property() {
    let load = |text: &str| {
        let loader = loader().define("jgroups.udp.ip_ttl", "5");
        value(&loader.load_xml(text).expect("valid"), "UDP", "ip_ttl")
    };
    assert_eq!(load(&stack("")), "5");
    assert_eq!(load(&stack("").replace("<UDP/>", "<UDP ip_ttl=\"2\"/>")), "2");
    let applied = loader().define("jgroups.udp.ip_ttl", "5").apply(Config::udp()).expect("valid");
    assert_eq!(value(&applied, "UDP", "ip_ttl"), "5");
}

#[test]
fn bind_addr_property_overrides_the_file() {
    let loader = loader().define("jgroups.bind_addr", "127.0.0.1");
    let file = stack("").replace("<UDP/>", "<UDP bind_addr=\"site_local,loopback\"/>");
    let config = loader.load_xml(&file).expect("valid");
    assert_eq!(value(&config, "UDP", "bind_addr"), "127.0.0.1");
}

#[test]
fn command_line_overrides_apply_and_errors_are_located() {
    let config = loader().set("MFC", "max_credits", "1M").load("udp").expect("valid");
    assert_eq!(value(&config, "MFC", "max_credits"), "1000000");
    assert_eq!(setting(&config, "MFC", "max_credits").origin, "-D MFC.max_credits=1M");
    let wrong = loader().set("MFC", "max_credit", "1M").set("XFC", "a", "b").load("udp");
    let Err(ConfigError::File(report)) = wrong else { panic!("{wrong:?}") };
    let reported = report.to_string();
    for part in [
        "--> -D:1:5\n",
        " 1 | MFC.max_credit=**\n",
        "    |     ^^^^^^^^^^ did you mean \"max_credits\"?".trim_start(),
        "the stack has no protocol \"XFC\"",
    ] {
        assert!(reported.contains(part), "{part:?} in:\n{reported}");
    }
}

#[test]
fn overrides_are_validated_against_the_preset() {
    let wrong = loader().set("FD_ALL3", "timeout", "500ms").apply(Config::udp());
    let Err(ConfigError::File(report)) = wrong else { panic!("{wrong:?}") };
    let place = report.findings()[0].location().expect("has a location");
    assert_eq!((place.file.as_str(), place.column), ("-D", 17), "{report}");
    let dubious = loader().set("FRAG2", "frag_size", "5M").apply(Config::tcp([]));
    assert!(messages(&dubious.expect("only warnings"), Severity::Warning).len() >= 2);
}

#[test]
fn toml_uses_the_same_names_and_exact_units() {
    let text = "
        [[stack]]
        protocol = \"UDP\"
        mcast_port = 45001
        bind_addr = [\"match-interface:eth0\", \"loopback\"]
        bundler.max_size = \"60KiB\"
        diag = { enabled = true, passcode = \"word\" }
        thread_pool.enabled = true

        [[stack]]
        protocol = \"DISCARD\"
        up = 0.25
        discard_all = false
    ";
    let config = loader().load_toml(text).expect("valid");
    assert_eq!(value(&config, "UDP", "mcast_port"), "45001");
    assert_eq!(value(&config, "UDP", "max_size"), "61440");
    assert_eq!(value(&config, "UDP", "bind_addr"), "match-interface:eth0,loopback");
    assert_eq!(value(&config, "DISCARD", "up"), "0.25");
    let notes = messages(&config, Severity::Note);
    assert!(notes[0].starts_with("UDP.thread_pool.enabled is ignored"), "{notes:?}");
    assert_eq!(value(&config, "UDP", "diag.enabled"), "true");
    assert!(!config.stack().to_toml().contains("word"));
}

#[test]
fn ignored_and_replaced_protocols_produce_notes() {
    let text = stack("<RED/>").replace("<UDP/><PING/>", "<TCP_NIO2/><TCPPING/>");
    let config = loader().load_xml(&text).expect("valid");
    assert_eq!(protocols(&config)[..2], ["TCP", "TCPPING"]);
    let notes = messages(&config, Severity::Note);
    assert!(notes[0].starts_with("TCP_NIO2 is replaced by TCP"), "{notes:?}");
    assert!(notes[1].starts_with("configured protocol RED is ignored"), "{notes:?}");
}

#[test]
fn initial_hosts_accept_jgroups_syntax() {
    let hosts = loader().define("jgroups.tcpping.initial_hosts", "10.0.0.1[7800],localhost[7801]");
    let config = hosts.load("tcp").expect("valid");
    assert_eq!(value(&config, "TCPPING", "initial_hosts"), "10.0.0.1:7800,127.0.0.1:7801");
}

#[test]
fn bind_rule_stays_unresolved_until_use() {
    let config = Config::udp().set("UDP", "bind_addr", "match-interface:eth7,loopback");
    let config = config.expect("a rule");
    assert_eq!(value(&config, "UDP", "bind_addr"), "match-interface:eth7,loopback");
    let config = config.set("UDP", "bind_addr", "127.0.0.1").expect("an address");
    assert_eq!(value(&config, "UDP", "bind_addr"), "127.0.0.1");
}

#[test]
fn xml_and_toml_conversions_are_equivalent() {
    let path = "tests/config/good/udp.xml";
    let (xml, toml) = {
        let file = loader().read(path).expect("read");
        (file.to_xml(), file.to_toml())
    };
    assert!(xml.contains("<pbcast.NAKACK2 xmit_interval=\"0.5s\"/>"), "{xml}");
    assert!(toml.contains("protocol = \"NAKACK2\"\nxmit_interval = \"0.5s\"\n"), "{toml}");
    assert!(toml.contains("thread_pool.max_threads = 200\n"), "{toml}");
    let values = |c: Config| -> Vec<(String, String)> {
        c.explain().into_iter().map(|s| (s.attribute, s.value)).collect()
    };
    let expected = values(loader().load(path).expect("valid"));
    assert_eq!(values(loader().load_xml(&xml).expect("valid")), expected);
    assert_eq!(values(loader().load_toml(&toml).expect("valid")), expected);
}

#[test]
fn effective_stack_round_trips() {
    let config = loader().set("MFC", "max_credits", "1M").load("tcp").expect("valid");
    let text = config.stack().to_xml();
    assert!(text.contains("initial_hosts=\"127.0.0.1[7800]\""), "{text}");
    let values = |c: &Config| -> Vec<String> { c.explain().into_iter().map(|s| s.value).collect() };
    assert_eq!(values(&loader().load_xml(&text).expect("valid")), values(&config));
    let toml = config.stack().to_toml();
    assert_eq!(values(&loader().load_toml(&toml).expect("valid")), values(&config));
}

#[test]
fn every_jgroups_attribute_is_recognized() {
    let table = include_str!("../config/attributes.txt");
    let rows: Vec<(&str, &str)> = table.lines().filter_map(|l| l.split_once(": ")).collect();
    let common = rows.iter().find(|(p, _)| *p == "*").expect("exists").1;
    let mut unknown = Vec::new();
    for (protocol, own) in rows {
        let known = rgroups::protocol::Registry::default().get(protocol).is_some();
        if protocol == "*" || !known {
            continue;
        }
        for attribute in own.split(' ').chain(common.split(' ')) {
            let text = format!("<config><{protocol} {attribute}=\"1\"/></config>");
            let reported = match loader().load_xml(&text) {
                Ok(config) => config.report().clone(),
                Err(ConfigError::File(report)) => *report,
                Err(other) => panic!("{other}"),
            };
            if reported.findings().iter().any(|f| f.code() == "RG0101") {
                unknown.push(format!("{protocol}.{attribute}"));
            }
        }
    }
    assert_eq!(unknown, [""; 0]);
}

/// Returns the first `language` code block of the configuration guide.
fn documented(language: &str) -> &'static str {
    let page = include_str!("../../../../docs/guide/configuration.md");
    let block = page.split_once(&format!("```{language}\n")).expect("the block exists").1;
    block.split_once("```").expect("the block is closed").0
}

#[test]
fn documented_stack_is_valid() {
    let config = loader().load_xml(documented("xml")).expect("loads");
    assert!(config.report().findings().is_empty(), "{}", config.report());
    assert_eq!(value(&config, "UDP", "mcast_port"), "45600");
}

/// Returns a complete XML stack over TCP with these attributes of TCP and TCPPING.
fn tcp_stack(tcp: &str, tcpping: &str) -> String {
    stack("<MFC/><UFC/>").replace("<UDP/><PING/>", &format!("<TCP {tcp}/><TCPPING {tcpping}/>"))
}

fn refusal(loader: &ConfigLoader, text: &str) -> String {
    match loader.load_xml(text) {
        Err(ConfigError::File(report)) => report.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn host_without_a_port_has_the_bind_port() {
    let text = tcp_stack("bind_port=\"7000\"", "initial_hosts=\"10.0.0.1, node2 node3[7900]\"");
    let config = loader().set("TCP", "bind_port", "7100").load_xml(&text).expect("loads");
    assert_eq!(value(&config, "TCPPING", "initial_hosts"), "10.0.0.1:7100,node2:7100,node3:7900");
    let report = refusal(&loader().set("TCP", "bind_port", "0"), &text);
    assert!(report.contains("a host without a port"), "{report}");
}

#[test]
fn hosts_file_replaces_initial_hosts() {
    let hosts = "initial_hosts_file=\"tests/config/good/hosts.txt\" initial_hosts=\"other[1]\"";
    let config = loader().load_xml(&tcp_stack("", hosts)).expect("loads");
    assert_eq!(value(&config, "TCPPING", "initial_hosts"), "10.0.0.1:7900,node2:7800,node3:7801");
    let report = refusal(&loader(), &tcp_stack("", "initial_hosts_file=\"absent.txt\""));
    assert!(report.contains("RG0108") && report.contains("absent.txt"), "{report}");
}

#[test]
fn wire_version_accepts_the_supported_releases() {
    let text = tcp_stack("", "");
    let with = |version| loader().define("rgroups.wire_version", version);
    for (written, version) in
        [("5.6", "5.6.0"), ("5.3", "5.3.23"), ("5.3.8", "5.3.8"), ("5.5.2.Final", "5.5.2")]
    {
        let config = with(written).load_xml(&text).expect("loads");
        assert_eq!(config.plan().wire().version.to_string(), version);
    }
    for version in ["5.2", "5.3.7", "5.7.0", "5.4.64", "5"] {
        assert!(refusal(&with(version), &text).contains("RG0102"), "{version}");
    }
    let acks = tcp_stack("use_acks=\"true\"", "");
    assert!(refusal(&with("5.4.3"), &acks).contains("use_acks"));
    with("5.4.4").load_xml(&acks).expect("the attribute has no effect");
    assert!(
        refusal(&with("5.3"), &text.replace("UNICAST3", "UNICAST4"))
            .contains("5.3 has no UNICAST4")
    );
}

#[test]
fn attributes_of_older_versions_are_obsolete() {
    let text = tcp_stack("loopback_copy=\"false\" loopback_separate_thread=\"true\"", "");
    let config = loader()
        .set("GMS", "use_flush_if_present", "false")
        .set("NAKACK2", "max_rebroadcast_timeout", "1")
        .load_xml(&text)
        .expect("loads");
    assert_eq!(config.report().findings().iter().filter(|f| f.code() == "RG0113").count(), 4);
}

#[test]
fn flow_control_below_membership_is_moved_above_it() {
    let text = stack("").replace("<pbcast.STABLE/>", "<UFC/><pbcast.STABLE/><MFC/>");
    let config = loader().load_xml(&text).expect("loads");
    assert!(protocols(&config).ends_with(&["STABLE", "GMS", "UFC", "MFC", "FRAG2"]));
    assert_eq!(messages(&config, Severity::Note).len(), 2);
}

#[test]
fn rejected_order_is_reported_with_its_reason() {
    for (text, reason, fix) in [
        (stack("<SEQUENCER/><MFC/>"), "without credit", "move <MFC> before <SEQUENCER>"),
        (
            stack("").replace("<FRAG2/>", "<FRAG2/><pbcast.STATE_TRANSFER/><MFC/>"),
            "their credit would be lost",
            "move <MFC> before <STATE_TRANSFER>",
        ),
        (stack("").replace("<UNICAST3/>", ""), "never retransmitted", "add UNICAST3"),
    ] {
        let report = refusal(&loader(), &text);
        assert!(report.contains(reason) && report.contains(fix), "{report}");
    }
}

#[test]
fn protocols_of_add_ons_and_older_versions_are_known() {
    for name in ["google.GOOGLE_PING2", "raft.NO_DUPES", "CENTRAL_LOCK"] {
        let report = refusal(&loader(), &stack(&format!("<{name}/>")));
        assert!(report.contains("RG0105") && !report.contains("RG0100"), "{report}");
    }
}

#[test]
fn total_order_is_refused_with_nakack4() {
    for name in ["udp-new", "tcp-new"] {
        let config = loader().load(name).expect("valid");
        assert_eq!(config.tier(), Tier::Compatible);
        for refused in [config.clone().with_total_order(), config.with_uniform_order()] {
            let error = refused.expect_err("NAKACK4 has no tail repair").to_string();
            assert!(error.contains("total order needs NAKACK2"), "{error}");
        }
    }
}

#[test]
fn file_with_sequencer_on_nakack4_is_refused_with_a_hint() {
    let native = stack("<MFC/><UFC/><SEQUENCER/>");
    let nakack4 = native.replace("pbcast.NAKACK2", "NAKACK4").replace("<pbcast.STABLE/>", "");
    let report = refusal(&loader(), &nakack4);
    assert!(report.contains("SEQUENCER with NAKACK4 is not supported"), "{report}");
    assert!(report.contains("replace NAKACK4 with NAKACK2"), "{report}");
    loader().load_xml(&nakack4.replace("<SEQUENCER/>", "")).expect("valid without SEQUENCER");
}

#[test]
fn file_with_sequencer_and_no_tail_repair_loads_with_a_warning() {
    let native = stack("<MFC/><UFC/><SEQUENCER/>");
    let discarding = native.replace("NAKACK2", "NAKACK2 discard_delivered_msgs='true'");
    for (xml, tier) in [(native, Tier::Native), (discarding, Tier::Compatible)] {
        let config = loader().load_xml(&xml).expect("valid");
        let warnings = messages(&config, Severity::Warning);
        let warns = warnings.iter().any(|w| w.starts_with("SEQUENCER with NAKACK"));
        assert_eq!(config.tier(), tier);
        assert_eq!(warns, tier == Tier::Compatible, "{warnings:?}");
    }
}
