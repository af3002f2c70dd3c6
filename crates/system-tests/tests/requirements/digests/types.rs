//! Reference digests and full digests are distinct types.

use super::isolated::{member_uuid, view_of};
use rgroups_core::wire::{
    Changes, Decode, Encode, RefDigest, SeqnoPair, StablePayload, ViewDigest,
};
use rgroups_core::{Digest, ReferenceDigest, View};

crate::tests![
    reference_digest_requires_its_view => "S2-7", "S2-19";
    a_count_that_does_not_fit_the_view_is_a_decode_error => "S2-7", "S2-19";
];

fn pair(n: i64) -> SeqnoPair {
    SeqnoPair { delivered: n, received: n }
}

/// A reference digest maps seqnos to members only through its view. A full digest lists its
/// members.
fn reference_digest_requires_its_view() {
    let view = view_of(3);
    let full: Digest = (1..=3).map(|n| (member_uuid(n), pair(n as i64))).collect();
    let reference = ReferenceDigest::of(&view, &full).expect("the digest covers the view");
    assert_eq!(reference.resolve(&view).as_ref(), Some(&full));
    let later = View::new(2, member_uuid(1), view.members.clone());
    assert_eq!(reference.resolve(&later), None, "the same members in another view");
    let shorter: Digest = full.iter().filter(|(m, _)| *m != member_uuid(2)).collect();
    assert_eq!(ReferenceDigest::of(&view, &shorter), None);
}

fn a_count_that_does_not_fit_the_view_is_a_decode_error() {
    let view = view_of(3);
    for count in [0, 2, 4] {
        let seqnos: Vec<SeqnoPair> = (0..count).map(pair).collect();
        let reference = RefDigest { seqnos: seqnos.clone() };
        assert_eq!(ReferenceDigest::from_wire(&view, &reference), None, "{count}");
        let with_view = ViewDigest::view_and_reference(view.to_wire(), reference);
        assert!(ViewDigest::from_bytes(with_view.to_bytes()).is_err(), "{count}");
        let report = StablePayload::Report(Changes::full(&seqnos)).to_bytes();
        let Ok(StablePayload::Report(changes)) = StablePayload::from_bytes(report) else {
            panic!("the report must decode")
        };
        assert_eq!(changes.apply(None, view.members.len()), None, "{count}");
    }
}
