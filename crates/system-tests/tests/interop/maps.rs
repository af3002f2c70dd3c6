//! A map shared by two JGroups `ReplicatedHashMap` members and two rgroups members: state transfer,
//! every operation, every value type, and concurrent writes to the same keys.

use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions};
use crate::test_group::TestGroup;
use rgroups::jgroups::ReplicatedMap;
use rgroups::{Channel, Config, ObjectValue, block_on};
use std::thread;
use std::time::{Duration, Instant};

fn text(value: &ObjectValue) -> String {
    match value {
        ObjectValue::Bool(v) => format!("bool:{v}"),
        ObjectValue::Byte(v) => format!("byte:{v}"),
        ObjectValue::Short(v) => format!("short:{v}"),
        ObjectValue::Int(v) => format!("int:{v}"),
        ObjectValue::Long(v) => format!("long:{v}"),
        ObjectValue::Double(v) => format!("double:{v:?}"),
        ObjectValue::Str(v) => format!("string:{v}"),
        ObjectValue::ByteArray(v) => {
            format!("bytes:{}", v.iter().map(|b| format!("{b:02x}")).collect::<String>())
        }
        other => panic!("unsupported value: {other:?}"),
    }
}

/// Returns the entries of a Rust replica as sorted lines, in the format of `MapMember.java`.
pub(crate) fn rust_entries(map: &ReplicatedMap) -> Vec<String> {
    let all = map.entries();
    let mut lines: Vec<String> =
        all.iter().map(|(k, v)| format!("entry {} = {}", text(k), text(v))).collect();
    lines.sort();
    lines
}

pub(crate) fn java_entries(peer: &Peer) -> Vec<String> {
    let mut lines = peer.request("list");
    lines.retain(|l| l.starts_with("entry "));
    lines.sort();
    lines
}

pub(crate) fn java_map(world: &TestGroup, name: &str) -> Peer {
    let peer = world.java_map(name);
    peer.expect_line("^joined");
    peer
}

pub(crate) fn rust_map(world: &TestGroup, name: &str) -> ReplicatedMap {
    let config = Config::from_xml(&world.plan("")).expect("JGroups' file");
    let map = ReplicatedMap::builder(Channel::builder(config).name(name)).unordered();
    block_on(map.open(&world.cluster)).expect("the member joins")
}

/// Two Java and two Rust members that joined alternately.
struct MixedGroup {
    java: Vec<Peer>,
    rust: Vec<ReplicatedMap>,
}

impl MixedGroup {
    /// Starts the members. `first` (`java` or `rust`) is the kind of the coordinator, which
    /// provides the initial state.
    fn new(world: &TestGroup, first: &str) -> MixedGroup {
        let mut group = MixedGroup { java: Vec::new(), rust: Vec::new() };
        let others = if first == "java" { "rust" } else { "java" };
        for (i, kind) in [first, others, first, others].into_iter().enumerate() {
            match kind {
                "java" => {
                    let java = java_map(world, &format!("J{i}"));
                    // A member whose discovery times out founds its own group, with an empty map.
                    let first_view = java.expect_any("^members ", TIMEOUT);
                    assert_eq!(first_view, format!("members {}", i + 1), "the first view of J{i}");
                    group.java.push(java);
                }
                _ => {
                    let config = Config::from_xml(&world.plan("")).expect("JGroups' file");
                    let channel = Channel::builder(config).name(format!("R{i}"));
                    let map = ReplicatedMap::builder(channel).timeout(TIMEOUT);
                    group.rust.push(block_on(map.open(&world.cluster)).expect("the member joins"));
                }
            }
            if i == 0 {
                group.first_entries(kind);
            }
        }
        let end = Instant::now() + TIMEOUT;
        while group.rust.iter().any(|m| m.channel().view().members().len() < 4) {
            assert!(Instant::now() < end, "timed out waiting for the full view");
            thread::sleep(Duration::from_millis(20));
        }
        group
    }

    /// Puts a value of every type into the first member's map before the others join.
    fn first_entries(&self, kind: &str) {
        let words = [
            "bool:true",
            "byte:-1",
            "short:7",
            "int:42",
            "long:1099511627776",
            "double:1.5",
            "string:grüße",
            "bytes:00ff",
        ];
        for (n, word) in words.iter().enumerate() {
            match kind {
                "java" => drop(self.java[0].request(&format!("put int:{n} {word}"))),
                _ => {
                    let value = VALUES[n]();
                    assert_eq!(text(&value), *word);
                    block_on(self.rust[0].put(ObjectValue::Int(n as i32), value)).expect("done");
                }
            }
        }
    }

