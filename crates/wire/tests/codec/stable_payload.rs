//! Tests of the rgroups STABLE payloads: hand-written vectors, invalid input, sizes and round
//! trips.
#![allow(clippy::unwrap_used, reason = "the vectors are part of the test")]

use crate::common;

use bytes::Bytes;
use common::{Vector, extension_vectors, hex, unhex};
use rgroups_wire::{
    Address, Changes, Decode, Digest, Encode, SeqnoPair, StablePayload, StablePayloadKind, Uuid,
};
use serde_json::Value as Json;

fn pairs(v: &Json, repeat: u64) -> Vec<SeqnoPair> {
    let n = |v: &Json| v.as_i64().unwrap();
    let mut list: Vec<SeqnoPair> = v
        .as_array()
        .unwrap()
        .iter()
        .map(|p| SeqnoPair { delivered: n(&p[0]), received: n(&p[1]) })
        .collect();
    // "repeat" is the number of occurrences of the first pair.
    let first = list[0];
    for _ in 1..repeat {
        list.insert(0, first);
    }
    list
}

/// A test vector's base pairs, its resulting pairs, and the payload built from them.
struct Case {
    base: Option<Vec<SeqnoPair>>,
    pairs: Vec<SeqnoPair>,
    payload: StablePayload,
}

fn case(v: &Vector) -> Case {
    let f = &v.fields;
    let repeat = f["repeat"].as_u64().unwrap_or(1);
    let all = pairs(&f["pairs"], repeat);
    let base = f["base"].as_u64().map(|n| (n, pairs(&f["base_pairs"], repeat)));
    let changes = match &base {
        Some((n, base)) => Changes::since(*n, base, &all).unwrap(),
        None => Changes::full(&all),
    };
    let payload = match f["number"].as_u64() {
        Some(number) => StablePayload::Vector { number, changes },
        None => StablePayload::Report(changes),
    };
    Case { base: base.map(|(_, b)| b), pairs: all, payload }
}

fn changes(p: &StablePayload) -> &Changes {
    match p {
        StablePayload::Report(changes) | StablePayload::Vector { changes, .. } => changes,
    }
}

#[test]
fn stable_payload_vectors_round_trip() {
    for v in extension_vectors() {
        let case = case(&v);
        assert_eq!(hex(&case.payload.to_bytes()), hex(&v.bytes), "{}", v.name);
        let read = StablePayload::from_bytes(v.bytes.clone()).unwrap();
        assert_eq!(read, case.payload, "{}", v.name);
        let applied = changes(&read).apply(case.base.as_deref(), case.pairs.len());
        assert_eq!(applied.as_ref(), Some(&case.pairs), "{}", v.name);
    }
}

#[test]
fn invalid_stable_payloads_are_rejected() {
    for (reason, bytes) in [
        ("empty payload", ""),
        ("merge boundary has its own codec", "04000100"),
        ("tail repair has its own codec", "010000"),
        ("vector number 0", "0300000100"),
        ("vector is its own base", "0301010100"),
        ("undefined change id", "02000104"),
        ("run exceeds the member count", "0200010100"),
        ("more members than a view can have", "0200808002"),
        ("varint wider than 64 bits", "02ffffffffffffffffff0201"),
        ("trailing bytes", "020001000000"),
    ] {
        assert!(StablePayload::from_bytes(unhex(bytes)).is_err(), "{reason}");
    }
}

#[test]
fn first_byte_identifies_payload_kind() {
    use StablePayloadKind::{Report, Vector};
    for kind in [Report, Vector] {
        assert_eq!(StablePayloadKind::of(&[kind.to_wire(), 9]), Some(kind));
    }
    assert_eq!(StablePayloadKind::of(&[0]), None);
    assert_eq!(StablePayloadKind::of(&[]), None);
}

#[test]
fn changes_require_matching_base_and_view_size() {
    let base = [SeqnoPair { delivered: 5, received: 7 }; 3];
    let new = [SeqnoPair { delivered: 7, received: 7 }; 3];
    let changes = Changes::since(4, &base, &new).unwrap();
    assert_eq!(changes.apply(Some(&base), 3).as_deref(), Some(&new[..]));
    assert_eq!(changes.apply(Some(&base), 4), None);
    assert_eq!(changes.apply(Some(&base[..2]), 2), None);
    assert_eq!(changes.apply(None, 3), None);
    assert_eq!(Changes::full(&new).apply(Some(&base), 3), None);
    assert_eq!(Changes::since(4, &base[..2], &new), None, "member count differs");
    assert_eq!(Changes::since(4, &new, &base), None, "delivered seqno decreased");
}

#[test]
fn overflowing_pairs_are_rejected_on_apply() {
    // A delivered seqno of 2^63, and a received seqno whose sum exceeds 2^63 - 1.
    for bytes in ["0200010280808080808080808001 00", "02000102ffffffffffffffff7f01"] {
        let payload = StablePayload::from_bytes(unhex(&bytes.replace(' ', ""))).unwrap();
        assert_eq!(changes(&payload).apply(None, 1), None);
    }
}

