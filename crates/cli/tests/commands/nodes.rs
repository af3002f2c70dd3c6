//! Helpers for tests that need `rgroups node` processes.

use crate::common::{CommandOutput, Net, Proc, TIMEOUT};

/// A short lease, because a new group waits for one before its first grant.
pub(crate) const LEASE: &str = "--lease=2s";

/// Starts a node with this `--quorum`, and waits for its ready line.
pub(crate) fn node(net: &Net, name: &str, quorum: &str, extra_args: &[&str]) -> Proc {
    let mut node = net.start("node", name, &[&["--quorum", quorum, LEASE], extra_args].concat());
    node.find(TIMEOUT, |v| v["type"] == "ready");
    node
}

/// Starts the nodes N1, N2 and N3 with a quorum of 2.
pub(crate) fn three_nodes(net: &Net) -> [Proc; 3] {
    ["N1", "N2", "N3"].map(|name| node(net, name, "2", &[]))
}

/// Returns the message of the error that a command printed as JSON.
pub(crate) fn error(ended: &CommandOutput) -> String {
    let object = ended.objects().into_iter().find(|o| o["error"].is_object());
    let object = object.unwrap_or_else(|| panic!("no error in {ended:?}"));
    object["error"]["message"].as_str().expect("a string").to_owned()
}
