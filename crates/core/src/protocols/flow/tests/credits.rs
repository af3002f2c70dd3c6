//! Tests of a pair of accounts on a lossy network.
//!
//! They check that credit stays within its bounds and is neither duplicated nor lost, that receiver
//! memory is bounded, and that duplicate grants and requests have no effect.

use crate::protocols::flow::credits::{Account, AckState, CreditLimits};
use crate::{Rng, Time};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

const LIMITS: CreditLimits = CreditLimits { max: 10_000, min: 4_000, lenient: false };
const MAX_BLOCK_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
enum Packet {
    Data(u64),
    Grant(u64),
    Request(u64),
}

/// Fault probabilities for credit messages. Data always arrives, in order.
#[derive(Clone, Copy)]
struct Faults {
    loss: f64,
    duplication: f64,
}

/// A sender and a receiver, with the simulated network between them.
struct Pair {
    rng: Rng,
    now: Time,
    faults: Faults,
    sender: Account,
    receiver: Account,
    /// Sizes of the messages queued at the sender, head first.
    waiting: VecDeque<u64>,
    request_at: Option<Time>,
    /// Received, not yet consumed.
    queued: VecDeque<u64>,
    packets: BTreeMap<(Time, u64), Packet>,
    sent: u64,
    last_data: Time,
}

impl Pair {
    fn new(seed: u64, faults: Faults) -> Self {
        let both_rgroups = seed.is_multiple_of(2);
        let account = || Account::new(&LIMITS, 1, both_rgroups);
        Self {
            rng: Rng::new(seed),
            now: Time::ZERO,
            faults,
            sender: account(),
            receiver: account(),
            waiting: VecDeque::new(),
            request_at: None,
            queued: VecDeque::new(),
            packets: BTreeMap::new(),
            sent: 0,
            last_data: Time::ZERO,
        }
    }

    fn transmit(&mut self, p: Packet) {
        let delay = self.rng.duration(Duration::from_millis(1), Duration::from_millis(300));
        let mut at = self.now + delay;
        let control = !matches!(p, Packet::Data(_));
        if !control {
            at = at.max(self.last_data);
            self.last_data = at;
        }
        if control && self.rng.chance(self.faults.loss) {
            return;
        }
        self.sent += 1;
        self.packets.insert((at, self.sent), p);
        if control && self.rng.chance(self.faults.duplication) {
            self.sent += 1;
            self.packets.insert((at + delay, self.sent), p);
        }
    }

    fn head(&self) -> u64 {
        self.waiting.front().copied().unwrap_or(0)
    }

    fn send_queued(&mut self, due: bool) {
        while let Some(size) = self.waiting.front().copied() {
            if self.sender.outgoing.balance() < size {
                break;
            }
            self.sender.outgoing.spend(size);
            self.waiting.pop_front();
            self.request_at = None;
            self.transmit(Packet::Data(size));
        }
        if let Some((amount, _)) = self.sender.outgoing.request(self.head(), due, &LIMITS) {
            self.transmit(Packet::Request(amount));
        }
        if due {
            self.request_at = None;
        }
        if !self.waiting.is_empty() {
            self.request_at.get_or_insert(self.now + MAX_BLOCK_TIME);
        }
    }

    fn consume(&mut self) {
        if let Some(size) = self.queued.pop_front() {
            let granted = self.receiver.incoming.consumed(size, self.now, &LIMITS);
            self.grant(granted);
        }
    }

    fn grant(&mut self, amount: Option<u64>) {
        if let Some(amount) = amount {
            self.transmit(Packet::Grant(amount));
        }
    }

    fn arrive(&mut self, p: Packet) {
        match p {
            Packet::Data(size) => {
                self.receiver.incoming.arrived(size);
                self.queued.push_back(size);
            }
            Packet::Grant(amount) => {
                self.sender.outgoing.credit(amount, &LIMITS);
                self.send_queued(false);
            }
            Packet::Request(amount) => {
                let granted = self.receiver.incoming.requested(amount, self.now, &LIMITS);
                self.grant(granted);
            }
        }
    }

