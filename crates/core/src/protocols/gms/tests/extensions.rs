//! Tests of address extensions and stack signatures with peers that behave like JGroups members.

use super::*;
use crate::protocols::gms::payload::{self, JoinResponse};
use crate::testing::test_stack::view;
use crate::types::capabilities::tagged;
use crate::types::extension::Extension;
use crate::types::signature::SIGNED;
use crate::wire::address::{ExtendedUuid, FlagsUuid};
use crate::wire::{Address, Decode, Encode, Flags, JoinRsp, Reader};
use bytes::Bytes;

/// Returns the address of member `m` with flags, a binary entry and a null value.
fn extended(m: u64) -> Address {
    let binary = (Bytes::from_static(&[0xff]), Some(Bytes::from_static(&[0xfe, 0])));
    let entries = [binary, (Bytes::from_static(b"null"), None)].into();
    Address::Extended(Box::new(ExtendedUuid { base: FlagsUuid { uuid: id(m), flags: 2 }, entries }))
}

fn bodies(sent: &[wire::Message], wanted: GmsKind) -> Vec<wire::Body> {
    sent.iter().filter(|m| kind(m) == Some(wanted)).map(|m| m.body.clone()).collect()
}

#[test]
fn coordinator_keeps_extended_addresses_intact() {
    let flagged = Address::Flags(Box::new(FlagsUuid { uuid: id(9), flags: 2 }));
    for address in [extended(9), flagged] {
        let mut c = Cluster::idle(1);
        c.at(1).arrive(9, payload::join_request(id(1), address.clone()).wire);
        let body = bodies(&c.at(1).sent(), GmsKind::JoinRsp).remove(0);
        let view = JoinRsp::from_bytes(body.as_bytes().unwrap().clone()).unwrap().view.unwrap();
        assert_eq!(view.members()[1].to_bytes(), address.to_bytes());
    }
}

#[test]
fn merge_request_lists_extended_addresses() {
    let mut c = Cluster::idle(1);
    let theirs =
        View::clone(&view(3, &[9])).with_extensions(|_| Extension::from_wire(&extended(9)));
    let views = [(id(9), theirs)].into();
    c.at(1).event_up(MembershipEvent::MergeViews { views, announced: Vec::new() }.into());
    let body = bodies(&c.at(1).sent(), GmsKind::MergeReq).remove(0);
    let mut reader = Reader::new(body.as_bytes().unwrap().clone());
    let members = wire::address_codec::decode_addrs(&mut reader, "members").unwrap().unwrap();
    assert_eq!(members[0].to_bytes(), extended(9).to_bytes());
}

#[test]
fn joiner_leaves_if_jgroups_coordinator_admits_it_beside_an_incompatible_member() {
    let (local, other) = (tagged(9, 9, SIGNED), tagged(2, 2, SIGNED | 1 << 16));
    for (members, fails) in [([id(1), other, local], true), ([id(1), local, other], false)] {
        let discovery_results = Arc::new(Mutex::new([found(1, true, true)].into()));
        let below = StubLayer { discovery_results, ..StubLayer::default() };
        let layers: [Box<dyn Protocol>; 2] =
            [Box::new(below), Box::new(Gms::new(GmsConfig::default()))];
        let mut joiner = TestStack::without_top_probe(9, local, layers.into());
        let digest = members.iter().map(|m| (*m, SeqnoPair::default())).collect();
        let view = View::new(4, id(1), members);
        joiner
            .arrive(1, payload::join_response(local, &view, &digest, Flags::empty()).unwrap().wire);
        let difference = "the group runs SEQUENCER, but this member does not";
        let failed = joiner.app_events().iter().any(|e| {
            matches!(e, AppEvent::ConnectFailed { reason, stack_mismatch: true } if **reason == *difference)
        });
        assert_eq!((failed, joiner.stack.group().view.is_none()), (fails, fails));
        assert_eq!(bodies(&joiner.sent(), GmsKind::LeaveReq).len(), usize::from(fails));
    }
}

/// Sends these join requests to a new coordinator that still awaits the acknowledgement of a view,
/// so that they are queued. Returns the reasons of its rejections.
fn rejections(joiners: impl IntoIterator<Item = Address>) -> Vec<alloc::string::String> {
    let mut c = Cluster::idle(1);
    c.at(1).arrive(2, payload::join_request(id(1), id(2)).wire);
    for address in joiners {
        let src = address.uuid().map(Address::from);
        c.at(1).arrive(0, wire::Message { src, ..payload::join_request(id(1), address).wire });
    }
    let responses = bodies(&c.at(1).sent(), GmsKind::JoinRsp);
    let reason = |body| match payload::read_join_response(body)? {
        JoinResponse::Refused(reason) => Some(reason),
        JoinResponse::Accepted(..) => None,
    };
    responses.iter().filter_map(reason).collect()
}

#[test]
fn metadata_of_a_view_is_bounded() {
    // Each member has 250 bytes of entries, so 128 of them reach the limit.
    let extension = Extension::of([("k", "v".repeat(247).as_str())]);
    let joiners = (3..3 + 129).map(|m| Extension::address(id(m), extension.as_ref()));
    assert_eq!(
        rejections(joiners.chain([id(999).into()])),
        ["the metadata of all members would total 32250 bytes, but the limit is 32000"]
    );
}
