//! Digests in a merge: each member reports its own entry, each partition submits a full digest, and
//! the merged view carries a reference digest.

use super::*;
use rgroups_core::wire::{DigestKind, Encode, RefDigest, View, ViewId, ViewKind};
use rgroups_sim::history::EventKind;
use std::collections::{BTreeMap, BTreeSet};

crate::tests![
    each_partition_submits_the_digest_of_all_its_members => "S2-2", "S2-14";
    each_member_responds_with_only_its_own_entry => "S2-3", "S2-13";
    windows_resume_at_the_senders_seqnos_after_a_merge => "S2-4";
    silent_member_is_left_out_of_the_merge_response => "S2-14";
    a_merged_view_names_each_member_once => "S2-15";
];

const ALL: [&str; 4] = ["A", "B", "C", "D"];

/// Returns two partitions whose members have sent messages before and during the partition.
fn partitioned_cluster() -> Cluster {
    let mut c = group(plan_with_stable_max_bytes(1_000_000), &ALL);
    for n in ALL {
        multicast(&mut c, n, 10, 500);
    }
    c.run_for(SECOND);
    c.partition(&[&["A", "B"], &["C", "D"]]);
    let partitioned = |c: &Cluster| has_full_view(c, &["A", "B"]) && has_full_view(c, &["C", "D"]);
    assert!(c.run_until(180 * SECOND, partitioned));
    for (n, times) in [("A", 3), ("B", 5), ("C", 7), ("D", 9)] {
        multicast(&mut c, n, times, 500);
    }
    c.run_for(SECOND);
    c.start_capturing_messages(&["GMS"]);
    c
}

fn merged_cluster() -> Cluster {
    let mut c = partitioned_cluster();
    c.heal();
    assert!(c.run_until(180 * SECOND, |c| has_full_view(c, &ALL)));
    c.run_for(2 * SECOND);
    c
}

fn members(v: &ViewDigest) -> &[rgroups_core::wire::Address] {
    match &v.view {
        Some(ViewKind::Full(view)) => view.members(),
        _ => panic!("no view"),
    }
}

fn each_partition_submits_the_digest_of_all_its_members() {
    let c = merged_cluster();
    let responses = view_digests(&c, GmsKind::MergeRsp);
    assert!(!responses.is_empty());
    for (from, _, response) in responses {
        let subgroup = if ["A", "B"].contains(&from.as_str()) { ["A", "B"] } else { ["C", "D"] };
        let Some(DigestKind::Full(digest)) = &response.digest else { panic!("{response:?}") };
        let named: Vec<_> = digest.entries.iter().map(|(m, _)| m.uuid()).collect();
        assert_eq!(named, subgroup.map(|n| Some(id(&c, n))));
        assert_eq!(members(&response).len(), 2);
        // Views also consume seqnos, so the message counts are only lower bounds.
        let least: BTreeMap<&str, i64> = [("A", 13), ("B", 15), ("C", 17), ("D", 19)].into();
        for ((_, pair), name) in digest.entries.iter().zip(subgroup) {
            assert!(pair.delivered >= least[name], "{name}: {pair:?}");
        }
    }
}

fn each_member_responds_with_only_its_own_entry() {
    let c = merged_cluster();
    let responses = view_digests(&c, GmsKind::GetDigestRsp);
    let from: BTreeSet<&str> = responses.iter().map(|(from, _, _)| from.as_str()).collect();
    assert_eq!(from, ["B", "D"].into(), "only non-coordinators respond");
    for (from, _, response) in &responses {
        let Some(DigestKind::Full(digest)) = &response.digest else { panic!("{response:?}") };
        let named: Vec<_> = digest.entries.iter().map(|(m, _)| m.uuid()).collect();
        assert_eq!(named, [Some(id(&c, from))]);
        assert!(response.view.is_none());
    }
}

