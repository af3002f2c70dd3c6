//! Discovery options and log output of a joining member.
//!
//! RG0302 is the notice that a member found no group and founded its own.

use crate::RGROUPS;
use rgroups_test_support::{Net, TIMEOUT, eventually};

#[test]
fn founded_event_describes_discovery() {
    let net = Net::tcp(RGROUPS);
    let mut args = vec!["recv", "demo", "--for=1ms", "-n", "A"];
    args.extend(net.options());
    let ended = RGROUPS.start_with_env(&args, &[("RGROUPS_LOG", "info")]).wait(TIMEOUT);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let note = ended.stderr.lines().find(|l| l.contains("RG0302")).expect(&ended.stderr);
    assert!(note.contains("asked at 127.0.0.1:") && note.contains("no response"), "{note}");
}

#[test]
fn hosts_may_be_names_and_select_tcp() {
    let net = Net::tcp(RGROUPS);
    let mut first = net.start("chat", "A", &[]);
    first.view(TIMEOUT, &["A"]);
    let hosts = net.options().find(|o| o.starts_with("--hosts")).unwrap();
    let hosts = hosts.replace("127.0.0.1", "localhost");
    let args = ["--json", "chat", "demo", "-n", "B", &hosts].into_iter().chain(net.settings());
    RGROUPS.start(&args.collect::<Vec<_>>()).view(TIMEOUT, &["A", "B"]);

    let ignored = RGROUPS.run(&["chat", "demo", "--transport=udp", &hosts]);
    assert_eq!(ignored.code, Some(2), "{ignored:?}");
    assert!(ignored.stderr.contains("--transport tcp"), "{ignored:?}");
}

#[test]
fn signal_interrupts_a_join() {
    // Discovery cannot use this directory, so the member never founds a group.
    let options =
        "--discovery=file:///dev/null/x --insecure -DTCP.bind_addr=127.0.0.1 -DTCP.bind_port=0";
    let file = format!("{}/interrupted", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&file, "state").unwrap();
    for command in [
        "chat demo",
        "recv demo",
        "send demo",
        "request demo m --data=1",
        "serve demo m -- cat",
        "state get demo FILE",
        "state put demo FILE",
        "lock run demo job -- true",
        "counter demo orders get",
        "map demo stock get apple",
        "node demo --voters=1",
        "evict demo A",
        "store status demo",
    ] {
        let line = command.replace("demo", &format!("demo {options}"));
        let args: Vec<&str> =
            line.split(' ').map(|arg| if arg == "FILE" { &file } else { arg }).collect();
        let member = RGROUPS.start(&args);
        assert!(eventually(TIMEOUT, || member.stderr().contains("/dev/null/x")), "{command}");
        member.signal("INT");
        let ended = member.wait(TIMEOUT);
        assert_eq!(ended.code, Some(130), "{command}: {ended:?}");
        assert!(ended.stderr.contains("interrupted the join"), "{command}: {ended:?}");
    }
}

#[test]
fn invalid_log_filter_is_a_usage_error() {
    let ended = RGROUPS.run(&["version", "--log=rgroups=loud"]);
    assert!(ended.code == Some(2) && ended.stderr.contains("--log"), "{ended:?}");
}
