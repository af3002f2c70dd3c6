//! `node` and `store`: voters, data directories, backups and recovery.

use crate::RGROUPS;
use crate::nodes::{LEASE, await_voters, error, node, three_nodes};
use rgroups_test_support::{CommandOutput, Net, TIMEOUT, eventually};
use serde_json::Value;
use std::fs;
#[cfg(unix)]
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

/// A temporary directory.
struct TempDir(PathBuf);

impl TempDir {
    fn new(test: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("rgroups-{}-{test}", std::process::id()));
        fs::create_dir_all(&dir).expect("created");
        Self(dir)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().expect("UTF-8").to_owned()
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn store(net: &Net, action: &str, args: &[&str]) -> CommandOutput {
    net.start_subcommand(&["store", action], "S", args).wait(TIMEOUT)
}

fn counter(net: &Net, args: &[&str]) -> CommandOutput {
    net.start("counter", "C", &[&["tickets"], args].concat()).wait(TIMEOUT)
}

fn increment(net: &Net) -> Value {
    counter(net, &["add"]).object("counter")["value"].clone()
}

fn put_colour(net: &Net, colour: &str) {
    let ended = net.start("map", "M", &["m", "put", "colour", colour]).wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

fn colour(net: &Net) -> Value {
    net.start("map", "M", &["m", "get", "colour"]).wait(TIMEOUT).object("value")["value"].clone()
}

/// Acquires and releases a lock, and returns its fencing token.
fn token(net: &Net) -> u64 {
    let args = ["l", "--", "printenv", "RGROUPS_LOCK_TOKEN"];
    let ended = net.start_subcommand(&["lock", "run"], "L", &args).wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout[0].parse().expect("a token")
}

fn assert_fails(ended: &CommandOutput, exit_code: i32, code: &str, text: &str) {
    assert_eq!(ended.code, Some(exit_code), "{ended:?}");
    assert!(ended.stderr.contains(&format!("error[{code}]")), "{ended:?}");
    assert!(error(ended).contains(text), "{text:?} is not in {ended:?}");
}

#[test]
fn invalid_node_options_are_rejected() {
    for options in
        [&[][..], &["--voters=0"], &["--voters=16"], &["--voters=3", "--founders=1", "--founder=A"]]
    {
        let ended = RGROUPS.run(&[&["node", "demo"], options].concat());
        assert_eq!(ended.code, Some(2), "{options:?}: {ended:?}");
    }
    let ended = Net::udp(RGROUPS).start("node", "N", &["--voters=1", "--founders=2"]).wait(TIMEOUT);
    assert_fails(&ended, 4, "RG0922", "2 founders");
}

#[test]
fn commands_wait_for_a_replica_until_their_timeout() {
    let commands: [(&[&str], &[&str]); 4] = [
        (&["lock", "run"], &["l", "--timeout=60s", "--", "true"]),
        (&["counter"], &["c", "add", "--timeout=60s"]),
        (&["map"], &["m", "list", "--timeout=60s"]),
        (&["store", "list"], &["--timeout=60s"]),
    ];
    let net = Net::udp(RGROUPS);
    let mut other = net.start("chat", "B", &[]);
    other.view(TIMEOUT, &["B"]);
    let started = commands.map(|(words, args)| net.start_subcommand(words, "A", args));
    // This exceeds the wait of a join and the default search together.
    std::thread::sleep(std::time::Duration::from_secs(8));
    let _node = node(&net, "N", "1", &[]);
    for command in started {
        let ended = command.wait(TIMEOUT);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
}

#[test]
fn commands_without_a_replica_say_how_to_start_one() {
    let commands: [(&[&str], &[&str], i32); 6] = [
        (&["lock", "run"], &["l", "--", "true"], 123),
        (&["lock", "status"], &["l"], 4),
        (&["counter"], &["c", "get"], 4),
        (&["map"], &["m", "list"], 4),
        (&["store", "status"], &[], 4),
        (&["store", "recover"], &[], 4),
    ];
    let net = Net::udp(RGROUPS);
    let started =
        commands.map(|(words, args, code)| (net.start_subcommand(words, "A", args), code));
    for (command, code) in started {
        let ended = command.wait(TIMEOUT);
        assert_fails(&ended, code, "RG0921", "`rgroups node CLUSTER --voters N`");
    }
}

#[test]
fn store_is_founded_only_by_the_named_founders() {
    let net = Net::udp(RGROUPS);
    let start = |name| node(&net, name, "2", &["--founder=A", "--founder=B"]);
    let _early = [start("A"), start("X")];
    let founding = store(&net, "status", &[]);
    assert_eq!(founding.code, Some(6), "{founding:?}");
    assert_eq!(founding.object("store")["availability"], "founding");
    await_voters(&mut start("B"), &["A", "B"]);
}

#[test]
fn timeout_limits_the_wait_for_the_store() {
    let net = Net::udp(RGROUPS);
    let _only_founder = node(&net, "A", "2", &[]);
    let ended = store(&net, "voters", &["3", "--timeout=100ms"]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(format!("{ended:?}").contains("no result within 100ms"), "{ended:?}");
}

#[test]
fn nodes_hand_over_on_a_signal() {
    let net = Net::udp(RGROUPS);
    let [first, second, third] = three_nodes(&net);
    let mut standby = node(&net, "N4", "3", &[]);
    assert_eq!(increment(&net), 1);

    first.signal("TERM");
    assert_eq!(first.wait(TIMEOUT).code, Some(143));
    await_voters(&mut standby, &["N2", "N3", "N4"]);
    assert_eq!(increment(&net), 2);

    // Without a standby, a voter in memory gives up its seat.
    for node in [second, third] {
        node.signal("INT");
        assert_eq!(node.wait(TIMEOUT).code, Some(130));
    }
    assert_eq!(await_voters(&mut standby, &["N4"])["state_losses"], 0);
    assert_eq!(increment(&net), 3);
}

#[test]
fn voters_are_shown_and_their_number_is_changed() {
    let net = Net::udp(RGROUPS);
    let _first = node(&net, "N1", "1", &["--zone=west", "--host-id=h1"]);
    let mut second = node(&net, "N2", "1", &[]);
    let args: Vec<&str> = ["store", "status", "demo"].into_iter().chain(net.options()).collect();
    let shown = RGROUPS.run(&args);
    assert_eq!(shown.code, Some(0), "{shown:?}");
    assert_eq!(shown.stdout[2..], ["voter N1: leader, in memory, zone west, host h1, lag 0"]);

    let changed = store(&net, "voters", &["2"]);
    assert_eq!(changed.code, Some(0), "{changed:?}");
    assert_eq!(changed.object("store")["target_voters"], 2);
    assert_eq!(changed.object("store")["voters"][0]["host"], "h1");
    await_voters(&mut second, &["N1", "N2"]);
}

#[test]
fn write_beyond_the_quota_is_refused() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &["--quota=5000"]);
    let ended = net.start("map", "M", &["m", "put", "k", &"x".repeat(6_000)]).wait(TIMEOUT);
    assert_fails(&ended, 1, "RG0926", "quota");
}

#[test]
fn backup_restores_into_a_new_cluster_with_increasing_tokens() {
    let dir = TempDir::new("backup");
    let file = dir.path("demo.backup");
    let old = Net::udp(RGROUPS);
    let old_node = node(&old, "N", "1", &[]);
    put_colour(&old, "blue");
    let old_token = token(&old);
    let backup = store(&old, "backup", &[&file]).object("backup");
    assert_eq!(backup["member"], "N");
    #[cfg(unix)]
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    // A failed backup keeps the previous file, and leaves no temporary one.
    assert_eq!(store(&old, "backup", &[&file, "--retired=N"]).code, Some(1));
    assert_eq!(fs::read_dir(&dir.0).unwrap().count(), 1);
    drop(old_node);

    let new = Net::udp(RGROUPS);
    let mut nodes = three_nodes(&new);
    let restored = store(&new, "restore", &[&file]).object("restore");
    assert_ne!(restored["id"], backup["id"]);
    nodes[0].find(TIMEOUT, |v| v["id"] == restored["id"]);
    await_voters(&mut nodes[0], &["N1", "N2", "N3"]);
    assert_eq!(colour(&new), "blue");
    assert!(token(&new) > old_token);

    put_colour(&new, "red");
    assert_fails(&store(&new, "restore", &[&file]), 1, "RG0927", "replace");
    assert_eq!(colour(&new), "red");
    assert_eq!(store(&new, "restore", &[&file, "--replace"]).code, Some(0));
    assert_eq!(colour(&new), "blue");
    let retired = store(&new, "backup", &[&file, "--retired=N1"]).object("backup");
    assert_eq!(retired["id"], restored["id"]);
}

#[test]
fn objects_are_listed_as_text_and_json() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    put_colour(&net, "blue");
    assert_eq!(increment(&net), 1);
    // The listing runs while the lock is held.
    let mut args = vec!["a\tb", "--", RGROUPS.path, "store", "list", "demo"];
    args.extend(net.options());
    let shown = net.start_subcommand(&["lock", "run"], "L", &args).wait(TIMEOUT);
    assert_eq!(shown.stdout[..2], ["map m: 1 entry", "counter tickets: 1"], "{shown:?}");
    assert!(shown.stdout[2].starts_with("lock a\\tb: held by L for "), "{shown:?}");

    for filter in ["counters", "--prefix=t"] {
        let objects = store(&net, "list", &[filter]).objects();
        let [only] = &objects[..] else { panic!("{objects:?}") };
        assert!(only["kind"] == "counter" && only["name"] == "tickets" && only["value"] == 1);
    }
}

#[test]
fn crashed_holder_is_listed_as_a_former_member() {
    let net = Net::udp(RGROUPS);
    let mut voter = net.start("node", "N", &["--voters=1", "--lease=20s"]);
    await_voters(&mut voter, &["N"]);
    let args = ["l", "--lease=20s", "--", "sleep", "120"];
    let mut holder = net.start_subcommand(&["lock", "run"], "L", &args);
    let list: Vec<&str> = ["store", "list", "demo"].into_iter().chain(net.options()).collect();
    let shows = |text: &str| RGROUPS.run(&list).stdout.iter().any(|line| line.contains(text));
    assert!(eventually(TIMEOUT * 2, || shows("held by L for ")));
    holder.kill();
    assert!(eventually(TIMEOUT, || shows("held by former member ")));
}

/// Returns a `store` command with JSON output whose file is `-`.
fn piped(net: &Net, action: &str) -> Command {
    let mut command = Command::new(RGROUPS.path);
    command.env_remove("RGROUPS_KEY_FILE");
    command.args(["--json", "store", action, "demo", "-"]).args(net.options());
    command
}

#[test]
fn backup_passes_through_standard_streams_and_is_inspected_offline() {
    let (net, dir) = (Net::udp(RGROUPS), TempDir::new("streams"));
    let _node = node(&net, "N", "1", &[]);
    put_colour(&net, "blue");
    let backup = piped(&net, "backup").output().unwrap();
    assert!(backup.status.success(), "{backup:?}");
    put_colour(&net, "red");
    assert_eq!(increment(&net), 1);

    let file = dir.path("demo.backup");
    let inspect = |bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        RGROUPS.run(&["--json", "store", "inspect", &file, "--list"])
    };
    let truncated = inspect(&backup.stdout[..backup.stdout.len() - 1]);
    assert!(truncated.code == Some(1) && error(&truncated).contains("truncated"), "{truncated:?}");
    let intact = inspect(&backup.stdout);
    let summary = intact.object("inspect");
    assert!(summary["maps"] == 1 && summary["entries"] == 1 && summary["counters"] == 0);
    assert!(String::from_utf8_lossy(&backup.stderr).contains(&summary["id"].to_string()));
    assert_eq!(intact.object("object")["name"], "m");