    /// Processes the next event. Returns false if there is none.
    fn step(&mut self, may_consume: bool) -> bool {
        if may_consume && !self.queued.is_empty() && self.rng.chance(0.3) {
            self.consume();
            return true;
        }
        let packet = self.packets.keys().next().map(|(at, _)| *at);
        let resync = self.receiver.incoming.resync_at();
        let Some(at) = [packet, self.request_at, resync].into_iter().flatten().min() else {
            if may_consume && !self.queued.is_empty() {
                self.consume();
                return true;
            }
            return false;
        };
        self.now = self.now.max(at);
        if packet == Some(at) {
            if let Some((_, p)) = self.packets.pop_first() {
                self.arrive(p);
            }
        } else if resync == Some(at) {
            if self.receiver.incoming.confirms_lost_credit(false, self.now) {
                let granted = self.receiver.incoming.resynchronise(self.now);
                self.grant(granted);
            }
        } else {
            self.send_queued(true);
        }
        true
    }

    fn in_flight(&self, which: impl Fn(&Packet) -> Option<u64>) -> u64 {
        self.packets.values().filter_map(which).sum()
    }

    /// Returns the sum of all parts of the credit, which should equal the maximum.
    fn total(&self) -> u64 {
        let incoming = &self.receiver.incoming;
        self.sender.outgoing.balance()
            + self.in_flight(|p| if let Packet::Data(n) = p { Some(*n) } else { None })
            + incoming.unconsumed()
            + incoming.ungranted()
            + self.in_flight(|p| if let Packet::Grant(n) = p { Some(*n) } else { None })
    }

    /// Queues a message of random size at the sender.
    fn offer(&mut self) {
        let size = self.rng.between(1, 6_000);
        self.waiting.push_back(size);
        self.send_queued(false);
    }

    fn finish(&mut self) {
        for _ in 0..100_000 {
            if !self.step(true) {
                return;
            }
        }
        panic!(
            "messages are blocked indefinitely: head {}, balance {}",
            self.head(),
            self.sender.outgoing.balance()
        );
    }
}

#[test]
fn credit_is_conserved_at_every_instant() {
    for seed in 0..200 {
        let mut p = Pair::new(seed, Faults { loss: 0.0, duplication: 0.0 });
        for _ in 0..300 {
            if p.rng.chance(0.4) && p.waiting.len() < 20 {
                p.offer();
            }
            let consumes = p.rng.chance(0.7);
            p.step(consumes);
            assert_eq!(p.total(), LIMITS.max, "seed {seed}");
            assert!(p.receiver.incoming.unconsumed() <= LIMITS.max);
        }
        p.finish();
        assert_eq!(p.total(), LIMITS.max, "seed {seed}");
        assert_eq!(p.receiver.incoming.unconsumed(), 0);
        // The ungranted remainder is below the threshold, and a request releases it.
        p.waiting.push_back(LIMITS.max);
        p.send_queued(false);
        p.finish();
        assert!(p.waiting.is_empty());
    }
}

#[test]
fn credit_survives_loss_and_duplication() {
    for seed in 0..200 {
        let mut p = Pair::new(seed, Faults { loss: 0.3, duplication: 0.3 });
        for _ in 0..300 {
            if p.rng.chance(0.4) && p.waiting.len() < 20 {
                p.offer();
            }
            p.step(true);
            assert!(p.sender.outgoing.balance() <= LIMITS.max);
        }
        p.finish();
        assert!(p.waiting.is_empty(), "seed {seed}");
    }
}

fn account() -> Account {
    Account::new(&LIMITS, 1, false)
}

fn receive_request(a: &mut Account, amount: u64) -> Option<u64> {
    a.incoming.requested(amount, Time::ZERO, &LIMITS)
}

#[test]
fn request_is_granted_the_consumed_bytes() {
    let mut a = account();
    a.incoming.arrived(3_000);
    assert_eq!(a.incoming.consumed(2_000, Time::ZERO, &LIMITS), None);
    assert_eq!(receive_request(&mut a, 500), Some(2_000));
}

