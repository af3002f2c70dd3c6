//! Flow control between members with different `max_credits`.

use crate::peer::Peer;
use crate::test_group::TestGroup;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time that a JGroups sender waits before it requests credit (`max_block_time` of MFC and UFC).
const MAX_BLOCK_TIME: Duration = Duration::from_millis(500);

const LOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// A load that needs many replenishments: 20 MB of multicasts and 20 MB of unicasts.
const MESSAGES: u64 = 5_000;
const SIZE: u64 = 4_000;

/// A JGroups sender waits for `max_block_time` (500 ms) before it requests credit. With less credit
/// than the rgroups receiver assumes, it runs out before the receiver's threshold for granting more
/// is reached. It stalls once, and the receiver then adapts its threshold to the sender.
#[test]
#[ignore = "needs JGroups"]
fn java_sender_with_less_credit_stalls_only_initially() {
    for transport in ["udp", "tcp"] {
        let (java, rust) = pair(transport, 2_000_000, 4_000_000);
        load(&java, &rust, 1);
        let before = credit_request_counts(&java);
        for round in 2..5 {
            load(&java, &rust, round);
        }
        assert_eq!(credit_request_counts(&java), before, "the sender requested credit again");
    }
}

/// A JGroups receiver never adapts its threshold for granting credit to a sender with less credit,
/// but it grants whatever is requested. The rgroups sender avoids repeated stalls by requesting
/// credit as soon as it blocks.
#[test]
#[ignore = "needs JGroups"]
fn rust_sender_with_less_credit_stalls_only_initially() {
    for transport in ["udp", "tcp"] {
        let (java, rust) = pair(transport, 4_000_000, 2_000_000);
        load(&rust, &java, 1);
        let before = credit_waits(&rust);
        for round in 2..5 {
            load(&rust, &java, round);
        }
        for (protocol, (number, took)) in credit_waits(&rust) {
            let (first_number, first_took) = before[&protocol];
            let average = (took - first_took) / (number - first_number).max(1);
            let average = Duration::from_micros(average);
            println!("{transport}: {protocol} waited {average:?} on average, {number} times");
            assert!(
                average < MAX_BLOCK_TIME * 4 / 5,
                "{protocol} waits for {average:?} on average"
            );
        }
    }
}

/// The early credit requests of a sender with less credit must not defeat flow control.
#[test]
#[ignore = "needs JGroups"]
fn rust_sender_with_less_credit_blocks_on_a_stopped_consumer() {
    for transport in ["udp", "tcp"] {
        let (java, rust) = pair(transport, 4_000_000, 2_000_000);
        load(&rust, &java, 1);
        // Three times the sender's credit.
        let messages = 6_000_000 / SIZE;
        let load =
            BlockedLoad { stack: transport, messages, size: SIZE, wait: Duration::from_secs(12) };
        load.assert_blocks(&rust, &java, MESSAGES);
    }
}

/// More unicasts than flow control lets a member send to one that does not consume.
pub(crate) struct BlockedLoad {
    /// The name of the stack, for the failure message.
    pub(crate) stack: &'static str,
    pub(crate) messages: u64,
    /// Message size in bytes.
    pub(crate) size: u64,
    /// How long the consumer stops.
    pub(crate) wait: Duration,
}

impl BlockedLoad {
    /// Requires that `sender` blocks until `slow` resumes. `slow` has already received `earlier`
    /// unicasts from it.
    pub(crate) fn assert_blocks(&self, sender: &Peer, slow: &Peer, earlier: u64) {
        let command = format!("ucastn {} {} {}", slow.name, self.messages, self.size);
        let stream = format!("unicast {} {}", sender.name, earlier + self.messages);
        slow.request("pause");
        slow.send_line(&format!("expect {stream}"));
        sender.send_line(&command);
        let has_sent_all = sender.prints(&format!("^done {command}$"), self.wait);
        assert!(
            !has_sent_all,
            "{}: {} ignored {}, which does not consume",
            self.stack, sender.name, slow.name
        );
        slow.send_line("resume");
        sender.expect_any(&format!("^done {command}$"), LOAD_TIMEOUT);
        slow.expect_any(&format!("^got {stream} "), LOAD_TIMEOUT);
    }
}

/// Returns, by protocol, the number of waits for credit and their total duration in microseconds.
fn credit_waits(rust: &Peer) -> BTreeMap<String, (u64, u64)> {
    let reply = rust.request("credits");
    let lines = reply.iter().filter_map(|l| l.strip_prefix("credits "));
    lines
        .map(|l| {
            let w: Vec<&str> = l.split(' ').collect();
            let number = |w: &str| w.parse::<u64>().expect("a number");
            (w[0].to_owned(), (number(w[1]), number(w[1]) * number(w[2])))
        })
        .collect()
}

/// Starts a Java and a Rust member with these values of `max_credits`.
fn pair(transport: &'static str, java: u64, rust: u64) -> (Peer, Peer) {
    let world = TestGroup::new(transport);
    let credit_settings = |n: u64| ["MFC", "UFC"].map(|p| format!("{p}.max_credits={n}"));
    let [mfc, ufc] = credit_settings(java);
    let java = world.stock_java("J", 0, &[&mfc, &ufc]);
    java.expect_line("^joined");
    let [mfc, ufc] = credit_settings(rust);
    let rust = world.stock_rust("R", 1, &[&mfc, &ufc]);
    rust.expect_line("^view 1 J,R$");
    java.expect_line("^view 1 J,R$");
    (java, rust)
}

/// Sends one round of multicasts and unicasts, and waits until `to` has received them.
fn load(from: &Peer, to: &Peer, round: u64) {
    for kind in ["multicast", "unicast"] {
        to.send_line(&format!("expect {kind} {} {}", from.name, round * MESSAGES));
    }
    from.send_line(&format!("mcastn {MESSAGES} {SIZE}"));
    from.send_line(&format!("ucastn {} {MESSAGES} {SIZE}", to.name));
    for kind in ["multicast", "unicast"] {
        to.expect_any(&format!("^got {kind} {} {} ", from.name, round * MESSAGES), LOAD_TIMEOUT);
    }
}

/// Returns the Java member's counts of credit requests for MFC and UFC.
fn credit_request_counts(java: &Peer) -> Vec<String> {
    java.request("credits").into_iter().filter(|l| l.starts_with("credits ")).collect()
}
