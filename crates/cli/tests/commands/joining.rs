//! Log output of a joining member.
//!
//! `Net` holds transport settings that isolate a test's group, and starts `rgroups` subcommands in
//! it. A `Proc` is such a process: `find` waits for a matching line of its JSON output, and `view`
//! for a view of the given members. RG0302 is the notice that a member found no group and founded
//! its own.

use crate::common;

use common::{Net, Proc, TIMEOUT};

#[test]
fn founded_event_describes_discovery() {
    let net = Net::tcp();
    let mut args = vec!["view", "demo", "-n", "A"];
    args.extend(net.options());
    let view = Proc::start_with_env(&args, &[("RGROUPS_LOG", "info")]).wait(TIMEOUT);
    assert_eq!(view.code, Some(0), "{}", view.stderr);
    let note = view.stderr.lines().find(|l| l.contains("RG0302")).expect(&view.stderr);
    assert!(note.contains("asked at 127.0.0.1:") && note.contains("no response"), "{note}");
}
