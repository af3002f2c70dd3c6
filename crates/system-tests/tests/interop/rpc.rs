//! RPCs in both directions between a JGroups `RpcDispatcher` and an rgroups channel, with
//! every value type, null and exceptions.

use crate::peer::{Peer, TIMEOUT};
use crate::report::{Report, versions};
use crate::test_group::TestGroup;
use rgroups::rpc::{CallOptions, Caller, JavaClass, Method, RpcError, Targets, ValueCall};
use rgroups::{Address, Channel, ChannelBuilder, Config, ObjectValue, block_on};

/// A Java member "J" and a Rust member "R" in one view, each serving the same methods.
struct Pair {
    java: Peer,
    channel: Channel,
    /// The address of the Java member.
    j: Address,
    /// The address of the Rust member.
    r: Address,
}

fn no_such_arguments() -> String {
    "other arguments are needed".to_owned()
}

/// Registers the methods of `Caller.java`.
fn serve_methods(builder: ChannelBuilder) -> ChannelBuilder {
    use ObjectValue::{ByteArray, Int, Long, Null, Str};
    builder
        .serve_values("add", |_: Caller, args: Vec<ObjectValue>| async move {
            match args[..] {
                [Int(a), Int(b)] => Ok(Int(a + b)),
                _ => Err(no_such_arguments()),
            }
        })
        .serve_values("twice", |_: Caller, args: Vec<ObjectValue>| async move {
            match args[..] {
                [Long(n)] => Ok(Long(2 * n)),
                _ => Err(no_such_arguments()),
            }
        })
        .serve_values("greet", |_: Caller, args: Vec<ObjectValue>| async move {
            match &args[..] {
                [Str(name)] => Ok(Str(format!("hello {name}"))),
                _ => Err(no_such_arguments()),
            }
        })
        .serve_values("reverse", |_: Caller, args: Vec<ObjectValue>| async move {
            match &args[..] {
                [ByteArray(bytes)] => Ok(bytes.iter().rev().copied().collect::<Vec<u8>>().into()),
                _ => Err(no_such_arguments()),
            }
        })
        .serve_values("isNull", |_: Caller, args: Vec<ObjectValue>| async move {
            Ok((args == [Null]).into())
        })
        .serve_values("first", |_: Caller, args: Vec<ObjectValue>| async move {
            args.into_iter().next().ok_or_else(no_such_arguments)
        })
        .serve_values("nothing", |_: Caller, _: Vec<ObjectValue>| async { Ok(Null) })
        .serve_values("fail", |_: Caller, args: Vec<ObjectValue>| async move {
            match &args[..] {
                [Str(why)] => Err(why.clone()),
                _ => Err(no_such_arguments()),
            }
        })
}

