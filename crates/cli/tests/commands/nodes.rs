//! Helpers for tests that need `rgroups node` processes.

use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT};
use serde_json::Value;

/// A short lease, because a new store waits for one before its first grant.
pub(crate) const LEASE: &str = "--lease=2s";

/// Starts a node with this `--voters`, and waits for its ready line.
pub(crate) fn node(net: &Net, name: &str, voters: &str, extra_args: &[&str]) -> Proc {
    let mut node = net.start("node", name, &[&["--voters", voters, LEASE], extra_args].concat());
    node.find(TIMEOUT, |v| v["type"] == "ready");
    node
}

/// Starts the nodes N1, N2 and N3, and waits until they are the voters.
pub(crate) fn three_nodes(net: &Net) -> [Proc; 3] {
    let mut nodes = ["N1", "N2", "N3"].map(|name| node(net, name, "3", &[]));
    await_voters(&mut nodes[2], &["N1", "N2", "N3"]);
    nodes
}

/// Waits until a node finds the store available with exactly these voters, all of them reachable.
pub(crate) fn await_voters(node: &mut Proc, names: &[&str]) -> Value {
    let is_wanted = |status: &Value| {
        let voters = status["voters"].as_array().map_or(&[][..], Vec::as_slice);
        let has =
            |name: &&str| voters.iter().any(|v| v["name"] == *name && v["is_reachable"] == true);
        status["availability"] == "available"
            && voters.len() == names.len()
            && names.iter().all(has)
    };
    node.find(TIMEOUT, is_wanted).1
}

/// Returns the message of the error that a command printed as JSON.
pub(crate) fn error(ended: &CommandOutput) -> String {
    let object = ended.objects().into_iter().find(|o| o["error"].is_object());
    let object = object.unwrap_or_else(|| panic!("no error in {ended:?}"));
    object["error"]["message"].as_str().expect("a string").to_owned()
}
