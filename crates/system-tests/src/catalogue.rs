//! The requirements, in four groups: S0 flow control, S1 per-sender flush, S2 digests and S4
//! synchronous messages.

/// Returns an error for each requirement without a test, and for each reference to an unknown
/// requirement or test.
pub fn errors(tests: &[(&'static str, &'static [&'static str])]) -> Vec<String> {
    let known = |id: &str| REQUIREMENTS.iter().any(|(known, _)| *known == id);
    let covered = |id: &str| tests.iter().any(|(_, ids)| ids.contains(&id));
    let named = |name: &str| tests.iter().any(|(test, _)| *test == name);
    let uncovered = REQUIREMENTS.iter().filter(|(id, _)| !covered(id));
    let mut all: Vec<String> = uncovered.map(|(id, _)| format!("{id} has no test")).collect();
    let ids = tests.iter().flat_map(|(_, ids)| *ids);
    all.extend(ids.filter(|id| !known(id)).map(|id| format!("unknown requirement {id}")));
    let of_experiments = EXPERIMENTS.iter().flat_map(|e| e.tests);
    all.extend(of_experiments.filter(|n| !named(n)).map(|n| format!("unknown test {n}")));
    all
}

/// The id and description of each requirement.
pub const REQUIREMENTS: &[(&str, &str)] = &[
    ("S0-1", "the send rate follows the receivers' consumption, and no message is lost to overrun"),
    ("S0-2", "credit is measured in bytes, and both sides start with the same amount"),
    ("S0-3", "the sender subtracts the bytes it sends from its credit"),
    ("S0-4", "the receiver counts consumed bytes, not queued bytes"),
    ("S0-5", "receivers replenish credit at the threshold"),
    ("S0-6", "a sender without credit blocks, but never deadlocks"),
    ("S0-7", "the FC element and its attributes are accepted"),
    ("S0-8", "`max_credits` of any size works; credit above the memory budget causes a warning"),
    ("S0-9", "`min_credits` is an absolute threshold"),
    ("S0-10", "`min_threshold` overrides `min_credits`"),
    ("S0-11", "`min_block_time`: the sender requests credit after blocking for 5 s"),
    ("S0-12", "credit is requested from exactly the members whose credit is exhausted"),
    ("S0-13", "requests repeat until all have responded, and gain no credit for unconsumed bytes"),
    ("S0-14", "flow control can be omitted if all calls are synchronous"),
    ("S0-15", "flow control works over TCP"),
    ("S0-16", "multicasts are throttled to the slowest receiver"),
    ("S0-17", "connections open on demand, and the sender is also a receiver"),
    ("S0-18", "fast peers' socket buffers do not let the sender run ahead"),
    ("S0-19", "without flow control, the sender runs ahead (negative control)"),
    ("S0-20", "broken connections lose no message"),
    ("S0-21", "all members retain messages and retransmit them after the sender has crashed"),
    ("S0-22", "messages that all members have delivered are purged"),
    ("S0-23", "stability rounds are triggered by time"),
    ("S0-24", "stability rounds are triggered by volume"),
    ("S0-25", "a slow member delays purging within a memory bound, and is named"),
    ("S0-26", "a member that stops reading does not block the others"),
    (
        "S1-1",
        "after a flush, every member has all earlier messages of all senders, at a known cost",
    ),
    ("S1-2", "the coordinator knows which members have a view, without waiting for stability"),
    ("S1-3", "the loss of a sender's last message is detected"),
    ("S1-4", "stability detects that loss at the latest"),
    ("S1-5", "a message can request acknowledgement"),
    ("S1-6", "such a message is retransmitted until all receivers have acknowledged it"),
    ("S1-7", "crashed and departed members are no longer awaited, but suspects are"),
    ("S1-8", "closing the channel ends the wait with a distinct outcome"),
    ("S1-9", "an acknowledgement is matched only to its own message"),
    ("S1-10", "each send has its own timeout, which reports the missing members"),
    ("S1-11", "a receiver requests missing messages immediately"),
    ("S1-12", "an acknowledgement can wait for the sender's earlier messages"),
    ("S1-13", "a member that has acknowledged contiguously has all earlier messages"),
    ("S1-14", "synchronous sends work for unicasts"),
    ("S1-15", "synchronous sends work for a subset of the members"),
    ("S2-1", "a digest of another view is recognised and discarded"),
    ("S2-2", "in a merge, each coordinator has the digest of all its members"),
    ("S2-3", "each member responds with only its own digest entry"),
    ("S2-4", "such a response is not interpreted against a view"),
    ("S2-5", "the digest of a state survives a concurrent join"),
    ("S2-6", "the digest of a state survives a concurrent leave"),
    ("S2-7", "reference digests and full digests are distinct types"),
    ("S2-8", "full digests are not retained, except by the coordinator for stability"),
    ("S2-9", "a join sends no digest to existing members"),
    ("S2-10", "a joining member gets the view and a self-contained digest"),
    ("S2-11", "stability reports are reference digests"),
    ("S2-12", "a state comes with a full digest"),
    ("S2-13", "merge digests of single members are full digests"),
    ("S2-14", "merge responses are self-contained"),
    ("S2-15", "a merged view carries a digest that refers to that view"),
    ("S2-16", "regular views carry no digest"),
    ("S2-17", "each kind of digest is counted when sent"),
    ("S2-18", "stability reports are compact"),
    ("S2-19", "a report is interpreted only against the view that it names"),
    ("S2-20", "equal entries are encoded once"),
    ("S2-21", "digests do not increase memory consumption"),
    ("S2-22", "members purge up to the minimum delivered and repair up to the maximum received"),
    (
        "S4-1",
        "a synchronous send ends acknowledged, timed out or closed, and lists departed members",
    ),
    ("S4-2", "a synchronous send covers all earlier messages of its sender"),
    ("S4-3", "each message selects acknowledgement on reception or on delivery"),
    ("S4-4", "reception is arrival in the receiver's window"),
    ("S4-5", "delivery is consumption by the application, and a failure to consume is reported"),
    ("S4-6", "a lost last message does not end the wait"),
    ("S4-7", "the wait does not depend on stability"),
    ("S4-8", "a per-sender flush follows the four steps of S1-5 to S1-10"),
    ("S4-9", "a synchronous send works with or without a timeout"),
    ("S4-10", "gaps are requested, and acknowledgements optionally wait for their repair"),
];

/// An experiment with JGroups 5.5.6, and the outcome of the same scenario with rgroups.
#[derive(Debug)]
pub struct Experiment {
    /// The id, such as `X1`.
    pub id: &'static str,
    /// The conditions of the experiment.
    pub scenario: &'static str,
    /// The recorded behaviour of JGroups.
    pub jgroups: &'static str,
    /// The behaviour of rgroups, as asserted by `tests`.
    pub rgroups: &'static str,
    /// The names of the tests that repeat the experiment.
    pub tests: &'static [&'static str],
}

/// The experiments. The id X3 is unused.
pub const EXPERIMENTS: &[Experiment] = &[
    Experiment {
        id: "X1",
        scenario: "synchronous multicast without a timeout, all traffic dropped",
        jgroups: "returns normally after 1.85 s; no receiver has the message",
        rgroups: "still waits after 600 s, and completes when the network recovers",
        tests: &["total_loss_never_reports_success"],
    },
    Experiment {
        id: "X2",
        scenario: "synchronous unicast, all traffic dropped",
        jgroups: "returns normally after 0 ms",
        rgroups: "times out after 5 s and reports the receiver as missing",
        tests: &["lost_sync_unicast_times_out"],
    },
    Experiment {
        id: "X4",
        scenario: "lost messages, followed by a synchronous out-of-band message",
        jgroups: "returns after 8 ms; the receiver has only the last message",
        rgroups: "`OnContiguous` returns once the earlier messages have arrived, `OnReceive` within \
               a round trip",
        tests: &["contiguous_ack_of_oob_message_waits_for_earlier_ones"],
    },
    Experiment {
        id: "X5",
        scenario: "max_credits of 3,000,000,000",
        jgroups: "-1,294,967,296 credits; every unicast blocks forever, even the join response",
        rgroups: "joins and sends both ways; the balance is 3,000,000,000 minus the bytes sent",
        tests: &["max_credits_above_32_bit_signed_range_works"],
    },
    Experiment {
        id: "X6",
        scenario: "synchronous send with a timeout of 3 s that flow control does not admit",
        jgroups: "returns normally after 5.0 s; the receiver has nothing",
        rgroups: "fails after 3 s and names the blocking member; the message is never sent",
        tests: &[
            "a_message_that_was_never_admitted_is_not_sent",
            "sync_send_without_credit_times_out_as_not_sent",
        ],
    },
    Experiment {
        id: "X7",
        scenario: "1,000,000 credits, threshold 0.2: 700,000 bytes, then 500,000, unfragmented",
        jgroups: "the second send blocks forever and requests no credit",
        rgroups: "both are delivered",
        tests: &["insufficient_remaining_credit_does_not_deadlock"],
    },
    Experiment {
        id: "X8",
        scenario: "a digest of 10, 100, 500 members on the wire",
        jgroups: "222, 2,202, 11,002 bytes in every report",
        rgroups: "at most 6 bytes per changed member and 1 per unchanged member \
               (docs/internals/reliability.md)",
        tests: &["bytes_on_the_wire"],
    },
];