#[test]
fn pending_request_is_granted_at_next_consumed_byte() {
    let mut a = account();
    a.incoming.arrived(3_000);
    assert_eq!(receive_request(&mut a, 500), None);
    assert_eq!(a.incoming.consumed(1, Time::ZERO, &LIMITS), Some(1));
    assert_eq!(a.incoming.consumed(498, Time::ZERO, &LIMITS), None);
    assert_eq!(
        a.incoming.consumed(1, Time::ZERO, &LIMITS),
        Some(499),
        "the remainder is granted at once"
    );
    assert_eq!(
        a.incoming.consumed(1_000, Time::ZERO, &LIMITS),
        None,
        "the threshold applies again"
    );
}

#[test]
fn request_lowers_an_unreachable_threshold() {
    let mut a = account();
    a.incoming.arrived(3_000);
    assert_eq!(a.incoming.consumed(3_000, Time::ZERO, &LIMITS), None);
    assert_eq!(receive_request(&mut a, 500), Some(3_000));
    a.incoming.arrived(3_000);
    assert_eq!(a.incoming.consumed(1_499, Time::ZERO, &LIMITS), None);
    assert_eq!(a.incoming.consumed(1, Time::ZERO, &LIMITS), Some(1_500));
    a.enter_view();
    assert_eq!(a.incoming.consumed(1_500, Time::ZERO, &LIMITS), None);
}

#[test]
fn early_request_keeps_the_threshold() {
    let mut a = account();
    a.incoming.arrived(10_000);
    assert_eq!(a.incoming.consumed(1_000, Time::ZERO, &LIMITS), None);
    assert_eq!(receive_request(&mut a, 500), Some(1_000));
    assert_eq!(a.incoming.consumed(5_999, Time::ZERO, &LIMITS), None);
    assert_eq!(a.incoming.consumed(1, Time::ZERO, &LIMITS), Some(6_000));
}

#[test]
fn request_followed_by_silence_resynchronises() {
    let mut a = account();
    assert_eq!(receive_request(&mut a, 700), None);
    let due = Time::ZERO + Duration::from_secs(1);
    assert_eq!(a.incoming.resync_at(), Some(due));
    assert_eq!(a.incoming.resynchronise(due), Some(700));
    assert_eq!(a.incoming.resync_at(), None);
}

#[test]
fn reordered_request_does_not_trigger_resync() {
    let mut a = account();
    assert_eq!(receive_request(&mut a, 700), None);
    a.incoming.arrived(1);
    assert_eq!(a.incoming.resync_at(), None, "the request overtook data");
    assert_eq!(a.incoming.consumed(1, Time::ZERO, &LIMITS), Some(1));
    assert_eq!(receive_request(&mut a, 700), None);
    assert_eq!(a.incoming.resync_at(), None, "the request crossed a grant");
    let later = Time::ZERO + Duration::from_secs(1);
    assert_eq!(a.incoming.requested(700, later, &LIMITS), None);
    assert_eq!(a.incoming.resync_at(), Some(later + Duration::from_secs(1)));
}

#[test]
fn repeated_requests_do_not_postpone_resync() {
    let at = |ms: u64| Time::ZERO + Duration::from_millis(ms);
    let mut a = account();
    assert_eq!(a.incoming.requested(700, at(0), &LIMITS), None);
    assert_eq!(a.incoming.requested(800, at(600), &LIMITS), None);
    assert!(a.incoming.confirms_lost_credit(false, at(1_000)));
    assert_eq!(a.incoming.resynchronise(at(1_000)), Some(800));
}