    let input = fs::File::open(&file).unwrap();
    let restore = piped(&net, "restore").arg("--replace").stdin(input).output().unwrap();
    assert!(restore.status.success(), "{restore:?}");
    assert_eq!(colour(&net), "blue");
    assert_fails(&counter(&net, &["add"]), 1, "RG0923", "tickets");
    assert_eq!(store(&net, "allow-new-counters", &[]).code, Some(0));
    assert_eq!(increment(&net), 1);
}

#[test]
fn timeout_ends_a_restore_whose_input_stalls() {
    let net = Net::udp(RGROUPS);
    let _node = node(&net, "N", "1", &[]);
    let mut restore = net.start_subcommand(&["store", "restore"], "S", &["-", "--timeout=500ms"]);
    assert!(eventually(TIMEOUT, || !restore.is_running()));
    assert!(error(&restore.wait(TIMEOUT)).contains("no result within 500ms"));
}

#[test]
fn backup_of_a_minority_needs_an_option() {
    let (net, dir) = (Net::udp(RGROUPS), TempDir::new("stale"));
    let [mut first, mut second] = ["N1", "N2"].map(|name| node(&net, name, "2", &[]));
    put_colour(&net, "blue");
    await_voters(&mut first, &["N1", "N2"]);
    second.kill();
    first.find(TIMEOUT, |v| v["availability"] == "no_quorum");
    let file = dir.path("demo.backup");
    let refused = store(&net, "backup", &[&file]);
    assert_fails(&refused, 6, "RG0921", "N2");
    assert!(refused.stderr.contains("--allow-stale"), "{refused:?}");
    assert_eq!(fs::read_dir(&dir.0).unwrap().count(), 0);
    assert_eq!(store(&net, "backup", &[&file, "--allow-stale"]).code, Some(0));
}

