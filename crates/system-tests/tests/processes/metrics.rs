//! Checks that docs/reference/metrics.md lists every counter and gauge, and that each can be read
//! under the listed name through the API and through `probe`.

use crate::RGROUPS;
use rgroups::{Channel, Config, Events, Inspection, Message, block_on};
use rgroups_system_tests::catalogue;
use rgroups_test_support::{Proc, TIMEOUT};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Instant;

/// Two stacks that together contain every layer.
const STACKS: [&str; 2] = [
    "<UDP bind_addr='127.0.0.1' ip_ttl='0' mcast_port='@PORT'/><PING/><MERGE3/><FD_SOCK2/><FD_ALL3/>\
     <VERIFY_SUSPECT2/><DISCARD/><DELAY/><DROP/><SHUFFLE up='false'/>\
     <DUPL incoming_copies='0' outgoing_copies='0'/><BARRIER/>\
     <SYM_ENCRYPT keystore_name='../security/testdata/aes.p12' store_password='store-secret' alias='myKey'/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/>\
     <pbcast.GMS/><UFC/><MFC/><SEQUENCER/><FRAG2/><RSVP/><COUNTER/><pbcast.STATE_TRANSFER/>",
    "<TCP bind_addr='127.0.0.1' bind_port='@PORT'/>\
     <TCPPING initial_hosts='127.0.0.1[@PORT]' port_range='1'/><MERGE3/><FD_SOCK2/><FD_ALL3/>\
     <VERIFY_SUSPECT2/><ASYM_ENCRYPT/><NAKACK4/><UNICAST4/>\
     <AUTH auth_class='org.jgroups.auth.RegexMembership' auth_token.match_string='.*'/><pbcast.GMS/><FRAG2/><COMPRESS/><FORK/><RSVP/>\
     <pbcast.STATE/>",
];

/// Layers that `STACKS` omits because it contains an alternative layer with the same metrics.
const LAYERS_WITH_SAME_METRICS: &[&str] = &[
    "SHARED_LOOPBACK",
    "SHARED_LOOPBACK_PING",
    "MPING",
    "FILE_PING",
    "DNS_PING",
    "JDBC_PING2",
    "KUBE_PING",
    "S3_PING",
    "VERIFY_SUSPECT",
    "STATE_SOCK",
    "FRAG3",
    "FRAG4",
    "FD_ALL",
    "FD_SOCK",
];

/// A layer (or probe operation) and one of its metrics, with the requirements that it measures.
const REQUIREMENT_METRICS: &[(&str, &str, &[&str])] = &[
    ("GMS", "join_digests_sent", &["S2-9", "S2-10"]),
    ("GMS", "merge_digests_sent", &["S2-3", "S2-13"]),
    ("GMS", "missing_acks", &["S1-2"]),
    ("MFC", "exclusions_asked", &["S0-16"]),
    ("MFC", "lowest_credit", &["S0-3"]),
    ("MFC", "number_of_blockings", &["S0-6"]),
    ("MFC", "number_of_credit_requests_sent", &["S0-11", "S0-12", "S0-13"]),
    ("MFC", "number_of_credit_responses_sent", &["S0-5"]),
    ("MFC", "unconsumed_bytes", &["S0-4"]),
    ("MFC", "waiting_bytes", &["S0-1"]),
    ("MFC.printCredits", "balance", &["S0-2"]),
    ("MFC.printCredits", "max", &["S0-8"]),
    ("NAKACK2", "announcements", &["S1-3"]),
    ("NAKACK2", "not_found", &["S0-22"]),
    ("NAKACK2", "num_kept_messages", &["S0-21"]),
    ("NAKACK2", "retransmissions", &["S1-6"]),
    ("NAKACK2", "size_of_all_messages", &["S0-25"]),
    ("NAKACK2", "xmit_reqs_sent", &["S1-11"]),
    ("NAKACK2", "xmit_table_missing_messages", &["S0-20"]),
    ("NAKACK2.printMessages", "low", &["S2-22"]),
    ("NAKACK4", "unconsumed_own_messages", &["S0-17"]),
    ("RSVP", "acks_delayed", &["S1-12"]),
    ("RSVP", "callbacks_failed", &["S4-5"]),
    ("RSVP", "flushes", &["S1-1"]),
    ("RSVP", "pending_rsvp_requests", &["S1-9"]),
    ("RSVP", "syncs", &["S4-1"]),
    ("RSVP", "syncs_closed", &["S1-8"]),
    ("RSVP", "syncs_timed_out", &["S1-10"]),
    ("STABLE", "bytes", &["S0-24"]),
    ("STABLE", "delta_reports_sent", &["S2-18"]),
    ("STABLE", "named_reports_sent", &["S2-11"]),
    ("STABLE", "retained_digests", &["S2-8", "S2-21"]),
    ("STABLE", "retained_vectors", &["S2-20"]),
    ("STABLE", "stable_discarded_unknown_base", &["S2-19"]),
    ("STABLE", "stable_discarded_view_mismatch", &["S2-1"]),
    ("STABLE", "stable_sent", &["S0-23", "S2-17"]),
    ("STATE_TRANSFER", "states_sent", &["S2-12"]),
];