/// Runs `case` over each transport, with each of the `releases` of JGroups.
fn on_every_pair(releases: &[&'static str], mut case: impl FnMut(&TestGroup, Pair)) {
    for (transport, version) in releases.iter().flat_map(|&v| [("udp", v), ("tcp", v)]) {
        let world = TestGroup::of_version(transport, version);
        let java = world.java_caller("J");
        java.expect_line("^joined");
        let config = Config::from_xml(&world.plan("")).expect("JGroups' file");
        let builder = serve_methods(Channel::builder(config).wire_version(version).name("R"));
        let channel = block_on(builder.join(&world.cluster)).expect("joins");
        java.expect_line("^view 1 J,R");
        let r = channel.address();
        let members = channel.view().members().to_vec();
        let j = members.into_iter().find(|m| *m != r).expect("the Java member");
        case(&world, Pair { java, channel, j, r });
    }
}

impl Pair {
    /// Makes the Java member call the Rust member, and returns the printed result.
    fn java_calls(&self, call: &str) -> String {
        let rows = self.java.request(&format!("call R {call}"));
        assert_eq!(rows.len(), 1, "one row for one member: {rows:?}");
        rows[0].clone()
    }

    /// Calls the Java member from the Rust member.
    fn rust_calls(&self, call: ValueCall) -> Result<ObjectValue, RpcError> {
        let options = CallOptions::default().with_timeout(TIMEOUT);
        let rows =
            block_on(self.channel.call_values(self.j, call, options)).expect("the RPC is sent");
        rows.of(self.j).cloned().expect("one row for one member")
    }
}

/// The RPCs that the Java member makes, and the expected output.
const JAVA_RPCS: [(&str, &str); 11] = [
    ("add int:2 int:-5", "Integer -3"),
    ("twice long:1099511627776", "Long 2199023255552"),
    ("greet string:Jürgen", "String hello Jürgen"),
    ("reverse bytes:010203", "bytes 030201"),
    ("reverse bytes:", "bytes "),
    ("isNull null:", "Boolean true"),
    ("isNull string:x", "Boolean false"),
    ("first object:x object:y", "String x"),
    ("first list:x object:y", "ArrayList [x]"),
    ("nothing", "null"),
    ("fail string:broken", "exception java.lang.RuntimeException broken"),
];

fn java_calls_rust(pair: &Pair, table: &mut Report) {
    for (call, row) in JAVA_RPCS {
        assert_eq!(pair.java_calls(call), format!("row R {row}"), "{call}");
        table.line(&format!("| Java | `{call}` | `{row}` |"));
    }
    let unknown = pair.java_calls("absent int:1");
    assert!(unknown.starts_with("row R exception java.lang.NoSuchMethodException"), "{unknown}");
    table.line("| Java | `absent int:1` | a `NoSuchMethodException` |");
}

fn rust_calls_java(pair: &Pair, table: &mut Report) {
    let null = ValueCall::new("isNull").arg_as(JavaClass::String, ObjectValue::Null);
    let failed = RpcError::Remote {
        from: pair.j,
        class: Some("java.lang.IllegalStateException".into()),
        message: "broken".into(),
    };
    let unknown = RpcError::NoSuchMethod { from: pair.j, method: "absent".into() };
    for (text, call, outcome) in [
        ("add 2 -5", ValueCall::new("add").arg(2).arg(-5), Ok(ObjectValue::Int(-3))),
        ("twice 2^40", ValueCall::new("twice").arg(1i64 << 40), Ok(ObjectValue::Long(1 << 41))),
        ("greet Jürgen", ValueCall::new("greet").arg("Jürgen"), Ok("hello Jürgen".into())),
        ("reverse 1 2 3", ValueCall::new("reverse").arg(vec![1, 2, 3]), Ok(vec![3, 2, 1].into())),
        ("isNull null", null, Ok(true.into())),
        ("isNull x", ValueCall::new("isNull").arg("x"), Ok(false.into())),
        ("nothing", ValueCall::new("nothing"), Ok(ObjectValue::Null)),
        ("fail broken", ValueCall::new("fail").arg("broken"), Err(failed)),
        ("absent", ValueCall::new("absent"), Err(unknown)),
    ] {
        assert_eq!(pair.rust_calls(call), outcome, "{text}");
        let row = match outcome {
            Ok(value) => format!("{value:?}"),
            Err(RpcError::Remote { class, message, .. }) => format!("{class:?}: {message}"),
            Err(_) => "no such method".to_owned(),
        };
        table.line(&format!("| Rust | `{text}` | `{row}` |"));
    }
    let list = pair.rust_calls(ValueCall::new("list"));
    assert!(matches!(list, Ok(ObjectValue::JavaSerialized(_))), "{list:?}");
    table.line("| Rust | `list` | an opaque blob |");
    for value in ["x".into(), list.expect("a list")] {
        let call = ValueCall::new("first").arg_as(JavaClass::Object, value.clone());
        assert_eq!(pair.rust_calls(call.arg_as(JavaClass::Object, 1)), Ok(value));
    }
    table.line("| Rust | `first`, with `Object` parameters | the first argument |");
}

#[test]
#[ignore = "needs JGroups"]
fn rpc_values_and_exceptions_work_in_both_directions() {
    exchange_values_and_exceptions(&["5.5"]);
}

#[test]
#[ignore = "needs JGroups 5.3 and 5.4"]
fn rpc_values_and_exceptions_work_with_older_versions() {
    exchange_values_and_exceptions(&["5.4", "5.3"]);
}

fn exchange_values_and_exceptions(releases: &[&'static str]) {
    let mut table = Report::new("calls");
    let mut member_versions = None;
    on_every_pair(releases, |world, pair| {
        table
            .line(&format!("\n## {}.xml\n\n| caller | RPC | result |\n|---|---|---|", world.stack));
        java_calls_rust(&pair, &mut table);
        rust_calls_java(&pair, &mut table);
        member_versions = Some(versions(&[pair.java]));
    });
    if let Some(mut member_versions) = member_versions {
        member_versions.push(format!("rgroups {}", env!("CARGO_PKG_VERSION")));
        table.print(&member_versions);
    }
}

#[test]
#[ignore = "needs JGroups"]
fn group_rpc_has_results_from_java_and_rust() {
    call_the_group(&["5.5"]);
}

#[test]
#[ignore = "needs JGroups 5.3 and 5.4"]
fn group_rpc_has_results_from_older_java_and_rust() {
    call_the_group(&["5.4", "5.3"]);
}

fn call_the_group(releases: &[&'static str]) {
    on_every_pair(releases, |_, pair| {
        let options = CallOptions::default().with_timeout(TIMEOUT);
        let add = ValueCall::new("add").arg(20).arg(22);
        let rows = block_on(pair.channel.call_values(vec![pair.j, pair.r], add, options.clone()));
        let both = vec![(pair.j, ObjectValue::Int(42)), (pair.r, ObjectValue::Int(42))];
        assert_eq!(rows.expect("the RPC is sent").require_all(), Ok(both));
        let typed: Method<(i64, i64), i64, String> = Method::new("add");
        let rows = block_on(pair.channel.call_many(Targets::All, typed, &(1, 2), options))
            .expect("the RPC is sent");
        assert_eq!(rows.of(pair.j), Some(&Err(RpcError::OnlyValues(pair.j).into())));
        assert_eq!(
            pair.java_calls("add int:1 int:2"),
            "row R Integer 3",
            "the Java member still works"
        );
        pair.java.request("call * add int:3 int:4");
        pair.java.expect_any("^row R Integer 7", TIMEOUT);
    });
}