    /// Checks that all four replicas are equal, and returns their entries.
    fn assert_replicas_equal(&self) -> Vec<String> {
        let first = rust_entries(&self.rust[0]);
        assert_eq!(rust_entries(&self.rust[1]), first);
        for j in &self.java {
            assert_eq!(java_entries(j), first);
        }
        first
    }
}

const VALUES: [fn() -> ObjectValue; 8] = [
    || ObjectValue::Bool(true),
    || ObjectValue::Byte(-1),
    || ObjectValue::Short(7),
    || ObjectValue::Int(42),
    || ObjectValue::Long(1 << 40),
    || ObjectValue::Double(1.5),
    || ObjectValue::Str("grüße".into()),
    || ObjectValue::ByteArray(vec![0, 255].into()),
];

/// Operations of a Java member, the printed result, and the resulting value of `string:k`.
const JAVA_OPERATIONS: [(&str, &str, Option<&str>); 8] = [
    ("put string:k int:1", "null", Some("int:1")),
    ("putIfAbsent string:k int:2", "int:1", Some("int:1")),
    ("replaceIf string:k int:1 int:3", "bool:true", Some("int:3")),
    ("replaceIf string:k int:1 int:4", "bool:false", Some("int:3")),
    ("replace string:k long:5", "int:3", Some("long:5")),
    ("removeIf string:k int:5", "bool:false", Some("long:5")),
    ("remove string:k", "long:5", None),
    ("putAll string:k string:x string:l string:y", "", Some("string:x")),
];

fn java_changes(group: &MixedGroup, table: &mut Report) {
    let key = ObjectValue::Str("k".into());
    for (change, result, then) in JAVA_OPERATIONS {
        let output = group.java[1].request(change);
        let output: Vec<&String> = output.iter().filter(|l| l.starts_with("result")).collect();
        let expected: Vec<String> =
            (!result.is_empty()).then(|| format!("result {result}")).into_iter().collect();
        assert_eq!(output, expected.iter().collect::<Vec<_>>(), "{change}");
        for m in &group.rust {
            assert_eq!(m.get(key.clone()).as_ref().map(text).as_deref(), then, "{change}");
        }
        group.assert_replicas_equal();
        table.line(&format!("| Java | `{change}` | `{result}` | `{}` |", then.unwrap_or("-")));
    }
}

fn rust_changes(group: &MixedGroup, table: &mut Report) {
    let map = &group.rust[1];
    let (k, n) = (|| ObjectValue::Str("k".into()), ObjectValue::Int);
    let shown = |v: Option<ObjectValue>| v.as_ref().map_or_else(|| "null".to_owned(), text);
    let mut row = |operation: &str, result: String| {
        group.assert_replicas_equal();
        let then = map.get(k()).as_ref().map_or_else(|| "-".to_owned(), text);
        table.line(&format!("| Rust | `{operation}` | `{result}` | `{then}` |"));
        (result, then)
    };
    let of = |a: &str, b: &str| (a.to_owned(), b.to_owned());
    let done = "done";
    let was = shown(block_on(map.put(k(), n(1))).expect(done));
    assert_eq!(row("put k 1", was), of("string:x", "int:1"));
    let was = shown(block_on(map.put_if_absent(k(), n(2))).expect(done));
    assert_eq!(row("put_if_absent k 2", was), of("int:1", "int:1"));
    let is = block_on(map.replace_if(k(), n(1), n(3))).expect(done);
    assert_eq!(row("replace_if k 1 3", is.to_string()), of("true", "int:3"));
    let is = block_on(map.remove_if(k(), n(1))).expect(done);
    assert_eq!(row("remove_if k 1", is.to_string()), of("false", "int:3"));
    let was = shown(block_on(map.replace(k(), n(4))).expect(done));
    assert_eq!(row("replace k 4", was), of("int:3", "int:4"));
    let was = shown(block_on(map.remove(k())).expect(done));
    assert_eq!(row("remove k", was), of("int:4", "-"));
    block_on(map.put_all([(k(), n(5)), (n(6), n(7))])).expect(done);
    assert_eq!(row("put_all k 5, 6 7", String::new()), of("", "int:5"));
}

