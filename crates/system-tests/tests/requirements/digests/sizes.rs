//! The wire size of stability messages, compared with JGroups' encoding. Two real
//! members run in views of up to 2,000, and the test forges the other members' reports. This
//! command prints the sizes:
//!
//! ```text
//! cargo test -p rgroups-system-tests --test requirements bytes_on_the_wire -- --nocapture
//! ```

use super::isolated::{IsolatedMember, member_uuid, view_of};
use super::*;
use rgroups_core::protocols::stable::StableConfig;
use rgroups_core::types::attributes::ByteSize;
use rgroups_core::wire::{Encode, StablePayload};
use rgroups_core::{Digest, View};

crate::tests![
    bytes_on_the_wire => "S2-11", "S2-18", "S2-20";
    vector_of_mostly_equal_entries_is_compact => "S2-20";
];

/// The approximate number of messages that each forged member has sent.
const SENT: i64 = 100_000;

fn payload_of(m: &Message) -> StablePayload {
    let bytes = m.body.as_bytes().expect("a compact payload").clone();
    StablePayload::from_bytes(bytes).expect("a compact payload")
}

fn find_message_to(all: &[Message], kind: StableKind, to: u64) -> Option<&Message> {
    all.iter().find(|m| stable(m) == Some(kind) && m.dest == Some(member_uuid(to).into()))
}

/// Returns the size of the digest in JGroups' encoding, which includes each member's address.
fn jgroups_digest_len(view: &View, pairs: &[SeqnoPair]) -> usize {
    let all: Digest = view.members.iter().copied().zip(pairs.iter().copied()).collect();
    all.to_wire().encoded_len()
}

/// A view in which all members have delivered about 100,000 messages from each sender. Only the
/// coordinator and one other member are real.
struct Pair {
    view: std::sync::Arc<View>,
    coordinator: IsolatedMember,
    member: IsolatedMember,
    /// The digest entries, which are equal at all members.
    pairs: Vec<SeqnoPair>,
    /// The number and content of the last stability vector.
    vector: (u64, Vec<SeqnoPair>),
}

/// The sizes of the member's report and of the vector that it received in one round, in bytes.
struct RoundSizes {
    report: usize,
    vector: usize,
    /// Whether the report was complete instead of a delta.
    is_full_report: bool,
}

impl Pair {
    fn new(n: u64, sent: impl Fn(u64) -> i64) -> Self {
        let view = view_of(n);
        let pair = |m: u64| {
            // A member's own window starts at 0 and advances only when it sends.
            let delivered = if m <= 2 { 0 } else { sent(m) };
            SeqnoPair { delivered, received: delivered }
        };
        let pairs: Vec<SeqnoPair> = (1..=n).map(pair).collect();
        let digest: Digest = view.members.iter().copied().zip(pairs.iter().copied()).collect();
        let config = StableConfig { desired_avg_gossip: SECOND, max_bytes: ByteSize(0) };
        let member = |me| IsolatedMember::with_windows(me, &view, config.clone(), &digest);
        let (coordinator, member) = (member(1), member(2));
        let vector = (0, Vec::new());
        Self { view, coordinator, member, pairs, vector }
    }

    /// Delivers one more multicast from each `active` member and runs a stability round. The forged
    /// members send the same report as the real one.
    fn round(&mut self, active: impl Iterator<Item = u64>) -> RoundSizes {
        for m in active {
            let pair = &mut self.pairs[m as usize - 1];
            pair.delivered += 1;
            pair.received += 1;
            self.member.inject_multicast(member_uuid(m), pair.delivered);
            self.coordinator.inject_multicast(member_uuid(m), pair.delivered);
        }
        // Both members report within two seconds. Time does not advance elsewhere.
        self.member.sent();
        self.member.run(2 * SECOND);
        let sent = self.member.sent();
        let report =
            find_message_to(&sent, StableKind::Gossip, 1).expect("the member reports").clone();
        let changes = match payload_of(&report) {
            StablePayload::Report(changes) => changes,
            StablePayload::Vector { .. } => panic!("a report"),
        };
        let cost = (report.length(), changes.base() == 0);
        self.coordinator.run(2 * SECOND);
        for m in 2..=self.view.members.len() as u64 {
            self.coordinator.inject(member_uuid(m), report.clone());
        }
        let sent = self.coordinator.sent();
        let vectors = sent.iter().filter(|m| stable(m) == Some(StableKind::Stability)).count();
        assert_eq!(vectors, self.view.members.len() - 1, "one to each");
        let vector =
            find_message_to(&sent, StableKind::Stability, 2).expect("the member gets a vector");
        let StablePayload::Vector { number, changes } = payload_of(vector) else {
            panic!("a vector")
        };
        let base = (changes.base() != 0).then_some(self.vector.1.as_slice());
        let pairs = changes.apply(base, self.pairs.len()).expect("the base is the last vector");
        assert_eq!(pairs, self.pairs);
        self.vector = (number, pairs);
        self.member.inject(member_uuid(1), vector.clone());
        assert_eq!(self.member.gauge("num_kept_messages"), 0);
        RoundSizes { report: cost.0, vector: vector.length(), is_full_report: cost.1 }
    }
}

fn bytes_on_the_wire() {
    println!(
        "| members | JGroups' form | first report | first vector | 10 % active: report | vector | one active: report | vector |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for n in [10, 100, 500, 2_000] {
        let mut pair = Pair::new(n, |m| SENT + (m as i64 * 7_919) % 2_000);
        let java = jgroups_digest_len(&pair.view, &pair.pairs);
        let first = pair.round(std::iter::once(3));
        assert!(first.is_full_report, "the first report of a view must be complete");
        assert!(first.report as u64 <= 6 * n + 4, "{} for {n} members", first.report);
        let tenth = n / 10;
        let some = pair.round((0..tenth).map(|i| 3 + i * 10 % (n - 2)));
        let one = pair.round(std::iter::once(3));
        // Size in bytes of the payload's fixed fields: its kind, the number of the earlier vector
        // that the delta is relative to, and the member count.
        let head = 4;
        for (cost, active) in [(&some, tenth), (&one, 1)] {
            assert!(!cost.is_full_report);
            let most = head + 6 * active + (n - active);
            assert!(cost.report as u64 <= most, "{} above {most}", cost.report);
            assert!(cost.vector as u64 <= most + 2, "{} above {most}", cost.vector);
        }
        println!(
            "| {n} | {java} | {} | {} | {} | {} | {} | {} |",
            first.report, first.vector, some.report, some.vector, one.report, one.vector
        );
        if n == 100 {
            assert!(first.report <= 600 && java == 2_202 - 2 * 4, "{java}");
        }
    }
}

fn vector_of_mostly_equal_entries_is_compact() {
    let odd = |m: u64| m.is_multiple_of(50);
    let mut pair = Pair::new(500, |m| if odd(m) { SENT + m as i64 } else { SENT });
    let java = jgroups_digest_len(&pair.view, &pair.pairs);
    let cost = pair.round(std::iter::once(3));
    println!("500 members, 10 of them unlike the rest: {} bytes, JGroups {java}", cost.vector);
    assert!(cost.vector * 100 < java * 15);
    assert!(cost.report * 100 < java * 15);
}
