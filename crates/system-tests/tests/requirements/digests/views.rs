//! Digests and views: a joining member gets a digest, and existing members do not.

use super::*;
use rgroups_core::wire;
use rgroups_core::wire::header::NakAckHeader;
use rgroups_core::wire::{DigestKind, JoinRsp};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::payload;
use std::collections::BTreeMap;

crate::tests![
    existing_members_get_the_view_of_a_join_without_a_digest => "S2-9", "S2-16";
    joining_member_starts_at_its_join_digest => "S2-10";
    only_merged_views_carry_a_digest => "S2-16";
];

fn existing_members_get_the_view_of_a_join_without_a_digest() {
    let mut c = group(plan_with_stable_max_bytes(50_000), &["A", "B", "C"]);
    c.start_capturing_messages(&["GMS"]);
    c.start("D");
    assert!(c.run_until(20 * SECOND, |c| has_full_view(c, &["A", "B", "C", "D"])));
    let views = view_digests(&c, GmsKind::View);
    let to: Vec<&str> = views.iter().map(|(_, to, _)| to.as_str()).collect();
    assert!(["B", "C"].iter().all(|n| to.contains(n)), "{to:?}");
    assert!(views.iter().all(|(_, _, v)| v.view.is_some() && v.digest.is_none()));
}

/// Returns the seqnos of the application messages of `sender`, as captured from the network.
fn seqnos_of(c: &Cluster, sender: &str) -> BTreeMap<MessageId, i64> {
    let host = c.host(sender).expect("started earlier");
    let from_it = captured(c).iter().filter(|k| k.from == host);
    let numbered = from_it.filter_map(|k| {
        let Some(Header::NakAck(NakAckHeader::Msg(n))) = k.message.headers.get(ProtId::NAKACK2)
        else {
            return None;
        };
        Some((payload::read(k.message.body.as_bytes()?)?, *n))
    });
    numbered.collect()
}

/// D joins while A sends. D must deliver A's messages starting right after the seqno in its
/// JOIN_RSP. The test decodes that response from its own bytes, without any state of the receiver.
fn joining_member_starts_at_its_join_digest() {
    let mut c = group(plan_with_stable_max_bytes(50_000), &["A", "B"]);
    c.start_capturing_messages(&["GMS", "NAKACK2"]);
    let traffic = |c: &mut Cluster, times: u32| {
        for _ in 0..times {
            multicast(c, "A", 1, 200);
            c.run_for(Duration::from_millis(5));
        }
    };
    traffic(&mut c, 50);
    c.start("D");
    while !has_full_view(&c, &["A", "B", "D"]) {
        assert!(c.now().since(rgroups_core::Time::ZERO) < 120 * SECOND, "D joins");
        traffic(&mut c, 1);
    }
    traffic(&mut c, 50);
    c.run_for(2 * SECOND);

    let is_response =
        |k: &&CapturedMessage| gms(&k.message).is_some_and(|h| h.kind == GmsKind::JoinRsp);
    let response = captured(&c).iter().find(is_response).expect("D got a join response");
    let bytes = response.message.body.as_bytes().expect("a payload").clone();
    let response = JoinRsp::from_bytes(bytes).expect("self-contained");
    let (view, digest) =
        (response.view.expect("the response has no view"), response.digest.expect("with a digest"));
    let full = digest.resolve(view.members()).expect("one pair for each member of its own view");
    let a = id(&c, "A");
    let start_seqno =
        full.entries.iter().find(|(m, _)| m.uuid() == Some(a)).expect("A").1.delivered;

    let seqnos = seqnos_of(&c, "A");
    let incarnation = c.incarnation("D");
    let received: Vec<i64> = c
        .history()
        .entries
        .iter()
        .filter(|f| f.incarnation == incarnation)
        .filter_map(|f| match &f.event {
            EventKind::Delivered { message, from, .. } if *from == a => Some(seqnos[message]),
            _ => None,
        })
        .collect();
    let mut later: Vec<i64> = seqnos.values().copied().filter(|n| *n > start_seqno).collect();
    later.sort_unstable();
    assert!(start_seqno > 0 && !later.is_empty());
    assert_eq!(received, later, "all of A's messages after {start_seqno}, in order, once each");
}

fn only_merged_views_carry_a_digest() {
    let mut c = group(plan_with_stable_max_bytes(50_000), &["A", "B", "C"]);
    c.start_capturing_messages(&["GMS"]);
    c.leave("C");
    assert!(c.run_until(20 * SECOND, |c| has_full_view(c, &["A", "B"])));
    c.restart("C");
    assert!(c.run_until(20 * SECOND, |c| has_full_view(c, &["A", "B", "C"])));
    c.partition(&[&["A", "B"], &["C"]]);
    assert!(
        c.run_until(120 * SECOND, |c| has_full_view(c, &["A", "B"]) && has_full_view(c, &["C"]))
    );
    c.heal();
    assert!(c.run_until(120 * SECOND, |c| has_full_view(c, &["A", "B", "C"])));
    let (mut regular, mut merged) = (0, 0);
    for (_, _, v) in view_digests(&c, GmsKind::View) {
        let is_merge = matches!(&v.view, Some(wire::ViewKind::Full(view)) if view.is_merge());
        match is_merge {
            false => assert_eq!((v.digest, regular += 1), (None, ())),
            true => {
                assert!(matches!(v.digest, Some(DigestKind::Reference(_))));
                merged += 1;
            }
        }
    }
    assert!(regular >= 3 && merged >= 1, "{regular} and {merged}");
}