#[test]
fn unacknowledged_grant_delays_resync() {
    let at = |s: u64| Time::ZERO + Duration::from_secs(s);
    let mut a = account();
    a.incoming.grants = AckState::SeqnoUnknown;
    assert!(!a.incoming.grants.poll(Some((4, 5))));
    assert_eq!(a.incoming.requested(700, at(10), &LIMITS), None);
    assert!(!a.incoming.confirms_lost_credit(false, at(11)));
    assert!(a.incoming.grants.poll(Some((5, 9))), "later messages are irrelevant");
    assert!(!a.incoming.confirms_lost_credit(false, at(12)), "released data gets time to arrive");
    assert_eq!(a.incoming.resync_at(), Some(at(13)));
    assert!(a.incoming.confirms_lost_credit(false, at(13)));
}

#[test]
fn grant_is_lost_with_its_connection() {
    for connection in [None, Some((0, 3))] {
        let mut grants = AckState::AwaitingAck(7);
        assert!(grants.poll(connection));
    }
}

#[test]
fn the_overdraft_is_at_most_one_maximum_and_repaid_first() {
    let mut a = account();
    let request_with_overdraft = |a: &mut Account| {
        let found = receive_request(a, 6_000);
        assert_eq!(found, None);
        a.incoming.overdraw_pending(Time::ZERO, &LIMITS)
    };
    a.incoming.arrived(10_000);
    assert_eq!(request_with_overdraft(&mut a), Some(6_000));
    a.incoming.arrived(6_000);
    assert_eq!(request_with_overdraft(&mut a), Some(4_000));
    a.incoming.arrived(4_000);
    assert_eq!(request_with_overdraft(&mut a), None);
    assert_eq!((a.incoming.unconsumed(), a.incoming.overdraft()), (20_000, 10_000));
    assert_eq!(a.incoming.consumed(10_000, Time::ZERO, &LIMITS), None, "the overdraft is repaid");
    assert_eq!(a.incoming.overdraft(), 0);
    assert_eq!(
        a.incoming.consumed(1, Time::ZERO, &LIMITS),
        Some(1),
        "the last request is still open"
    );
}

#[test]
fn overdraft_is_limited_to_received_data() {
    let mut a = account();
    a.incoming.arrived(700);
    assert_eq!(receive_request(&mut a, 6_000), None);
    assert_eq!(a.incoming.overdraw_pending(Time::ZERO, &LIMITS), Some(700));
    assert_eq!(a.incoming.overdraw_pending(Time::ZERO, &LIMITS), None);
    a.incoming.arrived(300);
    assert_eq!(
        a.incoming.overdraw_pending(Time::ZERO, &LIMITS),
        Some(300),
        "more data has arrived"
    );
}

#[test]
fn pending_request_is_granted_as_overdraft() {
    let mut a = account();
    a.incoming.arrived(10_000);
    assert_eq!(receive_request(&mut a, 800), None);
    assert_eq!(a.incoming.overdraw_pending(Time::ZERO, &LIMITS), Some(800));
    assert_eq!(a.incoming.overdraw_pending(Time::ZERO, &LIMITS), None);
}

#[test]
fn request_waits_for_block_time_unless_peer_is_late() {
    let mut a = Account::new(&LIMITS, 1, true);
    a.outgoing.spend(9_000);
    assert_eq!(a.outgoing.request(2_000, false, &LIMITS), None);
    assert_eq!(a.outgoing.request(2_000, true, &LIMITS), Some((1_000, false)));
    a.outgoing.credit(1_000, &LIMITS);
    a.outgoing.spend(2_000);
    assert_eq!(
        a.outgoing.request(2_000, false, &LIMITS),
        Some((2_000, false)),
        "granted in full before"
    );
    assert_eq!(a.outgoing.request(2_000, false, &LIMITS), None, "once");
}

/// Returns the account with a JGroups member whose unprompted grants come too late.
fn late_java_receiver() -> Account {
    let mut a = Account::new(&LIMITS, 1, false);
    a.outgoing.spend(10_000);
    assert_eq!(a.outgoing.request(2_000, true, &LIMITS), Some((2_000, false)));
    a.outgoing.credit(2_000, &LIMITS);
    a.outgoing.spend(2_000);
    a
}

