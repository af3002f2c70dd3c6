//! `bench`: benchmarks of members in separate processes, and result comparison.

use crate::PROGRAM;
use rgroups_test_support::{CommandOutput, Proc, TIMEOUT};
use serde_json::{Value, json};

fn bench(args: &[&str]) -> CommandOutput {
    PROGRAM.start(&[&["bench", "--json"], args].concat()).wait(TIMEOUT * 2)
}

/// Runs one round without warm-up, with the arguments in `words` and `more`, and returns the result.
fn result_of(words: &str, more: &[&str]) -> Value {
    let words: Vec<&str> = words.split(' ').collect();
    let ended = bench(&[&words, more, &["--rounds=1", "--warm-up=0"]].concat());
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    ended.objects().pop().expect("a result")
}

/// Runs three members with two senders.
fn mcast_delivers_all_messages(transport: &str) {
    let load = ["mcast", "--transport", transport, "--nodes", "3", "--senders", "2"];
    let amount = ["--size", "100", "--count", "500", "--rounds", "2", "--warm-up", "0"];
    let ended = bench(&[&load[..], &amount].concat());
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let result = ended.objects().pop().expect("a result");
    assert_eq!(result["rounds"].as_array().map(Vec::len), Some(2), "{result}");
    for round in result["rounds"].as_array().expect("rounds") {
        assert_eq!(round["delivered"], json!(2 * 3 * 500), "{round}");
        let p50 = round["latency_us"]["p50"].as_f64().expect("a number");
        assert!(p50 > 0.0, "{round}");
    }
}

#[test]
fn mcast_delivers_all_messages_over_udp() {
    mcast_delivers_all_messages("udp");
}

#[test]
fn mcast_delivers_all_messages_over_tcp() {
    mcast_delivers_all_messages("tcp");
}

#[test]
fn table_passes_insecure_on_to_its_workloads() {
    for (options, has_key) in [(&[][..], true), (&["--insecure"], false)] {
        let table = ["table", "--only=join of the 4th member, tcp", "--rounds=1"];
        let ended = bench(&[&table, options].concat());
        assert_eq!(ended.objects()[0]["result"]["cluster_key"], has_key, "{ended:?}");
    }
}

#[test]
fn table_passes_definitions_on_to_its_workloads() {
    let table = ["table", "--only=join of the 4th member, tcp", "--rounds=1"];
    let ended = bench(&[&table[..], &["-D", "MFC.max_credits=3M"]].concat());
    assert_eq!(ended.objects()[0]["result"]["define"], json!(["MFC.max_credits=3M"]), "{ended:?}");
}

/// The command fails if two members deliver in different orders.
#[test]
fn mcast_supports_total_and_uniform_order() {
    for (transport, order) in [("udp", "total"), ("tcp", "total"), ("udp", "uniform")] {
        let load = ["mcast", "--order", order, "--transport", transport, "--nodes", "3"];
        let amount = ["--size", "100", "--count", "500", "--rounds", "1", "--warm-up", "0"];
        let ended = bench(&[&load[..], &amount].concat());
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        let result = ended.objects().pop().expect("a result");
        assert_eq!(result["order"], json!(order), "{result}");
        assert_eq!(result["rounds"][0]["delivered"], json!(3 * 3 * 500), "{result}");
    }
}

#[test]
fn store_reports_latency_and_rates() {
    for transport in ["udp", "tcp"] {
        let result = result_of("store --time=200ms --transport", &[transport]);
        for metric in ["write_p50_us", "write_p99_us", "puts_per_s", "gets_per_s"] {
            assert!(result["median"][metric].as_f64().is_some_and(|n| n > 0.0), "{result}");
        }
    }
}

#[test]
fn store_fails_if_etcd_does_not_start() {
    let ended = bench(&["store", "--etcd", "false"]);
    assert_eq!(ended.code, Some(1), "{}", ended.stderr);
    assert!(ended.stderr.contains("cannot start etcd"), "{}", ended.stderr);
}

