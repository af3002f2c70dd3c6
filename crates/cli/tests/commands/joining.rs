//! Log output of a joining member.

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
