//! Exactly-once delivery, in order for regular messages and immediate for out-of-band ones.

use super::*;

fn permutations(items: &[i64]) -> Vec<Vec<i64>> {
    if items.is_empty() {
        return [Vec::new()].into();
    }
    let mut out = Vec::new();
    for (i, first) in items.iter().enumerate() {
        let mut rest = items.to_vec();
        rest.remove(i);
        for mut tail in permutations(&rest) {
            tail.insert(0, *first);
            out.push(tail);
        }
    }
    out
}

/// Returns message `n` of one connection, which is out-of-band if `n` is even.
fn mixed(n: i64) -> wire::Message {
    let flags = if n % 2 == 0 { Flags::OOB } else { Flags::default() };
    data(text(2, &n.to_string()).with_flags(flags), n, 7, n == 1)
}

#[test]
fn any_arrival_order_delivers_once_and_in_order() {
    for order in permutations(&[1, 2, 3, 4, 5]) {
        for dropped in 0..=5 {
            for batched in [false, true] {
                let mut b = group(&[1, 2]).remove(1);
                let first: Vec<_> =
                    order.iter().filter(|n| **n != dropped).map(|n| mixed(*n)).collect();
                if batched {
                    b.arrive_all(1, first);
                } else {
                    first.into_iter().for_each(|m| b.arrive(1, m));
                }
                let mut got = delivered_texts(&mut b);
                if dropped != 1 {
                    for n in [2i64, 4].iter().filter(|n| **n != dropped) {
                        assert!(got.contains(&n.to_string()), "{order:?}: no waiting for gaps");
                    }
                }
                order.iter().for_each(|n| b.arrive(1, mixed(*n)));
                got.extend(delivered_texts(&mut b));
                let mut sorted = got.clone();
                sorted.sort();
                assert_eq!(sorted, ["1", "2", "3", "4", "5"], "{order:?} without {dropped}");
                got.retain(|s| s != "2" && s != "4");
                assert_eq!(got, ["1", "3", "5"], "{order:?} without {dropped}");
            }
        }
    }
}

#[test]
fn unreliable_and_loopback_unicasts_have_no_seqno() {
    let mut a = group(&[1, 2]).remove(0);
    a.send(text(1, "self"), None);
    assert_eq!(delivered_texts(&mut a), ["self"]);
    a.send(text(2, "u").with_flags(Flags::NO_RELIABILITY), None);
    a.send(text(2, "r"), None);
    assert_eq!(a.sent().iter().map(seqno_of).collect::<Vec<_>>(), [None, Some(1)]);
}

#[test]
fn unicast_seqno_is_traced() {
    let mut a = group(&[1, 2]).remove(0);
    a.send(text(2, "x"), None);
    let traces: Vec<Trace> = core::iter::from_fn(|| a.stack.poll_trace()).map(|(_, f)| f).collect();
    assert!(traces.contains(&Trace::Unicast { to: id(2), seqno: 1 }));
}