#[test]
fn synchronous_publish_is_compared_with_synchronous_multicast() {
    let result = result_of("rsvp --topic --nodes=3 --count=50", &[]);
    assert!(result["ratio_to_raw"]["latency_p50_us"].as_f64().is_some_and(|r| r > 0.0), "{result}");
}

#[test]
fn mcast_publishes_to_a_typed_topic() {
    for (option, kind) in [("--topic", "struct"), ("--topic=bytes", "bytes")] {
        let result = result_of("mcast --transport=tcp --nodes=3 --size=5k --count=200", &[option]);
        assert_eq!(result["topic"], kind, "{result}");
        assert_eq!(result["rounds"][0]["delivered"], json!(3 * 3 * 200), "{result}");
    }
}

#[test]
fn latency_is_measured_at_percentages_of_the_capacity() {
    let result = result_of("mcast --load --order=total --transport=tcp --nodes=2 --count=100", &[]);
    let capacity = result["median"]["msgs_per_s"].as_f64().expect("a rate");
    let loads = result["loads"].as_array().expect("loads");
    assert_eq!(loads.len(), 3, "{result}");
    for (load, percent) in loads.iter().zip([10, 50, 80]) {
        assert_eq!(load["percent"], percent, "{load}");
        let offered = load["offered_msgs_per_s"].as_f64().expect("a rate");
        assert!((offered / capacity * 100.0 - f64::from(percent)).abs() < 1e-6, "{load}");
        assert_eq!(load["rounds"][0]["delivered"], json!(2 * 2 * 100), "{load}");
        let of = |name: &str| load["median"][name].as_f64().expect("a number");
        assert!(of("msgs_per_s") <= offered * 1.01, "the senders exceeded the rate: {load}");
        let latencies = ["latency_p50_us", "latency_p99_us", "latency_p99.9_us"].map(of);
        assert!(latencies[0] > 0.0 && latencies.is_sorted(), "{load}");
    }
}

#[test]
fn members_are_started_by_their_host_commands() {
    let launched = format!("--host=127.0.0.1=env {}", PROGRAM.path);
    let result = result_of("mcast --count=100 --host=127.0.0.1", &[&launched]);
    assert_eq!(result["hosts"], json!(["127.0.0.1", "127.0.0.1"]), "{result}");
    assert_eq!(result["rounds"][0]["delivered"], json!(2 * 2 * 100), "{result}");
    assert!(result["clock_error_us"].as_f64() > Some(0.0), "{result}");
    assert!(result["median"]["cpu_us_per_delivery"].is_null(), "{result}");
    assert!(result["median"]["cpu_us_per_delivery_members"].is_number(), "{result}");

    for (command, error) in
        [("false", "member 1 on 127.0.0.2 exited"), ("/nil", "cannot run `/nil`")]
    {
        let ended = bench(&["rtt", &launched, &format!("--host=127.0.0.2={command}")]);
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.stderr.contains(error), "{ended:?}");
    }
}

/// The JVMs cannot start, because `java` is not in `PATH`.
#[test]
fn table_continues_after_jgroups_fails() {
    let args = ["bench", "table", "--peer=java", "--only=join of", "--rounds=1"];
    let env = [("RGROUPS_JGROUPS_CP", "/nonexistent"), ("PATH", "/nonexistent")];
    let ended = PROGRAM.start_with_env(&args, &env).wait(TIMEOUT * 2);
    assert_eq!((ended.code, ended.stdout.len()), (Some(5), 4), "{ended:?}");
    for row in &ended.stdout[2..] {
        let cells: Vec<&str> = row.split(" | ").collect();
        assert!(cells[2].contains(" ms, alone "), "{row}");
        assert!(cells[3].starts_with("failed: ") && cells[3].contains("`java`"), "{row}");
    }
    assert!(ended.stderr.contains("[2/2] join of the 4th member, tcp"), "{ended:?}");
}

