//! Golden vectors of STORE's messages and of a snapshot. A change here breaks rolling upgrades.

use alloc::vec::Vec;

use super::group::{LEASE, acquire, put};
use super::parts::{open_log, request};
use crate::services::store::CounterAction;
use crate::services::store::log::Summary;
use crate::services::store::message::{Chunk, Hello, Progress, Welcome};
use crate::services::store::state::{Claim, Command, Entry, Operation, Position};
use crate::services::store::*;

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
}

#[test]
fn messages_match_their_vectors_and_reject_truncation() {
    let at = Position { epoch: 7, index: 9 };
    let progress = Progress { applied: Some(at), written: None };
    let chunk = Chunk { offset: 0, total: 3, bytes: "ab".into() };
    let summary = Summary {
        configured: 2,
        standby: false,
        ballot: 3,
        generation: 300,
        applied: at,
        last: 10,
        quorum: (2, 3),
        previous_quorum: 2,
        written: Some(5),
    };
    let claims = [Claim { id: 1, request: acquire(true), token: 6 }].into();
    let welcome = Welcome {
        epoch: 7,
        session: 8,
        generation: 6,
        quorum: 2,
        progress,
        diverged: false,
        recovered: true,
        locks: [(1, Some(6))].into(),
    };
    let submit = |op| ToLeader::Request { epoch: 7, session: 8, id: 2, floor: 1, op }.into();
    let execute = |execute| submit(Operation::Execute(execute));
    let add =
        Execute::Counter { name: "c".into(), initial: -1, action: CounterAction::AddAndGet(2) };
    let write = MapAction::Write {
        key: "k".into(),
        expected: Expected::Version(5),
        value: Some("v".into()),
    };
    let entries = [Entry { time: 6, command: Command::Fence(8) }].into();
    let vectors: [(Payload, &str); 26] = [
        (ToLeader::Promise(7, summary).into(), "0000 07 02 00 03 ac02 0709 0a 0203 02 0105"),
        (ToLeader::Outvoted(7, 4).into(), "0001 07 04"),
        (ToLeader::Chunk(7, chunk.clone()).into(), "0002 07 00 03 026162"),
        (ToLeader::Received(7, 2).into(), "0003 07 02"),
        (ToLeader::Appended(7, 9).into(), "0004 07 09"),
        (ToLeader::OutOfSync(7).into(), "0005 07"),
        (ToLeader::Follow(7, at).into(), "0006 07 0709"),
        (
            ToLeader::Hello(Hello { lease: LEASE, progress, claims }).into(),
            "0007 0500 01070900 01 01 00016c 01 01 06",
        ),
        (execute(add), "0008 07080201 0000 0163 01 0204"),
        (
            execute(Execute::Map { name: "m".into(), action: write, ttl: Some(LEASE) }),
            "0008 07080201 0001 016d 01 016b 0305 010176 010500",
        ),
        (execute(Execute::SetQuorum(3)), "0008 07080201 0003 03"),
        (submit(Operation::Release(1)), "0008 07080201 02 01"),
        (ToLeader::Goodbye(8).into(), "0009 08"),
        (ToReplica::Prepare(7, 3).into(), "0100 07 03"),
        (ToReplica::Fetch { epoch: 7, from: at, commit: 8 }.into(), "0101 07 0709 08"),
        (ToReplica::Received(7, 2).into(), "0102 07 02"),
        (ToReplica::Chunk(7, chunk).into(), "0103 07 00 03 026162"),
        (
            ToReplica::Append { epoch: 7, first: 10, entries, commit: 9 }.into(),
            "0104 07 0a 01 060308 09",
        ),
        (ToReplica::Refused(7, VoterRefusal::TooManyVoters { quorum: 2 }).into(), "0105 07 0002"),
        (ToClient::Announce(Availability::Available, 2).into(), "0200 03 02"),
        (ToClient::Welcome(welcome).into(), "0201 07 08 06 02 01070900 00 01 01010106"),
        (
            ToClient::Response { id: 2, result: Ok(Outcome::Counter(2)), progress }.into(),
            "0202 02 000104 01070900",
        ),
        (ToClient::Grant { id: 1, token: Some(6), progress }.into(), "0203 01 0106 01070900"),
        (ToClient::Surviving(6).into(), "0204 06"),
        (Payload::Renew { generation: Some(6), session: 8, sent: 9 }, "03 0106 08 09"),
        (Payload::Renewed { session: 8, sent: 9, quorum: 2, lease: LEASE }, "04 08 09 02 0500"),
    ];
    for (payload, text) in vectors {
        let bytes = [hex("0401"), hex(text)].concat();
        assert_eq!(payload.encode(), bytes, "{payload:?}");
        assert_eq!(Payload::decode(&bytes), Some(payload));
        assert!((0..bytes.len()).all(|length| Payload::decode(&bytes[..length]).is_none()));
        assert_eq!(Payload::decode(&[&bytes[..], &[0]].concat()), None);
    }
}

#[test]
fn snapshot_matches_its_vector() {
    let mut log = open_log();
    let set = Execute::Counter { name: "c".into(), initial: 0, action: CounterAction::Set(1) };
    request(&mut log, 1, Operation::Acquire(acquire(true)));
    request(&mut log, 2, Operation::Execute(set));
    request(&mut log, 3, Operation::Execute(put("k", "v")));
    let bytes = hex("01 0a 02 02 06 11 010701 01070611
        01 0c 0000000000000001 0000000000000002 0500 00 03 01 03 00020100
        01 01 00016c 01 010f0c01 00 01 0c01 00016c 010f 00
        01 016d 01 016b 0176 11 00 00
        01 0163 02 0a
        00 06");
    assert_eq!(log.transfer_to(Position::default()), bytes);
    let mut copy = Log::default();
    assert!(copy.install(&bytes));
    assert_eq!(copy.state, log.state);
}