#[test]
fn recover_continues_from_the_surviving_copy() {
    let net = Net::udp(RGROUPS);
    let [mut first, mut second, mut third] = three_nodes(&net);
    put_colour(&net, "blue");
    assert_eq!(increment(&net), 1);
    let old_token = token(&net);
    assert_fails(&store(&net, "recover", &[]), 1, "RG0927", "majority");

    second.kill();
    third.kill();
    first.find(TIMEOUT, |v| v["availability"] == "no_quorum");
    assert_eq!(store(&net, "status", &[]).code, Some(6));
    let refused = counter(&net, &["add", "--timeout=500ms"]);
    for missing in ["N2", "N3"] {
        assert_fails(&refused, 1, "RG0921", missing);
    }
    assert_fails(&refused, 1, "RG0921", "); wait for the missing voters");

    let recovered = store(&net, "recover", &[]);
    assert_eq!(recovered.object("recover")["member"], "N1");
    assert!(recovered.stderr.contains("acknowledged writes may be lost"), "{recovered:?}");
    first.find(TIMEOUT, |v| v["availability"] == "available" && v["state_losses"] == 1);
    assert_eq!(colour(&net), "blue");
    assert!(token(&net) > old_token);
    assert_fails(&counter(&net, &["add"]), 1, "RG0923", "tickets");
    assert_eq!(counter(&net, &["set", "10"]).code, Some(0));
    assert_eq!(increment(&net), 11);
}

