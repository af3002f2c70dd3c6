//! Tests of a pair of accounts on a lossy network, against invariants E1, E2, E4, E7 and E9.

use crate::protocols::flow::credits::{Account, Terms, Transit};
use crate::{Rng, Time};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

const TERMS: Terms = Terms { max: 10_000, min: 4_000, lenient: false };
const BLOCK: Duration = Duration::from_secs(5);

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

struct Pair {
    rng: Rng,
    now: Time,
    faults: Faults,
    sender: Account,
    receiver: Account,
    /// Sizes of the messages queued at the sender, head first.
    waiting: VecDeque<u64>,
    ask_at: Option<Time>,
    /// Received, not yet consumed.
    queued: VecDeque<u64>,
    packets: BTreeMap<(Time, u64), Packet>,
    sent: u64,
    last_data: Time,
}

impl Pair {
    fn new(seed: u64, faults: Faults) -> Self {
        let account = || Account::new(&TERMS, 1, false);
        Self {
            rng: Rng::new(seed),
            now: Time::ZERO,
            faults,
            sender: account(),
            receiver: account(),
            waiting: VecDeque::new(),
            ask_at: None,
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

    fn pump(&mut self, due: bool) {
        while let Some(size) = self.waiting.front().copied() {
            if self.sender.out.balance() < size {
                break;
            }
            self.sender.out.spend(size);
            self.waiting.pop_front();
            self.ask_at = None;
            self.transmit(Packet::Data(size));
        }
        if let Some(amount) = self.sender.out.request(self.head(), due, None, &TERMS) {
            self.transmit(Packet::Request(amount));
        }
        if due {
            self.ask_at = None;
        }
        if !self.waiting.is_empty() {
            self.ask_at.get_or_insert(self.now + BLOCK);
        }
    }

    fn consume(&mut self) {
        if let Some(size) = self.queued.pop_front() {
            let granted = self.receiver.inc.consumed(size, self.now, &TERMS);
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
                self.receiver.inc.arrived(size);
                self.queued.push_back(size);
            }
            Packet::Grant(amount) => {
                self.sender.out.credit(amount, &TERMS);
                self.pump(false);
            }
            Packet::Request(amount) => {
                let granted = self.receiver.inc.requested(amount, self.now, &TERMS);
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
        let resync = self.receiver.inc.resync_at();
        let Some(at) = [packet, self.ask_at, resync].into_iter().flatten().min() else {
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
            if self.receiver.inc.proves(false, self.now) {
                let granted = self.receiver.inc.resynchronise(self.now);
                self.grant(granted);
            }
        } else {
            self.pump(true);
        }
        true
    }

    fn in_flight(&self, which: impl Fn(&Packet) -> Option<u64>) -> u64 {
        self.packets.values().filter_map(which).sum()
    }

    /// Returns the sum of all parts of the credit, which should equal the maximum.
    fn total(&self) -> u64 {
        let inc = &self.receiver.inc;
        self.sender.out.balance()
            + self.in_flight(|p| if let Packet::Data(n) = p { Some(*n) } else { None })
            + inc.unconsumed()
            + inc.ungranted()
            + self.in_flight(|p| if let Packet::Grant(n) = p { Some(*n) } else { None })
    }

    fn offer(&mut self) {
        let size = self.rng.between(1, 6_000);
        self.waiting.push_back(size);
        self.pump(false);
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
            self.sender.out.balance()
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
            assert_eq!(p.total(), TERMS.max, "seed {seed}");
            assert!(p.receiver.inc.unconsumed() <= TERMS.max);
        }
        p.finish();
        assert_eq!(p.total(), TERMS.max, "seed {seed}");
        assert_eq!(p.receiver.inc.unconsumed(), 0);
        // The ungranted remainder is below the threshold, and a request releases it.
        p.waiting.push_back(TERMS.max);
        p.pump(false);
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
            assert!(p.sender.out.balance() <= TERMS.max);
        }
        p.finish();
        assert!(p.waiting.is_empty(), "seed {seed}");
    }
}

fn account() -> Account {
    Account::new(&TERMS, 1, false)
}

fn ask(a: &mut Account, amount: u64) -> Option<u64> {
    a.inc.requested(amount, Time::ZERO, &TERMS)
}

#[test]
fn request_is_granted_the_consumed_bytes() {
    let mut a = account();
    a.inc.arrived(3_000);
    assert_eq!(a.inc.consumed(2_000, Time::ZERO, &TERMS), None);
    assert_eq!(ask(&mut a, 500), Some(2_000));
}

#[test]
fn pending_request_is_granted_at_next_consumed_byte() {
    let mut a = account();
    a.inc.arrived(3_000);
    assert_eq!(ask(&mut a, 500), None);
    assert_eq!(a.inc.consumed(1, Time::ZERO, &TERMS), Some(1));
    assert_eq!(a.inc.consumed(498, Time::ZERO, &TERMS), None);
    assert_eq!(
        a.inc.consumed(1, Time::ZERO, &TERMS),
        Some(499),
        "the remainder is granted at once"
    );
    assert_eq!(a.inc.consumed(1_000, Time::ZERO, &TERMS), None, "the threshold applies again");
}

#[test]
fn request_lowers_an_unreachable_threshold() {
    let mut a = account();
    a.inc.arrived(3_000);
    assert_eq!(a.inc.consumed(3_000, Time::ZERO, &TERMS), None);
    assert_eq!(ask(&mut a, 500), Some(3_000));
    a.inc.arrived(3_000);
    assert_eq!(a.inc.consumed(1_499, Time::ZERO, &TERMS), None);
    assert_eq!(a.inc.consumed(1, Time::ZERO, &TERMS), Some(1_500));
    a.enter_view();
    assert_eq!(a.inc.consumed(1_500, Time::ZERO, &TERMS), None);
}

#[test]
fn early_request_keeps_the_threshold() {
    let mut a = account();
    a.inc.arrived(10_000);
    assert_eq!(a.inc.consumed(1_000, Time::ZERO, &TERMS), None);
    assert_eq!(ask(&mut a, 500), Some(1_000));
    assert_eq!(a.inc.consumed(5_999, Time::ZERO, &TERMS), None);
    assert_eq!(a.inc.consumed(1, Time::ZERO, &TERMS), Some(6_000));
}

#[test]
fn request_followed_by_silence_resynchronises() {
    let mut a = account();
    assert_eq!(ask(&mut a, 700), None);
    let due = Time::ZERO + Duration::from_secs(1);
    assert_eq!(a.inc.resync_at(), Some(due));
    assert_eq!(a.inc.resynchronise(due), Some(700));
    assert_eq!(a.inc.resync_at(), None);
}

#[test]
fn a_request_that_overtook_data_or_crossed_a_grant_proves_nothing() {
    let mut a = account();
    assert_eq!(ask(&mut a, 700), None);
    a.inc.arrived(1);
    assert_eq!(a.inc.resync_at(), None, "the request overtook data");
    assert_eq!(a.inc.consumed(1, Time::ZERO, &TERMS), Some(1));
    assert_eq!(ask(&mut a, 700), None);
    assert_eq!(a.inc.resync_at(), None, "the request crossed a grant");
    let later = Time::ZERO + Duration::from_secs(1);
    assert_eq!(a.inc.requested(700, later, &TERMS), None);
    assert_eq!(a.inc.resync_at(), Some(later + Duration::from_secs(1)));
}

#[test]
fn repeated_requests_do_not_postpone_resync() {
    let at = |ms: u64| Time::ZERO + Duration::from_millis(ms);
    let mut a = account();
    assert_eq!(a.inc.requested(700, at(0), &TERMS), None);
    assert_eq!(a.inc.requested(800, at(600), &TERMS), None);
    assert!(a.inc.proves(false, at(1_000)));
    assert_eq!(a.inc.resynchronise(at(1_000)), Some(800));
}

#[test]
fn a_request_proves_nothing_while_a_grant_is_not_acknowledged() {
    let at = |s: u64| Time::ZERO + Duration::from_secs(s);
    let mut a = account();
    a.inc.grants = Transit::Unmarked;
    assert!(!a.inc.grants.poll(Some((4, 5))));
    assert_eq!(a.inc.requested(700, at(10), &TERMS), None);
    assert!(!a.inc.proves(false, at(11)));
    assert!(a.inc.grants.poll(Some((5, 9))), "later messages are irrelevant");
    assert!(!a.inc.proves(false, at(12)), "released data gets time to arrive");
    assert_eq!(a.inc.resync_at(), Some(at(13)));
    assert!(a.inc.proves(false, at(13)));
}

#[test]
fn grant_is_lost_with_its_connection() {
    for connection in [None, Some((0, 3))] {
        let mut grants = Transit::Upto(7);
        assert!(grants.poll(connection));
    }
}

#[test]
fn the_overdraft_is_at_most_one_maximum_and_repaid_first() {
    let mut a = account();
    let ask_ahead = |a: &mut Account| {
        let found = ask(a, 6_000);
        assert_eq!(found, None);
        a.inc.overdraw_pending(Time::ZERO, &TERMS)
    };
    a.inc.arrived(10_000);
    assert_eq!(ask_ahead(&mut a), Some(6_000));
    a.inc.arrived(6_000);
    assert_eq!(ask_ahead(&mut a), Some(4_000));
    a.inc.arrived(4_000);
    assert_eq!(ask_ahead(&mut a), None);
    assert_eq!((a.inc.unconsumed(), a.inc.overdraft()), (20_000, 10_000));
    assert_eq!(a.inc.consumed(10_000, Time::ZERO, &TERMS), None, "the overdraft is repaid");
    assert_eq!(a.inc.overdraft(), 0);
    assert_eq!(a.inc.consumed(1, Time::ZERO, &TERMS), Some(1), "the last request is still open");
}

#[test]
fn overdraft_is_limited_to_received_data() {
    let mut a = account();
    a.inc.arrived(700);
    assert_eq!(ask(&mut a, 6_000), None);
    assert_eq!(a.inc.overdraw_pending(Time::ZERO, &TERMS), Some(700));
    assert_eq!(a.inc.overdraw_pending(Time::ZERO, &TERMS), None);
    a.inc.arrived(300);
    assert_eq!(a.inc.overdraw_pending(Time::ZERO, &TERMS), Some(300), "more data has arrived");
}

#[test]
fn pending_request_is_granted_as_overdraft() {
    let mut a = account();
    a.inc.arrived(10_000);
    assert_eq!(ask(&mut a, 800), None);
    assert_eq!(a.inc.overdraw_pending(Time::ZERO, &TERMS), Some(800));
    assert_eq!(a.inc.overdraw_pending(Time::ZERO, &TERMS), None);
}

#[test]
fn request_waits_for_block_time_unless_peer_is_late() {
    let mut a = account();
    a.out.spend(9_000);
    assert_eq!(a.out.request(2_000, false, None, &TERMS), None);
    assert_eq!(a.out.request(2_000, true, None, &TERMS), Some(1_000));
    a.out.credit(1_000, &TERMS);
    a.out.spend(2_000);
    assert_eq!(a.out.request(2_000, false, None, &TERMS), Some(2_000), "granted in full before");
    assert_eq!(a.out.request(2_000, false, None, &TERMS), None, "once");
}

/// Returns the account with a JGroups member whose unprompted grants come too late.
fn late_java_receiver() -> Account {
    let mut a = Account::new(&TERMS, 1, false);
    a.out.spend(10_000);
    assert_eq!(a.out.request(2_000, true, None, &TERMS), Some(2_000));
    a.out.credit(2_000, &TERMS);
    a.out.spend(2_000);
    assert!(a.out.needs_claim());
    a
}

#[test]
fn late_jgroups_receiver_is_asked_for_all_received_bytes() {
    let mut a = late_java_receiver();
    assert_eq!(a.out.request(2_000, false, Some(9_000), &TERMS), Some(9_000));
    a.out.credit(9_000, &TERMS);
    assert_eq!(a.out.balance(), 9_000);
}

#[test]
fn stalled_jgroups_receiver_is_asked_once_per_block_time() {
    let mut a = late_java_receiver();
    assert_eq!(a.out.request(2_000, false, Some(1_999), &TERMS), None);
    assert_eq!(a.out.request(2_000, true, Some(1_999), &TERMS), Some(2_000));
}

#[test]
fn unprompted_grant_clears_late_jgroups_receiver() {
    let mut a = late_java_receiver();
    a.out.credit(6_000, &TERMS);
    assert!(!a.out.needs_claim());
}

#[test]
fn maxima_above_32_bits_work() {
    let terms = Terms { max: 3_000_000_000, min: 1_200_000_000, lenient: false };
    let mut a = Account::new(&terms, 1, true);
    a.out.spend(2_900_000_000);
    assert_eq!(a.out.balance(), 100_000_000);
    a.inc.arrived(2_000_000_000);
    assert_eq!(a.inc.consumed(1_800_000_000, Time::ZERO, &terms), Some(1_800_000_000));
}

#[test]
fn cost_has_a_floor_between_rgroups_members() {
    let costs = |floored: bool| -> Vec<u64> {
        let a = Account::new(&TERMS, 1, floored);
        [0, 1, 128, 129].map(|n| a.cost(n)).into()
    };
    assert_eq!(costs(true), [128, 128, 128, 129]);
    assert_eq!(costs(false), [0, 1, 128, 129]);
}

#[test]
fn confined_sender_stays_within_share_without_requests() {
    let (mut a, share) = (account(), TERMS.max / 10);
    a.inc.confine(share, Time(1), &TERMS);
    for n in 0..1000 {
        a.out.spend(share / 5);
        a.inc.arrived(share / 5);
        let refill = a.inc.refill_share(Time::ZERO, &TERMS);
        // The application consumes four shares at a time.
        let read = if n % 20 == 19 { a.inc.unconsumed() } else { 0 };
        for grant in refill.into_iter().chain(a.inc.consumed(read, Time::ZERO, &TERMS)) {
            a.out.credit(grant, &TERMS);
            assert!(a.out.balance() <= share);
        }
        assert_eq!(a.out.balance() + a.inc.unconsumed() + a.inc.ungranted(), TERMS.max);
    }
    assert_eq!(ask(&mut a, 3 * share), Some(3 * share), "a request can exceed the share");
    assert_eq!(ask(&mut a, 1), Some(share / 2));
    a.inc.review_share(Time(1), &TERMS);
    assert!(!a.inc.is_confined(), "the limit has expired");
}
