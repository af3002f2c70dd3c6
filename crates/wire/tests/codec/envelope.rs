//! Golden vectors and hostile input for the envelope and every kind of extension.

use crate::common::unhex;
use rgroups_wire::envelope::repair::{Commit, DeliverySet, Report, SenderState, WindowSummary};
use rgroups_wire::envelope::{
    Abandoned, AckEntry, AckList, AckProbe, AckRequest, AckResult, ConsumptionStatus, FlushStep,
    LastOrdered, StateContents, StreamSeqnos, SyncLevel, UnconfirmedRoutes, VERSION, ViewRef,
};
use rgroups_wire::header::EncryptHeader;
use rgroups_wire::session::{FrameKind, SessionId};
use rgroups_wire::{Body, Decode, Encode, Extension, Message, Uuid, fuzzing};

const MEMBER: Uuid = Uuid::new(1, 2);
const VIEW: ViewRef = ViewRef { creator: MEMBER, id: 7 };

/// One value of each kind, in order, with its encoding after the version. `M` is [`MEMBER`].
fn vectors() -> Vec<(Extension, &'static str)> {
    let request = |level| Extension::AckRequest(AckRequest { id: 1 << 32, level });
    let flush = |step| Extension::Flush { number: 5, step: Box::new(step) };
    let last = LastOrdered { view: 6, seqno: 4 };
    let seqnos =
        StreamSeqnos { view: 7, streams: vec![(MEMBER, 9)], ordered: vec![(MEMBER, last)] };
    let status =
        ConsumptionStatus { failures: 2, not_subscribed: true, incomplete: false, merged_in: 6 };
    let entries = vec![
        AckEntry::Results { first: 5, last: 300, result: AckResult::Acknowledged },
        AckEntry::Failure { route: 258, multicast: true, id: Some(301) },
        AckEntry::Failure { route: 0, multicast: false, id: None },
        AckEntry::Loss { multicast: true },
        AckEntry::LateSubscribe { route: 258, is_prefix: true },
        AckEntry::LateSubscribeChecked { route: 258, has_missed: false },
    ];
    let session = SessionId { view: 7, resets: 1 };
    let abandoned = Abandoned {
        member: MEMBER,
        unsent: vec![258],
        last_multicast: 9,
        multicast_routes: vec![5],
        last_ordered: 4,
        ordered_routes: vec![7],
        receivers: vec![UnconfirmedRoutes { member: MEMBER, session, routes: vec![(6, 300)] }],
    };
    vec![
        (Extension::LeaderRequest { round: 5, election: "db".into() }, "00 05 02 6462"),
        (
            Extension::LeaderResponse { round: 5, leader: Some(Box::new((MEMBER, 7))) },
            "01 05 01 M 07",
        ),
        (Extension::ReportRequest { round: 5 }, "02 05"),
        (Extension::ReportResponse { round: 5 }, "03 05"),
        (Extension::SuspectsWereReachable, "04"),
        (Extension::ProbeSuspect(MEMBER), "05 M"),
        (Extension::SuspectAlive(MEMBER), "06 M"),
        (Extension::RemoveMember(MEMBER), "07 M"),
        (Extension::ConfirmDelivery { sender: MEMBER, last: 9 }, "08 M 12"),
        (Extension::DeliveryConfirmed { sender: MEMBER, last: 9 }, "09 M 12"),
        (Extension::MulticastsPurged { last: 9 }, "0a 12"),
        (
            Extension::RepairReport(VIEW, Box::new(report())),
            "0b M 07 01 M 02 04 0c 01 06 08 00 00 01 12 01 00 02",
        ),
        (Extension::RepairCommit(VIEW, Box::new(commit())), "0c M 07 01 M 04 01 0c 0c 01"),
        (Extension::MergeBoundary { view: VIEW, last: 258, is_request: true }, "0d M 07 8404 01"),
        (Extension::UnicastProbe { conn_id: 3, highest: 9 }, "0e 06 12"),
        (Extension::LeaveQueued, "0f"),
        (Extension::LeaveAcknowledged, "10"),
        (Extension::Eviction(MEMBER), "11 M"),
        (Extension::FirstForward { view: 7 }, "12 0e"),
        (Extension::JoinChallenge { view: 7 }, "13 07"),
        (Extension::EndOfTerm { view: 7 }, "14 0e"),
        (Extension::UniformProgress { view: 7, seqno: -1 }, "15 07 01"),
        (Extension::StateWindow { attempt: 3, limit: 2_000_000 }, "16 03 80897a"),
        (Extension::StateStop { attempt: 3 }, "17 03"),
        (Extension::StateAttempt(3), "18 03"),
        (Extension::StateReassembling(vec![(MEMBER, 9)]), "19 01 M 12"),
        (Extension::StateContents(Box::new(contents())), "1a 01 M 12 01 M 00 08"),
        (Extension::StateOrdered(vec![(MEMBER, 9)]), "1b 01 M 12"),
        (request(SyncLevel::OnReceive), "1c 8080808010 00"),
        (request(SyncLevel::OnContiguous), "1c 8080808010 01"),
        (request(SyncLevel::OnDeliver), "1c 8080808010 02"),
        (Extension::Ack { id: 5, result: AckResult::Acknowledged }, "1d 05 00"),
        (Extension::Ack { id: 5, result: AckResult::Received }, "1d 05 01"),
        (Extension::Ack { id: 5, result: AckResult::NotSubscribed }, "1d 05 02"),
        (Extension::Ack { id: 5, result: AckResult::Failed }, "1d 05 03"),
        (Extension::Ack { id: 5, result: AckResult::Missed }, "1d 05 04"),
        (
            Extension::AckProbe(AckProbe { id: 5, view: 7, own_stream: true, seqno: 9 }),
            "1e 05 07 01 12",
        ),
        (Extension::CoversUnordered { seqno: 9 }, "1f 12"),
        (Extension::CoversOrdered { view: 7, seqno: 9 }, "20 07 12"),
        (flush(FlushStep::RequestSeqnos), "21 05 00"),
        (flush(FlushStep::LastSeqnos(seqnos.clone())), "21 05 01 07 01 M 12 01 M 06 08"),
        (flush(FlushStep::AwaitTarget(seqnos.clone())), "21 05 02 07 01 M 12 01 M 06 08"),
        (flush(FlushStep::TargetReached(status)), "21 05 03 02 01 00 06"),
        (flush(FlushStep::AwaitDelivery(seqnos)), "21 05 04 07 01 M 12 01 M 06 08"),
        (flush(FlushStep::RequestSentSeqnos { skipped: vec![MEMBER] }), "21 05 05 01 M"),
        (Extension::Follows(last), "22 06 08"),
        (Extension::Unframed, "23"),
        (Extension::LeftVoluntarily(vec![MEMBER]), "24 01 M"),
        (Extension::Datagram, "25"),
        (Extension::AcknowledgedView { view: 7 }, "26 07"),
        (Extension::Origin(VIEW), "27 M 07"),
        (Extension::Subgroup(VIEW), "28 M 07"),
        (Extension::SentBeforeViews(vec![(7, 9)]), "29 01 07 12"),
        (Extension::RollCall(vec![MEMBER]), "2a 01 M"),
        (Extension::PaddedProbe, "2b"),
        (Extension::PaddedProbeAck, "2c"),
        (Extension::CollectReceipts { last: 9 }, "2d 12"),
        (Extension::Receipts(vec![(MEMBER, 9)]), "2e 01 M 12"),
        (Extension::Quarantined(MEMBER), "2f M"),
        (
            Extension::Acks(Box::new(AckList { reunited_in: 7, entries })),
            "30 07 06 00 05 ac02 00 01 8202 01 01 ad02 01 00 00 00 02 01 03 8202 01 04 8202 00",
        ),
        (super::session::extension(FrameKind::Ping), "31 07 01 ac02 06"),
        (
            Extension::MessagesAbandoned(vec![abandoned]),
            "32 01 M 01 8202 12 01 05 08 01 07 01 M 07 01 01 06 ac02",
        ),
        (Extension::StillMember { member: MEMBER, view: 9 }, "33 M 09"),
        (Extension::UnicastsAbandoned { conn_id: 3, last: 9 }, "34 06 12"),
    ]
}