/// All four members write the same ten keys concurrently.
fn write_concurrently(group: &MixedGroup, table: &mut Report) {
    const TIMES: i32 = 100;
    let began = Instant::now();
    thread::scope(|scope| {
        for j in &group.java {
            scope.spawn(move || j.request(&format!("many int:{TIMES}")));
        }
        for m in &group.rust {
            scope.spawn(move || {
                for i in 0..TIMES {
                    let key = ObjectValue::Str(format!("key {}", i % 10));
                    block_on(m.put(key, ObjectValue::Int(i))).expect("done");
                }
            });
        }
    });
    let entries = group.assert_replicas_equal().len();
    table.line(&format!(
        "\nEach member made {TIMES} concurrent writes to ten keys in {:.1} s. All replicas have \
         the same {entries} entries.",
        began.elapsed().as_secs_f64()
    ));
}

#[test]
#[ignore = "needs JGroups"]
fn two_members_of_each_kind_share_a_map() {
    let mut table = Report::new("map");
    let mut of = None;
    for (transport, first) in [("udp", "rust"), ("tcp", "java")] {
        let world = TestGroup::new(transport);
        let world = world.with_total_order();
        let group = MixedGroup::new(&world, first);
        let entries = group.assert_replicas_equal();
        assert_eq!(entries.len(), 8, "joining members must have the initial entries: {entries:?}");
        table.line(&format!(
            "\n## {transport}.xml with SEQUENCER\n\nThe first member runs {}. The others \
             receive its 8 entries, one of each value type, as their state.\n\n\
             | member | operation | result | new value of `k` |\n|---|---|---|---|",
            if first == "java" { "JGroups" } else { "rgroups" }
        ));
        java_changes(&group, &mut table);
        rust_changes(&group, &mut table);
        write_concurrently(&group, &mut table);
        of = Some(versions(&group.java[..1]));
    }
    if let Some(mut of) = of {
        of.push(format!("rgroups {}", env!("CARGO_PKG_VERSION")));
        table.print(&of);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn put_all_applies_every_kind_of_map() {
    let world = TestGroup::new("tcp");
    let rust = rust_map(&world, "R");
    let java = java_map(&world, "J");
    java.request("putAllKinds");
    assert_eq!(rust.len(), 15);
    assert_eq!(rust_entries(&rust), java_entries(&java));
}

#[test]
#[ignore = "needs JGroups"]
fn java_objects_survive_updates_and_state_transfer() {
    /// The sizes of `Samples.entries()` and `Samples.keys()`.
    const ENTRIES: usize = 19;
    const KEYS: usize = 14;
    let assert_has_samples = |java: &Peer| {
        let lines = java.request("checkSamples");
        assert!(lines.iter().any(|line| line == "wrong []"), "{lines:?}");
    };
    let world = TestGroup::new("tcp");
    let first = java_map(&world, "J1");
    first.request("putSamples");
    let rust = rust_map(&world, "R");
    let entries = rust.entries();
    assert_eq!(entries.len(), ENTRIES);
    first.request("leave");

    let java = java_map(&world, "J2");
    assert_has_samples(&java);
    for command in ["putSamples", "putAllSamples"] {
        java.request("removeSamples");
        assert_eq!(rust.len(), ENTRIES - KEYS, "before {command}");
        java.request(command);
        assert_eq!(rust.len(), ENTRIES, "after {command}");
    }
    java.request("clear");
    block_on(rust.put_all(entries.clone())).expect("applied");
    assert_has_samples(&java);
    java.request("clear");
    for (key, value) in entries {
        block_on(rust.put(key, value)).expect("applied");
    }
    assert_has_samples(&java);
}

#[test]
#[ignore = "needs JGroups"]
fn update_that_cannot_be_applied_is_reported() {
    let world = TestGroup::new("tcp");
    let rust = world.command("map", &world.cluster, "R", &["-", "watch", "--jgroups"]);
    rust.expect_line("no other member");
    let java = java_map(&world, "J");
    for (command, cause) in [
        ("putOwnMap", "Samples$OwnMap"),
        ("putAddress", "cannot be a Streamable"),
        ("putStreamable", "Streamable"),
        ("put bytes:00 int:1", "by identity"),
    ] {
        java.request(command);
        let lines = [rust.expect_line(cause), rust.expect_line(cause)];
        for report in ["replicas of J may differ", "RG1006"] {
            assert!(lines.iter().any(|line| line.contains(report)), "{lines:?}");
        }
    }
    assert_eq!(java_entries(&java_map(&world, "J2")), ["entry bytes:00 = int:1"]);
}