#[test]
fn mcast_survives_loss_and_a_slow_receiver() {
    for transport in ["udp", "tcp"] {
        let base_args = ["mcast", "--transport", transport, "--nodes", "3", "--size", "100"];
        let fault_args = ["--count", "500", "--rounds", "1", "--loss", "0.05", "--slow", "1ms"];
        let ended = bench(&[&base_args[..], &fault_args, &["--warm-up", "0"]].concat());
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        let result = ended.objects().pop().expect("a result");
        assert_eq!(result["rounds"][0]["delivered"], json!(3 * 3 * 500), "{result}");
        assert!(result["rounds"][0]["retransmitted"].as_u64().is_some_and(|n| n > 0), "{result}");
    }
}

#[test]
fn table_runs_the_selected_workload() {
    let one = ["table", "--only", "one sends 1 KB, udp", "--time", "100ms", "--rounds", "1"];
    let ended = bench(&one);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let line = ended.objects().pop().expect("a line");
    assert!(line["result"]["median"]["msgs_per_s"].as_f64().is_some_and(|r| r > 0.0), "{line}");
    assert_eq!(bench(&["overload", "--only", "no such load"]).code, Some(2));
}

#[test]
fn jgroups_members_require_a_class_path() {
    let mut command = std::process::Command::new(PROGRAM.path);
    command.args(["bench", "mcast", "--peer=java"]).env_remove("RGROUPS_JGROUPS_CP");
    let ended = Proc::start_command(command).wait(TIMEOUT);
    assert_eq!(ended.code, Some(2));
    assert!(ended.stderr.contains("RGROUPS_JGROUPS_CP is not set"), "{}", ended.stderr);
}

#[test]
#[ignore = "needs JGroups"]
fn jgroups_members_run_the_same_workload() {
    let base_args = ["mcast", "--nodes", "2", "--size", "100", "--count", "500", "--peer", "java"];
    let ended = bench(&[&base_args[..], &["--rounds", "1", "--warm-up", "0"]].concat());
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let result = ended.objects().pop().expect("a result");
    assert_eq!(result["rounds"][0]["java"]["delivered"], json!(2 * 2 * 500), "{result}");
    assert!(result["rate_ratio_to_java"].as_f64().is_some_and(|r| r > 0.0), "{result}");
}

fn median(ended: &CommandOutput, of: &str) -> f64 {
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let result = ended.objects().pop().expect("a result");
    let value = result["median"][of].as_f64();
    value.unwrap_or_else(|| panic!("no {of} in {result}"))
}

#[test]
fn rtt_and_rsvp_measure_latency() {
    for transport in ["udp", "tcp"] {
        let base_args =
            ["--transport", transport, "--nodes", "3", "--count", "50", "--rounds", "1"];
        let base_args = [&base_args[..], &["--warm-up", "5"]].concat();
        assert!(median(&bench(&[&["rtt"][..], &base_args].concat()), "latency_p50_us") > 0.0);
        for level in ["receive", "contiguous", "deliver"] {
            let rsvp = [&["rsvp", "--level", level][..], &base_args].concat();
            assert!(median(&bench(&rsvp), "latency_p50_us") > 0.0, "{level}");
        }
    }
}

#[test]
fn pumped_members_measure_latency() {
    for load in ["rtt --transport=udp", "rsvp --transport=tcp"] {
        let result = result_of(load, &["--pumped", "--nodes=3", "--count=50"]);
        assert_eq!(result["pumped"], true, "{result}");
        assert!(result["median"]["latency_p50_us"].as_f64().is_some_and(|us| us > 0.0), "{result}");
    }
}

#[test]
fn idle_benchmark_forms_a_group() {
    assert!(median(&bench(&["idle", "--nodes", "8", "--time", "100ms"]), "formed_ms") > 0.0);
}

#[test]
fn rpc_benchmark_runs_for_the_given_time() {
    for transport in ["udp", "tcp"] {
        let base_args =
            ["--transport", transport, "--nodes", "3", "--callers", "5", "--size", "100"];
        let short = ["--time", "300ms", "--warm-up", "100ms", "--rounds", "2"];
        let ended = bench(&[&["rpc"][..], &base_args, &short].concat());
        for value in ["calls_per_s", "read_p50_us", "write_p50_us"] {
            assert!(median(&ended, value) > 0.0, "{value}");
        }
        let result = ended.objects().pop().expect("a result");
        for round in result["rounds"].as_array().expect("rounds") {
            let took = round["wall_s"].as_f64().expect("a number");
            assert!((0.3..20.0).contains(&took), "{round}");
        }
        // A single client, whose RPCs are all writes to all other members.
        let one = ["--clients", "1", "--callers", "1", "--reads", "0", "--copies", "2"];
        let ended = bench(&[&["rpc", "--nodes", "3"][..], &one, &short].concat());
        assert!(median(&ended, "write_p50_us") > 0.0);
        assert!(median(&ended, "read_p50_us") <= 0.0);
    }
}

