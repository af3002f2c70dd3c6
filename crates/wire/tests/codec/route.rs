//! Golden vectors and hostile input for route frames.

use crate::common::unhex;
use bytes::Bytes;
use rgroups_wire::route::{
    BlockedReader, OneWayCall, RAW, Route, RouteControl, RouteFrame, RouteKind, RouteOffset,
    WaitStatus, same_route_len,
};
use rgroups_wire::{Uuid, fuzzing};

fn topic(name: &str) -> Bytes {
    let route = Route::new(RouteKind::Topic, name);
    RouteFrame { route: route.key(), echo: true, headers: &[], body: b"x" }.to_bytes()
}

fn vectors() -> Vec<(Bytes, &'static str)> {
    let route = Route::new(RouteKind::Method, "m");
    let call = RouteFrame { route: route.key(), echo: false, headers: b"hh", body: b"x" };
    let offset = RouteOffset { route: route.clone(), multicast: true, window: 3, offset: 300 };
    let reader = BlockedReader {
        route: RAW.clone(),
        senders: Vec::new(),
        waits_for: vec![Uuid::new(0, 0)],
        waits_on: Some(Route::fork("s", "c")),
    };
    let status = WaitStatus { readers: vec![reader], starved: vec![], paused: vec![RAW.clone()] };
    vec![
        (topic("ab"), "f5524701 00 01026162 78"),
        (call.to_bytes(), "f5524701 03 02016d 000000026868 78"),
        (RouteControl::Probe(offset.clone()).to_frame(), "f5524701 00 0400 00 0302016d 01 03 ac02"),
        (RouteControl::Consumed(offset).to_frame(), "f5524701 00 0400 01 0302016d 01 03 ac02"),
        (
            RouteControl::Status(status).to_frame(),
            "f5524701 00 0400 02 01 020000 00 01 00000000000000000000000000000000 \
             01 050301732f63 00 01 020000",
        ),
    ]
}

#[test]
fn frames_match_their_vectors() {
    for (frame, hex) in vectors() {
        assert_eq!(frame, unhex(&hex.replace(' ', "")));
        let decoded = RouteFrame::read(&frame).unwrap();
        assert_eq!(decoded.to_bytes(), frame);
        if RouteKind::of(decoded.route) == Some(RouteKind::Control) {
            assert_eq!(RouteControl::read(decoded.body).unwrap().to_frame(), frame);
        }
    }
}

#[test]
fn mutated_and_truncated_frames_pass_the_fuzz_target() {
    for (frame, _) in vectors() {
        for at in 0..frame.len() {
            fuzzing::route_frame(&frame[..at]);
            for byte in 0..=u8::MAX {
                let mut mutated = frame.to_vec();
                mutated[at] = byte;
                fuzzing::route_frame(&mutated);
            }
        }
    }
}

#[test]
fn payloads_are_grouped_by_route() {
    let raw = Bytes::from("raw");
    let payloads = [raw.clone(), raw.clone(), topic("a"), topic("a"), topic("ax"), raw];
    let lengths = [0, 2, 4, 5, 6].map(|at| same_route_len(&payloads[at..]));
    assert_eq!(lengths, [2, 2, 1, 1, 0]);
    for length in 1..40 {
        for at in 0..length {
            let name = "a".repeat(length);
            let other = format!("{}b{}", &name[..at], &name[at + 1..]);
            assert_eq!(same_route_len(&[topic(&name), topic(&name), topic(&other)]), 2);
        }
    }
}

#[test]
fn one_way_call_lists_the_excluded_members() {
    let mut body = Vec::new();
    OneWayCall::write(&[Uuid::new(1, 2)], b"x", &mut body);
    assert_eq!(body, unhex("00010000000000000001000000000000000278"));
    let call = OneWayCall::read(&body).unwrap();
    assert!(call.excludes(Uuid::new(1, 2)) && !call.excludes(Uuid::new(2, 1)));
    assert_eq!(call.args, b"x");
    assert!(OneWayCall::read(&body[..17]).is_none());
}