#[test]
fn late_jgroups_receiver_is_asked_for_all_used_credit() {
    let mut a = late_java_receiver();
    for _ in 0..3 {
        assert_eq!(a.outgoing.request(2_000, false, &LIMITS), Some((10_000, true)));
        a.outgoing.credit(10_000, &LIMITS);
        a.outgoing.spend(10_000);
    }
}

#[test]
fn stalled_jgroups_receiver_is_asked_once_per_block_time() {
    let mut a = late_java_receiver();
    assert_eq!(a.outgoing.request(2_000, false, &LIMITS), Some((10_000, true)));
    for _ in 0..3 {
        assert_eq!(a.outgoing.request(2_000, false, &LIMITS), None);
        assert_eq!(a.outgoing.request(2_000, true, &LIMITS), Some((2_000, false)));
        a.outgoing.credit(2_000, &LIMITS);
        a.outgoing.spend(2_000);
        // The earlier refills still wait at the receiver, so this one covers only the new bytes.
        assert_eq!(a.outgoing.request(2_000, false, &LIMITS), Some((2_000, true)));
    }
}

#[test]
fn jgroups_grant_above_the_maximum_does_not_stop_eager_requests() {
    for grants in [[10_000, 12_000], [12_000, 10_000]] {
        let mut a = late_java_receiver();
        assert_eq!(a.outgoing.request(2_000, false, &LIMITS), Some((10_000, true)));
        for bytes in grants {
            a.outgoing.credit(bytes, &LIMITS);
        }
        a.outgoing.spend(10_000);
        assert_eq!(a.outgoing.request(2_000, false, &LIMITS), Some((10_000, true)), "{grants:?}");
    }
}

#[test]
fn unprompted_jgroups_grant_stops_eager_requests() {
    let mut a = late_java_receiver();
    a.outgoing.credit(6_000, &LIMITS);
    a.outgoing.spend(a.outgoing.balance());
    assert_eq!(a.outgoing.request(2_000, false, &LIMITS), None);
}

#[test]
fn maxima_above_32_bits_work() {
    let limits = CreditLimits { max: 3_000_000_000, min: 1_200_000_000, lenient: false };
    let mut a = Account::new(&limits, 1, true);
    a.outgoing.spend(2_900_000_000);
    assert_eq!(a.outgoing.balance(), 100_000_000);
    a.incoming.arrived(2_000_000_000);
    assert_eq!(a.incoming.consumed(1_800_000_000, Time::ZERO, &limits), Some(1_800_000_000));
}

#[test]
fn cost_has_a_minimum_between_rgroups_members() {
    let costs = |both_rgroups: bool| -> Vec<u64> {
        let a = Account::new(&LIMITS, 1, both_rgroups);
        [0, 1, 128, 129].map(|n| a.cost(n)).into()
    };
    assert_eq!(costs(true), [128, 128, 128, 129]);
    assert_eq!(costs(false), [0, 1, 128, 129]);
}

#[test]
fn request_that_overtakes_data_does_not_cause_a_grant_per_message() {
    let mut receiver = Account::new(&LIMITS, 0, true).incoming;
    let mut grants = 0;
    for message in 0..100 {
        receiver.arrived(200);
        grants += receiver.consumed(200, Time::ZERO, &LIMITS).iter().count();
        if message == 0 {
            assert_eq!(receiver.requested(200, Time::ZERO, &LIMITS), Some(200));
        }
    }
    assert!((1..=15).contains(&grants), "{grants}");
}

#[test]
fn eager_sender_does_not_request_credit_per_message() {
    let mut sender = Account::new(&LIMITS, 0, true).outgoing;
    sender.spend(LIMITS.max);
    assert_eq!(sender.request(200, true, &LIMITS), Some((200, false)));
    let mut requests = 0;
    for _ in 0..100 {
        sender.credit(200, &LIMITS);
        sender.spend(200);
        requests += sender.request(200, false, &LIMITS).iter().count();
    }
    assert!((1..=15).contains(&requests), "{requests}");
}