#[test]
fn crash_and_join_latency_is_measured() {
    for transport in ["udp", "tcp"] {
        let base_args = ["--transport", transport, "--nodes", "3", "--rounds", "2"];
        let crash = bench(&[&["crash", "--oldest"][..], &base_args].concat());
        assert!(median(&crash, "last_ms") >= median(&crash, "first_ms"));
        let join = bench(&[&["join"][..], &base_args].concat());
        assert!(median(&join, "last_ms") > 0.0);
    }
}

#[test]
fn crash_and_join_are_measured_with_view_synchrony() {
    let base_args = ["--nodes", "3", "--rounds", "2", "-D", "GMS.view_synchrony=true"];
    let crash = bench(&[&["crash", "--oldest"][..], &base_args].concat());
    assert!(median(&crash, "last_ms") >= median(&crash, "first_ms"));
    let join = bench(&[&["join"][..], &base_args].concat());
    assert!(median(&join, "last_ms") > 0.0);
}

#[test]
fn invalid_benchmark_options_are_rejected() {
    for invalid_args in [
        &["mcast", "--nodes", "3", "--senders", "4"][..],
        &["mcast", "--transport", "inproc"],
        &["mcast", "--size", "15"],
        &["mcast", "--loss", "0.6"],
        &["mcast", "--load", "0"],
        &["mcast", "--topic", "--peer", "java"],
        &["mcast", "--host=127.0.0.1"],
        &["mcast", "--host=127.0.0.1", "--host=127.0.0.1", "--nodes=2"],
        &["mcast", "--host=127.0.0.1", "--host=127.0.0.1", "--peer=java"],
        &["mcast", "--host=127.0.0.1", "--host=127.0.0.1", "-Dname=two words"],
        &["rtt", "--nodes", "1"],
        &["rsvp", "--level", "twice"],
        &["rpc", "--nodes", "3", "--copies", "3"],
        &["rpc", "--nodes", "3", "--clients", "4"],
        &["rpc", "--reads", "101"],
        &["crash", "--transport", "inproc"],
    ] {
        assert_eq!(bench(invalid_args).code, Some(2), "{invalid_args:?}");
    }
}

#[test]
fn compare_detects_a_regression() {
    let folder = std::env::temp_dir().join(format!("rgroups-{}-compare", std::process::id()));
    std::fs::create_dir_all(&folder).expect("created");
    let write = |name: &str, v: Value| {
        let path = folder.join(name);
        std::fs::write(&path, v.to_string()).expect("written");
        path.to_str().expect("a string").to_owned()
    };
    let result = |rate: u64, size: u64| json!({"schema": 1, "bench": "mcast", "size": size, "median": {"msgs_per_s": rate}});
    let (fast, slow) = (write("fast", result(1000, 64)), write("slow", result(900, 64)));
    let compare =
        |before: &str, after: &str| PROGRAM.run(&["bench", "--json", "compare", before, after]);
    assert_eq!(compare(&slow, &fast).code, Some(0));
    let worse = compare(&fast, &slow);
    assert_eq!(worse.code, Some(6), "{}", worse.stderr);
    assert_eq!(worse.objects()[0]["rows"][0]["worse"], json!(true));
    let other = compare(&fast, &write("other", result(1000, 65)));
    assert_eq!(other.code, Some(2));
    assert!(other.stderr.contains("size is 64 and 65"), "{}", other.stderr);
    assert_eq!(compare(&fast, &write("none", json!({"schema": 1}))).code, Some(1));
    let _ = std::fs::remove_dir_all(&folder);
}
