use super::models::{Counter, CounterOp};
use super::*;
use rgroups_core::Rng;

type CounterCall = Call<CounterOp, i64>;

fn call<Op, A>(op: Op, begun: u64, ended: u64, response: A) -> Call<Op, A> {
    Call { op, begun, ended: Some((ended, response)) }
}

fn add(begun: u64, ended: u64, response: i64) -> CounterCall {
    call(CounterOp::AddAndGet(1), begun, ended, response)
}

fn get(begun: u64, ended: u64, response: i64) -> CounterCall {
    call(CounterOp::Get, begun, ended, response)
}

fn indeterminate(op: CounterOp, begun: u64) -> CounterCall {
    Call { op, begun, ended: None }
}

fn is_linearizable(calls: &[CounterCall]) -> bool {
    match check(&Counter(0), calls) {
        Verdict::Linearizable => true,
        Verdict::NotLinearizable { stuck } => {
            assert!(stuck.contains("operations linearized"), "{stuck}");
            false
        }
        Verdict::Undecided { steps } => panic!("undecided after {steps} steps"),
    }
}

#[test]
fn sequential_operations_must_match_the_model() {
    assert!(is_linearizable(&[add(0, 1, 1), add(2, 3, 2), get(4, 5, 2)]));
    assert!(!is_linearizable(&[add(0, 1, 1), add(2, 3, 1)]), "an increment was lost");
    assert!(!is_linearizable(&[add(0, 1, 1), add(2, 3, 3)]), "an increment was applied twice");
}

#[test]
fn concurrent_operations_may_be_reordered() {
    assert!(is_linearizable(&[add(0, 10, 2), add(0, 10, 1)]));
    assert!(!is_linearizable(&[add(0, 10, 2), add(0, 10, 2)]), "both were second");
    assert!(
        is_linearizable(&[get(0, 10, 0), add(1, 9, 1)])
            && is_linearizable(&[get(0, 10, 1), add(1, 9, 1)])
    );
}

#[test]
fn stale_read_is_not_linearizable() {
    assert!(!is_linearizable(&[add(0, 1, 1), get(2, 3, 0)]), "stale");
    assert!(
        is_linearizable(&[add(0, 2, 1), get(2, 3, 0)]),
        "equal end and start times are concurrent"
    );
}

#[test]
fn reads_must_agree_on_the_order_of_writes() {
    let write = |v, b, e| call(CounterOp::Set(v), b, e, 0);
    assert!(is_linearizable(&[write(1, 0, 9), get(1, 2, 0), get(3, 4, 1)]));
    assert!(
        !is_linearizable(&[write(1, 0, 9), get(1, 2, 1), get(3, 4, 0)]),
        "the write was already visible"
    );
}

#[test]
fn indeterminate_operation_applies_late_or_never() {
    let unknown = indeterminate(CounterOp::AddAndGet(1), 0);
    assert!(is_linearizable(&[unknown.clone(), get(5, 6, 0)]));
    assert!(is_linearizable(&[unknown.clone(), get(5, 6, 0), get(7, 8, 1)]));
    assert!(
        !is_linearizable(&[unknown.clone(), get(5, 6, 1), get(7, 8, 0)]),
        "an effect cannot be undone"
    );
    assert!(!is_linearizable(&[unknown.clone(), get(5, 6, 2)]), "an effect occurs at most once");
    assert!(
        !is_linearizable(&[get(0, 1, 1), indeterminate(CounterOp::AddAndGet(1), 2)]),
        "no effect before invocation"
    );
}

#[test]
fn swap_returns_the_previous_value() {
    let swap = |e, u, b, t, a| call(CounterOp::CompareAndSwap { expected: e, update: u }, b, t, a);
    assert!(is_linearizable(&[swap(0, 5, 0, 1, 0), swap(0, 6, 2, 3, 5), get(4, 5, 5)]));
    assert!(!is_linearizable(&[swap(0, 5, 0, 9, 0), swap(0, 6, 0, 9, 0)]), "both succeeded");
}

/// Generates a history of a correct counter: each operation takes effect between its invocation and
/// its response.
fn correct_counter_history(rng: &mut Rng, calls: usize) -> Vec<CounterCall> {
    let mut at = 0;
    let mut value = 0;
    let mut made = Vec::new();
    for _ in 0..calls {
        at += 1 + rng.below(3);
        let op = match rng.below(4) {
            0 => CounterOp::Get,
            1 => CounterOp::CompareAndSwap { expected: value, update: value + 7 },
            _ => CounterOp::AddAndGet(1 + rng.below(3) as i64),
        };
        let before = value;
        value = Counter(0).step(&value, &op, None).expect("an unknown response always matches");
        let response = match op {
            CounterOp::CompareAndSwap { .. } => before,
            _ => value,
        };
        let begun = at.saturating_sub(rng.below(12));
        let known = rng.below(20) != 0;
        made.push(Call { op, begun, ended: known.then(|| (at + rng.below(12), response)) });
    }
    made
}

#[test]
fn random_counter_histories_pass_unless_corrupted() {
    let mut rng = Rng::new(36);
    let mut detected = 0;
    for _ in 0..200 {
        let mut calls = correct_counter_history(&mut rng, 200);
        assert_eq!(check(&Counter(0), &calls), Verdict::Linearizable);
        let at = rng.below(200) as usize;
        if let Some((_, response)) = &mut calls[at].ended {
            *response += 1_000_000;
            assert!(matches!(check(&Counter(0), &calls), Verdict::NotLinearizable { .. }));
            detected += 1;
        }
    }
    assert!(detected > 100);
}