#[test]
fn survivor_recovers_by_itself_on_request_and_warns() {
    let net = Net::udp(RGROUPS);
    let names = ["N1", "N2"];
    let [mut first, mut second] = names.map(|name| node(&net, name, "2", &["--recover-after=5s"]));
    await_voters(&mut second, &names);
    put_colour(&net, "blue");
    second.kill();
    first.find(TIMEOUT * 2, |v| v["availability"] == "available" && v["state_losses"] == 1);
    assert_eq!(colour(&net), "blue");
    for code in ["RG0921", "RG0928", "RG0923"] {
        let is_logged = eventually(TIMEOUT, || first.stderr().contains(code));
        assert!(is_logged, "no {code} in {}", first.stderr());
    }
}

#[test]
fn killing_all_durable_voters_keeps_the_data() {
    let (net, dir) = (Net::udp(RGROUPS), TempDir::new("durable"));
    let names = ["N1", "N2", "N3"];
    let start = || names.map(|name| node(&net, name, "3", &["--data-dir", &dir.path(name)]));
    let mut nodes = start();
    let before = await_voters(&mut nodes[2], &names);
    let old_token = token(&net);
    put_colour(&net, "blue");
    assert_eq!(increment(&net), 1);
    for node in &mut nodes {
        node.kill();
    }

    let mut nodes = start();
    let after = await_voters(&mut nodes[2], &names);
    assert_eq!((&after["id"], after["state_losses"].as_u64()), (&before["id"], Some(0)));
    assert_eq!(colour(&net), "blue");
    assert_eq!(increment(&net), 2);
    assert!(token(&net) > old_token);
}

