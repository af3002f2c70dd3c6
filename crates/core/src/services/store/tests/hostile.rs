//! Sends mutated and random payloads to running members. The test network panics if an exchange of
//! messages does not end, or if timers fire without time passing.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::RefCell;

use super::group::{Members, acquire, put};
use crate::services::store::CounterAction;
use crate::services::store::*;
use crate::{Rng, ServiceRequest};

/// `u64::MAX` as a variable-length integer.
const LARGEST: [u8; 10] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];

/// Changes a payload after its tag and version.
fn mutate(payload: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = payload.to_vec();
    let at = rng.between(2, bytes.len() as u64 - 1) as usize;
    match rng.below(10) {
        0 => bytes.truncate(at),
        1 => bytes[2..].fill_with(|| rng.below(12) as u8),
        2 | 3 => bytes[at] ^= 1 << rng.below(8),
        4..=6 => bytes[at] = rng.below(8) as u8,
        7 | 8 => {
            let length = bytes[at..].iter().take_while(|byte| **byte >= 0x80).count() + 1;
            bytes.splice(at..(at + length).min(payload.len()), LARGEST);
        }
        _ => {}
    }
    bytes
}

#[test]
fn mutated_payloads_cause_no_panic_and_no_loop() {
    let (mut valid, mut invalid) = (0, 0);
    for seed in 0..300 {
        let voter = if seed % 3 == 0 { Partitions::AllowSplitBrain } else { Partitions::Quorum(2) };
        let mut g = Members::new(&[voter, voter, voter, Partitions::NonVoter]);
        let mut rng = Rng::new(seed);
        let intercepted = Rc::new(RefCell::new(Vec::new()));
        let (sink, mut dice) = (Rc::clone(&intercepted), rng.fork());
        g.lose = Box::new(move |from, to, bytes| {
            let is_taken = dice.chance(0.1);
            sink.borrow_mut().extend(is_taken.then(|| (from, to, bytes.clone())));
            is_taken
        });
        for _ in 0..40 {
            let i = rng.below(4) as usize;
            let action = CounterAction::AddAndGet(1);
            match rng.below(8) {
                0 => _ = g.call(i, acquire(rng.chance(0.5)), Some(Duration::from_secs(1))),
                1 => _ = g.call(i, put("k", "v"), None),
                2 => _ = g.call(i, Execute::Counter { name: "c".into(), initial: 0, action }, None),
                3 => _ = g.call(i, Execute::SetQuorum(rng.between(2, 3) as u32), None),
                4 => g.submit(i, Watch::Map("m".into()).detached()),
                5 => g.run(Duration::from_millis(600)),
                _ => {
                    let mut order = [0, 1, 2, 3];
                    rng.shuffle(&mut order);
                    g.install(&[&order[..1], &order[1..rng.between(3, 4) as usize]]);
                }
            }
            for (from, to, bytes) in intercepted.take() {
                let mutated = mutate(&bytes, &mut rng);
                *if Payload::decode(&mutated).is_some() { &mut valid } else { &mut invalid } += 1;
                g.inject(from, to, mutated.into());
            }
        }
    }
    assert!(valid > 1_000 && invalid > 1_000, "{valid} decodable and {invalid} other payloads");
}
