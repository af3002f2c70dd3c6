//! The digest sent with a state transfer (the seqnos that the state includes) lists the member
//! addresses, so it remains valid if the view changes during the transfer.

use super::*;
use rgroups_core::wire::header::{StateTransferHeader, StateTransferKind};
use rgroups_sim::history::MessageId;

crate::tests![
    state_digest_stays_valid_across_a_join => "S2-5";
    state_digest_stays_valid_across_a_leave => "S2-6";
    a_state_comes_with_the_names_of_its_members => "S2-12";
];

fn header(m: &Message) -> Option<&StateTransferHeader> {
    match m.headers.get(ProtId::STATE_TRANSFER) {
        Some(Header::StateTransfer(h)) => Some(h),
        _ => None,
    }
}

/// Makes each named member send a few messages.
fn traffic(c: &mut Cluster, names: &[&str]) {
    for _ in 0..20 {
        for n in names {
            multicast(c, n, 1, 300);
        }
        c.run_for(Duration::from_millis(20));
    }
}

fn contents(c: &Cluster, name: &str) -> Vec<MessageId> {
    let mut all = c.contents(name).expect("the member is running").to_vec();
    all.sort_unstable();
    all
}

/// C requests A's state. The response takes three seconds, during which `meanwhile` runs.
fn fetch_state_during(meanwhile: impl FnOnce(&mut Cluster), after: &[&str]) -> Cluster {
    let mut c = group(plan_with_stable_max_bytes(50_000), &["A", "B", "C"]);
    traffic(&mut c, &["A", "B", "C"]);
    c.start_capturing_messages(&["STATE_TRANSFER"]);
    add_fault_rule(&mut c, Some("A"), ("STATE_TRANSFER", "*"), Action::Delay(3 * SECOND));
    c.fetch_state("C", Some("A"), 60 * SECOND);
    traffic(&mut c, &["A", "B", "C"]);
    meanwhile(&mut c);
    assert!(c.run_until(60 * SECOND, |c| has_full_view(c, after)), "the view changes");
    let state_received = |c: &Cluster| gauge(c, "C", "states_received") > 0;
    assert!(!state_received(&c), "the view must change during the transfer");
    traffic(&mut c, after);
    assert!(c.run_until(60 * SECOND, state_received));
    c.clear_rules();
    traffic(&mut c, after);
    c.run_for(5 * SECOND);
    c
}

/// Asserts that C has the same messages as A, each once, and the same digest.
fn assert_same_state(c: &Cluster, members: &[&str]) {
    let (a, of_c) = (contents(c, "A"), contents(c, "C"));
    assert!(!a.is_empty() && a.windows(2).all(|w| w[0] != w[1]));
    assert_eq!(of_c, a, "C must have exactly the state and the later messages");
    for of in members {
        assert_eq!(digest_entry(c, "C", of), digest_entry(c, "A", of), "{of}");
    }
}

fn state_digest_stays_valid_across_a_join() {
    let members = ["A", "B", "C", "D"];
    let c = fetch_state_during(|c| c.start("D"), &members);
    assert_same_state(&c, &members);
}

fn state_digest_stays_valid_across_a_leave() {
    let c = fetch_state_during(|c| c.leave("B"), &["A", "C"]);
    assert_same_state(&c, &["A", "C"]);
    let left = c.history().incarnations.iter().find(|l| l.name == "B").expect("B was a member").id;
    match c
        .node("C")
        .expect("the member is running")
        .stack()
        .ask(|reply| Query::DigestOf(left, reply))
    {
        Some(d) => assert_eq!(d.get(left), None, "nothing of B is left"),
        _ => panic!("no digest"),
    }
}

fn a_state_comes_with_the_names_of_its_members() {
    let c = fetch_state_during(|c| c.start("D"), &["A", "B", "C", "D"]);
    let digests: Vec<_> = captured(&c)
        .iter()
        .filter_map(|k| header(&k.message).filter(|h| h.kind == StateTransferKind::Response))
        .map(|h| h.digest.as_ref().expect("with a digest"))
        .collect();
    assert!(!digests.is_empty());
    for digest in digests {
        let named: Vec<_> = digest.entries.iter().map(|(m, _)| m.uuid()).collect();
        assert_eq!(named, ["A", "B", "C"].map(|n| Some(id(&c, n))), "members in the digest");
    }
}