fn report() -> Report {
    let window = WindowSummary {
        of: MEMBER,
        low: 1,
        delivered: 2,
        received: 6,
        missing: (3..=4).collect(),
        ahead: Default::default(),
        delivery_set: None,
    };
    let own = SenderState { sent: 9, survivor_ranks: (0..=1).collect() };
    Report { windows: vec![window], own: Some(own) }
}

fn commit() -> Commit {
    let set = DeliverySet { upto: 2, ahead: (6..=6).collect(), certain: true };
    Commit { delivery_sets: vec![(MEMBER, set)] }
}

fn contents() -> StateContents {
    StateContents { highest: vec![(MEMBER, 9)], gaps: vec![(MEMBER, 0, 4)] }
}

fn bytes_of(hex: &str) -> bytes::Bytes {
    unhex(&hex.replace('M', "0000000000000001 0000000000000002").replace(' ', ""))
}

fn is_unreadable(contents: &[u8]) -> bool {
    Extension::from_contents(contents) == Extension::Unreadable(contents.into())
}

#[test]
fn every_kind_matches_its_vector() {
    for (extension, hex) in vectors() {
        let contents = bytes_of(&format!("01 {hex}"));
        assert_eq!(extension.to_contents()[..], contents[..], "{extension:?}");
        assert_eq!(Extension::from_contents(&contents), extension);
    }
}