/// No window restarts at 0, and no message is delivered twice.
fn windows_resume_at_the_senders_seqnos_after_a_merge() {
    let mut c = merged_cluster();
    for n in ALL {
        multicast(&mut c, n, 2, 500);
    }
    c.run_for(3 * SECOND);
    for of in ALL {
        let own = digest_entry(&c, of, of);
        assert!(own.delivered >= 15);
        for at in ALL {
            assert_eq!(digest_entry(&c, at, of), own, "{of} at {at}");
        }
    }
    for at in ALL {
        let incarnation = c.incarnation(at);
        let mut delivered_once = BTreeSet::new();
        for f in c.history().entries.iter().filter(|f| f.incarnation == incarnation) {
            if let EventKind::Delivered { message, .. } = &f.event {
                assert!(delivered_once.insert(*message), "{at} got {message:?} twice");
            }
        }
    }
}

fn silent_member_is_left_out_of_the_merge_response() {
    let mut c = partitioned_cluster();
    add_fault_rule(&mut c, Some("D"), ("GMS", "GET_DIGEST_RSP"), Action::Drop);
    c.heal();
    let three = |c: &Cluster| c.view("A").is_some_and(|v| v.is_merge() && v.contains(id(c, "C")));
    assert!(c.run_until(180 * SECOND, three));
    let d = id(&c, "D");
    let submitted = view_digests(&c, GmsKind::MergeRsp);
    let installed = view_digests(&c, GmsKind::InstallMergeView);
    let of_c = submitted.iter().filter(|(from, _, _)| from == "C").chain(&installed);
    let mut seen = 0;
    for (_, _, v) in of_c {
        assert!(members(v).iter().all(|m| m.uuid() != Some(d)), "{v:?}");
        let digest = v.resolved_digest().expect("self-contained");
        assert!(digest.entries.iter().all(|(m, _)| m.uuid() != Some(d)));
        seen += 1;
    }
    assert!(seen > 0);
}

/// Counts the occurrences of the UUID `m` in `bytes`.
fn count_occurrences(bytes: &[u8], m: Uuid) -> usize {
    let body = [m.lsb.to_be_bytes(), m.msb.to_be_bytes()].concat();
    bytes.windows(body.len()).filter(|w| *w == body).count()
}

fn a_merged_view_names_each_member_once() {
    let c = merged_cluster();
    let of_kind =
        |k: &&CapturedMessage| gms(&k.message).is_some_and(|h| h.kind == GmsKind::InstallMergeView);
    let sent = captured(&c).iter().find(of_kind).expect("the merged view is sent");
    let bytes = sent.message.body.as_bytes().expect("a payload");
    let read = ViewDigest::from_bytes(bytes.clone()).expect("self-contained");
    assert!(matches!(read.digest, Some(DigestKind::Reference(_))), "{read:?}");
    let Some(ViewKind::Full(view)) = &read.view else { panic!("a view") };
    for n in ALL {
        let m = id(&c, n);
        // The creator also appears in the view id.
        let expected = 1 + usize::from(view.id.creator.uuid() == Some(m));
        assert_eq!(count_occurrences(bytes, m), expected, "{n}");
    }

    // Repeats the check with 100 members in two partitions.
    let all: Vec<Uuid> = (1..=100).map(super::isolated::member_uuid).collect();
    let subgroup = |range: std::ops::Range<usize>| View {
        id: ViewId { creator: all[range.start].into(), id: 7 },
        members: Some(all[range].iter().map(|m| (*m).into()).collect()),
        subgroups: None,
    };
    let merged =
        View { subgroups: Some(vec![subgroup(0..60), subgroup(60..100)]), ..subgroup(0..100) };
    let digest = RefDigest { seqnos: vec![SeqnoPair { delivered: 9, received: 9 }; 100] };
    let bytes = ViewDigest::view_and_reference(merged, digest).to_bytes();
    let counts = all.iter().map(|m| count_occurrences(&bytes, *m));
    let expected = (0..100).map(|i| if i == 0 { 2 } else { 1 });
    assert!(counts.eq(expected), "each once, the creator also in the id");
}