#[test]
fn conflict_is_reported_and_resolved() {
    let (net, dir) = (Net::udp(RGROUPS), TempDir::new("conflict"));
    let start = |name| node(&net, name, "1", &["--data-dir", &dir.path(name)]);
    let [blue, red] = ["blue", "red"].map(|name| {
        let mut node = start(name);
        put_colour(&net, name);
        await_voters(&mut node, &[name])["id"].as_str().expect("an id").to_owned()
    });
    let [mut kept, mut retired] = ["blue", "red"].map(start);
    kept.find(TIMEOUT, |v| v["conflict"][1]["id"] == *red);

    let shown = store(&net, "status", &[]);
    let status = shown.object("store");
    assert_eq!((shown.code, status["availability"].as_str()), (Some(6), Some("conflict")));
    assert_eq!(status["conflict"][0]["id"], *blue);
    assert!(status["conflict"][1]["bytes"].as_u64() > Some(0), "{status}");
    assert_fails(&counter(&net, &["add"]), 1, "RG0940", "rgroups store resolve");
    assert!(eventually(TIMEOUT, || kept.stderr().contains("RG0940")), "{}", kept.stderr());

    let selected = net.start("map", "M", &["m", "get", "colour", "--store-id", &red]).wait(TIMEOUT);
    assert_eq!(selected.object("value")["value"], "red");
    let backup = store(&net, "backup", &[&dir.path("backup"), "--store-id", &red]);
    assert_eq!(backup.object("backup")["id"], *red);
    assert_eq!(store(&net, "status", &["--store-id", &red[..red.len() - 1]]).code, Some(2));

    let resolved = store(&net, "resolve", &["--keep", &blue, "--retire", &red]);
    assert_eq!(resolved.object("resolve")["retired"], *red);
    retired.find(TIMEOUT, |v| v["id"] == *blue && v["state_losses"] == 1);
    assert_eq!(colour(&net), "blue");
    assert!(dir.0.join(format!("red/retired-{red}.backup")).exists());
}

#[test]
fn locked_foreign_and_corrupt_directories_are_refused() {
    let (net, dir) = (Net::udp(RGROUPS), TempDir::new("refused"));
    let data = dir.path("data");
    let assert_refused = |cluster, reason| {
        let args = ["--json", "node", cluster, "--voters=1", LEASE, "--data-dir", &data];
        let args: Vec<&str> = args.into_iter().chain(net.options()).collect();
        let ended = RGROUPS.start(&args).wait(TIMEOUT);
        assert_fails(&ended, 4, "RG0922", reason);
        assert!(error(&ended).contains(&data), "{ended:?}");
    };
    let owner = node(&net, "N", "1", &["--data-dir", &data]);
    put_colour(&net, "blue");
    assert_refused("demo", "locked");
    drop(owner);
    assert_refused("other", "\"demo\"");

    let owner = node(&net, "N", "1", &["--data-dir", &data]);
    assert_eq!(colour(&net), "blue", "the refused nodes have changed nothing");
    drop(owner);
    for entry in fs::read_dir(&data).unwrap() {
        fs::write(entry.unwrap().path(), [0x55; 8192]).unwrap();
    }
    assert_refused("demo", "corrupt");
}

#[test]
fn variable_pins_a_node_unless_it_is_empty_or_overridden() {
    let (net, dir) = (Net::udp(RGROUPS), TempDir::new("variable"));
    let data = dir.path("data");
    let start = |pin: &str, extra_args: &[&str]| {
        let mut args = vec!["--json", "node", "demo", "-n", "N", "--voters=1", LEASE];
        args.extend(["--data-dir", data.as_str()]);
        args.extend(net.options());
        args.extend_from_slice(extra_args);
        RGROUPS.start_with_env(&args, &[("RGROUPS_STORE_ID", pin)])
    };
    let mut founder = start("", &[]);
    let id = await_voters(&mut founder, &["N"])["id"].as_str().expect("an id").to_owned();
    put_colour(&net, "blue");
    drop(founder);

    let other = "6640f1c2a9b3e-5f0c21d7";
    assert_fails(&start(other, &[]).wait(TIMEOUT), 4, "RG0922", other);
    assert_fails(&start("shop", &[]).wait(TIMEOUT), 4, "RG0922", "RGROUPS_STORE_ID");
    let mut overridden = start(other, &["--store-id", id.as_str()]);
    assert_eq!(await_voters(&mut overridden, &["N"])["id"], id.as_str());
}