#[test]
fn every_kind_has_a_vector() {
    // Some number of zeros is a valid body of any kind.
    let exists =
        |kind: &u8| (0..100).any(|n| !is_unreadable(&[vec![VERSION, *kind], vec![0; n]].concat()));
    let existing: Vec<u8> = (0..128).filter(exists).collect();
    let mut covered: Vec<u8> = vectors().iter().map(|(e, _)| e.to_contents()[1]).collect();
    covered.dedup();
    assert_eq!(covered, existing);
}

#[test]
fn reference_lists_every_kind() {
    let page = include_str!("../../../../docs/reference/wire-format.md");
    for (extension, _) in vectors() {
        let kind = extension.kind();
        let number = extension.to_contents()[1];
        let owner = kind.owner.name().expect("a known protocol");
        let row = page.lines().find(|line| line.starts_with(&format!("| {owner} |")));
        let column = if kind.role == rgroups_wire::envelope::Role::Control { 2 } else { 3 };
        let cell = row.and_then(|row| row.split('|').nth(column)).unwrap_or_default();
        let entry = format!("{number} `{}`", kind.name);
        assert!(cell.split(',').any(|listed| listed.trim() == entry), "{owner} lacks {entry}");
    }
}

#[test]
fn envelope_is_an_encrypt_header_under_a_private_id() {
    let extension = Extension::ReportRequest { round: 5 };
    let carrier = EncryptHeader::from_bytes(extension.to_bytes()).unwrap();
    assert_eq!(carrier.key_version, Some(bytes_of("01 02 05")));
    let message = Message::multicast(Body::Empty).with_extension(extension);
    assert_eq!(message.headers.to_bytes(), bytes_of("0001 5247 0058 000001 00000003 010205 0100"));
}

#[test]
fn message_keeps_the_latest_extension_of_each_kind() {
    let long = Extension::StateOrdered(vec![(MEMBER, 9); 100]);
    let message = Message::multicast(Body::Empty)
        .with_extension(Extension::FirstForward { view: 1 })
        .with_extension(long.clone())
        .with_extension(Extension::FirstForward { view: 2 });
    let decoded = Message::from_bytes(message.to_bytes()).unwrap();
    assert!(decoded.headers.extensions().eq(&[Extension::FirstForward { view: 2 }, long]));
}

#[test]
fn truncated_extended_or_newer_contents_are_unreadable() {
    for (extension, _) in vectors() {
        let contents = extension.to_contents();
        assert!((0..contents.len()).all(|n| is_unreadable(&contents[..n])), "{extension:?}");
        assert!(is_unreadable(&[&contents[..], &[0]].concat()), "{extension:?}");
        assert!(is_unreadable(&[&[VERSION + 1], &contents[1..]].concat()), "{extension:?}");
    }
}

#[test]
fn declared_length_of_a_list_is_not_preallocated() {
    let contents = Extension::StateOrdered(vec![(MEMBER, 9); 100]).to_contents();
    let Extension::StateOrdered(list) = Extension::from_contents(&contents) else {
        panic!("the list should decode");
    };
    assert_ne!(list.capacity(), 100, "only a preallocated list has exactly this capacity");
}

#[test]
fn mutated_vectors_pass_the_fuzz_target() {
    for (extension, _) in vectors() {
        let original = extension.to_contents();
        for at in 0..original.len() {
            for byte in 0..=u8::MAX {
                let mut contents = original.clone();
                contents[at] = byte;
                fuzzing::envelope(&contents);
            }
        }
    }
}