#[test]
fn large_member_count_is_not_expanded_on_decode() {
    // Nine bytes that describe 32,767 unchanged members.
    let payload = StablePayload::from_bytes(unhex("0201ffff0101fdff01")).unwrap();
    assert_eq!(changes(&payload).members(), 32_767);
    assert_eq!(changes(&payload).apply(Some(&[]), 0), None);
}

/// A small deterministic generator (splitmix64).
struct Rng(u64);

impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % n.max(1)
    }

    /// Returns a pair whose delivered seqno is not below that of `old`: often unchanged, often one
    /// of a few common changes, sometimes arbitrary.
    fn after(&mut self, old: SeqnoPair) -> SeqnoPair {
        let limit = 1 << self.below(33);
        let (more, ahead) = match self.below(4) {
            0 => return old,
            1 => (7, 0),
            2 => (self.below(3), self.below(3)),
            _ => (self.below(limit), self.below(300)),
        };
        let delivered = old.delivered + more as i64;
        SeqnoPair { delivered, received: delivered + ahead as i64 }
    }
}

#[test]
fn random_stable_payloads_round_trip() {
    let mut rng = Rng(11);
    for _ in 0..2_000 {
        let members = rng.below(40) as usize;
        let base: Vec<_> = (0..members).map(|_| rng.after(SeqnoPair::default())).collect();
        let next: Vec<_> = base.iter().map(|p| rng.after(*p)).collect();
        let number = 1 + rng.below(1 << 40);
        let full = StablePayload::Report(Changes::full(&base));
        let changes = Changes::since(number, &base, &next).unwrap();
        let delta = StablePayload::Vector { number: number + 1, changes };
        for (payload, base, pairs) in [(full, None, &base), (delta, Some(&base), &next)] {
            let read = StablePayload::from_bytes(payload.to_bytes()).unwrap();
            assert_eq!(read, payload);
            let list = self::changes(&read).apply(base.map(Vec::as_slice), members);
            assert_eq!(list.as_ref(), Some(pairs));
        }
    }
}

fn jgroups_digest_len(pairs: &[SeqnoPair]) -> usize {
    let member = |i: usize| Address::from(Uuid::new(i as u64, !(i as u64)));
    let entries = pairs.iter().enumerate().map(|(i, p)| (member(i), *p)).collect();
    Digest { entries }.encoded_len()
}

#[test]
fn similar_pairs_take_under_15_percent_of_a_digest() {
    let mut rng = Rng(3);
    let usual = SeqnoPair { delivered: 100_020, received: 100_022 };
    let mut all = vec![usual; 500];
    for i in 0..10 {
        let delivered = 100_000 + 31 * i;
        all[rng.below(500) as usize] = SeqnoPair { delivered, received: delivered + 5 };
    }
    let payload = StablePayload::Vector { number: 1, changes: Changes::full(&all) };
    let (compact, java) = (payload.encoded_len(), jgroups_digest_len(&all));
    println!("500 members, 490 equal: {compact} bytes, JGroups {java}");
    assert!(compact * 100 < java * 15, "{compact} of {java}");
    let read = StablePayload::from_bytes(payload.to_bytes()).unwrap();
    assert_eq!(changes(&read).apply(None, 500), Some(all));
}

#[test]
fn delta_size_per_member_is_bounded() {
    let mut rng = Rng(17);
    for members in [10u64, 100, 500, 2_000] {
        for active in [0, 1, members / 10, members / 2, members] {
            let any = |rng: &mut Rng| rng.below(1 << 32) as i64;
            let base: Vec<SeqnoPair> = (0..members)
                .map(|_| any(&mut rng))
                .map(|n| SeqnoPair { delivered: n, received: n })
                .collect();
            let mut next = base.clone();
            for k in 0..active {
                let i = (k * members / active.max(1)) as usize;
                next[i].delivered += 1 + rng.below(1 << 20) as i64;
                next[i].received = next[i].delivered + rng.below(128) as i64;
            }
            let changes = Changes::since(9_999, &base, &next).unwrap();
            let (changed, size) = (changes.changed(), StablePayload::Report(changes).encoded_len());
            // Kind, base number and member count.
            let head = 1 + 2 + 2;
            assert_eq!(changed, active);
            assert!(
                size as u64 <= head + 6 * active + (members - active),
                "{members} {active}: {size}"
            );
        }
    }
}

#[test]
fn stability_report_of_100_members_fits_in_600_bytes() {
    let mut rng = Rng(5);
    let pair = |n| SeqnoPair { delivered: n, received: n + 3 };
    let all: Vec<_> = (0..100).map(|_| pair(99_000 + rng.below(2_000) as i64)).collect();
    let size = StablePayload::Report(Changes::full(&all)).encoded_len();
    println!("100 members: {size} bytes, JGroups {}", jgroups_digest_len(&all));
    assert!(size <= 600);
}

#[test]
fn truncated_stable_payload_is_an_error() {
    let mut rng = Rng(23);
    let all: Vec<_> = (0..200).map(|_| rng.after(SeqnoPair::default())).collect();
    let bytes: Bytes = StablePayload::Report(Changes::full(&all)).to_bytes();
    for n in 0..bytes.len() {
        assert!(StablePayload::from_bytes(bytes.slice(..n)).is_err(), "cut at {n}");
    }
}