/// Ids of the requirements (see `catalogue`) that have no metric. They concern a message format, a
/// setting or the result of an operation.
const REQUIREMENTS_WITHOUT_METRIC: &[&str] = &[
    "S0-7", "S0-9", "S0-10", "S0-14", "S0-15", "S0-18", "S0-19", "S0-26", "S1-4", "S1-5", "S1-7",
    "S1-13", "S1-14", "S1-15", "S2-2", "S2-4", "S2-5", "S2-6", "S2-7", "S2-14", "S2-15", "S2-16",
    "S4-2", "S4-3", "S4-4", "S4-6", "S4-7", "S4-8", "S4-9", "S4-10",
];

const PAGE: &str = include_str!("../../../../docs/reference/metrics.md");

/// Returns each name in the first column of a table, paired with each layer or probe operation in
/// the table's heading.
fn listed() -> Vec<(&'static str, &'static str)> {
    let quoted = |text: &'static str| text.split('`').skip(1).step_by(2);
    let mut all = Vec::new();
    let mut heading = "";
    for line in PAGE.lines() {
        if line.starts_with('#') {
            heading = line;
        } else if let Some(names) = line.split('|').nth(1) {
            for owner in quoted(heading) {
                all.extend(quoted(names).map(|name| (owner, name)));
            }
        }
    }
    all
}

fn is_operation(owner: &str) -> bool {
    owner.contains('.')
}

/// A group of a `chat` process and an in-process channel. `port` is the process's diagnostics port.
struct Pair {
    chat: Proc,
    port: u16,
    channel: Channel,
    events: Events,
}

fn port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    33_000 + (std::process::id() % 100) as u16 * 20 + NEXT.fetch_add(4, Ordering::Relaxed)
}

fn pair(stack: &str) -> Pair {
    let (first, port) = (port(), port());
    let text = format!("<config xmlns='urn:org:jgroups'>{stack}</config>");
    let text = text.replace("@PORT", &first.to_string());
    let file = std::env::temp_dir().join(format!("rgroups-counters-{first}.xml"));
    std::fs::write(&file, &text).expect("written");
    let transport = if stack.starts_with("<UDP") { "UDP" } else { "TCP" };
    let set = |setting: &str| format!("-D{transport}.diag.{setting}");
    let mut chat = RGROUPS.start(&[
        "--json",
        "chat",
        "demo",
        "-n",
        "A",
        "--config",
        file.to_str().expect("a plain path"),
        &set("enabled=true"),
        &set(&format!("port={port}")),
    ]);
    chat.find(TIMEOUT, |v| v["type"] == "view");
    let config = Config::from_xml(&text).expect("the stack of the command");
    let joined = block_on(Channel::builder(config).name("B").connect("demo"));
    let (channel, events) = joined.expect("joins");
    chat.view(TIMEOUT, &["A", "B"]);
    let _ = std::fs::remove_file(file);
    Pair { chat, port, channel, events }
}

impl Pair {
    fn inspect(&self) -> Inspection {
        block_on(self.channel.inspect()).expect("the channel is open")
    }

    /// Probes the process for `keys` and returns the entries of its response.
    fn probe(&self, keys: &[&str]) -> Value {
        let port = self.port.to_string();
        let args = ["--json", "probe", "--bind", "127.0.0.1", "--port", &port];
        let all = [&args[..], keys].concat();
        let end = Instant::now() + TIMEOUT;
        loop {
            let ended = RGROUPS.run(&all);
            if ended.code == Some(0) {
                return ended.object("member")["entries"].clone();
            }
            assert!(Instant::now() < end, "{ended:?}");
        }
    }
}

/// Returns the names in `{name=value, name=value}`.
fn names(entry: &Value) -> BTreeSet<String> {
    let text = entry.as_str().unwrap_or_default().trim_matches(['{', '}']);
    text.split(", ").filter_map(|pair| pair.split_once('=')).map(|(n, _)| n.to_owned()).collect()
}

#[test]
fn metrics_page_lists_exactly_the_existing_metrics() {
    let mut present = BTreeSet::new();
    for stack in STACKS {
        let pair = pair(stack);
        let inspected = pair.inspect().counters;
        let response = pair.probe(&["jmx"]);
        for (layer, name, _) in inspected {
            let reported = names(&response[&layer]);
            assert!(
                reported.contains(&name),
                "{layer}.{name} cannot be read with probe: {reported:?}"
            );
            present.insert((layer, name));
        }
    }
    let listed: BTreeSet<(String, String)> = listed()
        .into_iter()
        .filter(|(owner, _)| !is_operation(owner))
        .map(|(layer, name)| (layer.to_owned(), name.to_owned()))
        .collect();
    let missing: Vec<_> = present.difference(&listed).map(|(l, n)| format!("{l} {n}")).collect();
    assert!(missing.is_empty(), "not in docs/reference/metrics.md:\n{}", missing.join("\n"));
    let stale: Vec<_> = listed.difference(&present).map(|(l, n)| format!("{l} {n}")).collect();
    assert!(stale.is_empty(), "in docs/reference/metrics.md only:\n{}", stale.join("\n"));
}

#[test]
fn test_stacks_contain_every_layer() {
    let stacks = STACKS.concat().replace("pbcast.", "");
    let listed = RGROUPS.run(&["--json", "config", "protocols"]);
    let names: Vec<String> = listed
        .objects()
        .iter()
        .flat_map(|o| o["protocols"].as_array().cloned().unwrap_or_default())
        .filter_map(|p| p["name"].as_str().map(str::to_owned))
        .collect();
    assert!(names.len() > 20, "{listed:?}");
    for name in names.iter().filter(|n| !LAYERS_WITH_SAME_METRICS.contains(&n.as_str())) {
        let present = [" ", "/"].iter().any(|end| stacks.contains(&format!("<{name}{end}")));
        assert!(present, "no stack has {name}");
    }
}

#[test]
fn per_member_values_are_readable_by_name() {
    let mut pair = pair(STACKS[0]);
    // Creates credit accounts and windows between the two members.
    let to = pair.channel.view().members()[0];
    block_on(pair.channel.send(Message::unicast(to, "x"))).expect("sent");
    block_on(pair.channel.send(Message::multicast("x"))).expect("sent");
    pair.chat.find(TIMEOUT, |v| v["type"] == "message");
    let _ = &mut pair.events;
    let inspection = format!("{:?}", pair.inspect());
    let fields: Vec<_> = listed().into_iter().filter(|(owner, _)| is_operation(owner)).collect();
    assert!(!fields.is_empty(), "docs/reference/metrics.md lists no operation");
    let keys: BTreeSet<String> = fields.iter().map(|(op, _)| format!("op={op}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let response = pair.probe(&keys);
    for (operation, field) in fields {
        let text = response[operation].as_str().unwrap_or_default();
        let reported = text.split([' ', '\n']).any(|word| word.starts_with(&format!("{field}=")));
        assert!(reported, "{operation} does not report {field}: {text}");
        assert!(
            inspection.contains(&format!(" {field}: ")),
            "inspect has no {field}: {inspection}"
        );
    }
    // `dump` returns the same values in one response.
    let dump = pair.probe(&["dump"]);
    for entry in
        ["MFC", "EDGE", "CHANNEL", "DROPPED", "MFC.printCredits", "CHANNEL.printForeignTraffic"]
    {
        assert!(dump[entry].is_string(), "{entry} is missing in {dump}");
    }
}

#[test]
fn quantitative_requirements_have_a_metric() {
    let listed = listed();
    let named = |id: &str| REQUIREMENT_METRICS.iter().any(|(_, _, ids)| ids.contains(&id));
    for &(owner, name, ids) in REQUIREMENT_METRICS {
        assert!(listed.contains(&(owner, name)), "unknown metric {owner} {name}");
        for id in ids {
            let known = catalogue::REQUIREMENTS.iter().any(|(known, _)| known == id);
            assert!(known, "unknown requirement {id} listed for {name}");
        }
    }
    for (id, description) in catalogue::REQUIREMENTS {
        assert_eq!(named(id), !REQUIREMENTS_WITHOUT_METRIC.contains(id), "{id}: {description}");
    }
}
