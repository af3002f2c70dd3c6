//! Streams under loss, and the wire format.

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rgroups_wire::Uuid;

use super::Network;
use super::stream::{Receiver, Sender};
use crate::message::{
    Ack, Chunk, Frame, Lane, Life, Message, Presence, Timing, ToClient, ToLeader,
};
use crate::state::Operation;
use crate::{Config, Time};

/// Checks that a relayed `frame` leaves 250 of 1,200 bytes for the headers of the stack.
fn assert_fits_one_packet(frame: &Frame) {
    let len = Frame::Relay(Uuid::new(1, 2), frame.encode()).encode().len();
    assert!(len <= 950, "{len} bytes");
}

/// Transfers messages over a link with this loss, and returns the bytes sent per message byte.
fn transfer(seed: u64, loss: f64) -> f64 {
    let mut rng = SmallRng::seed_from_u64(seed);
    let messages: Vec<Bytes> =
        (0..60).map(|n| vec![n; rng.random_range(0..100_000)].into()).collect();
    let (mut sender, mut receiver) = (Sender::new(1), Receiver::default());
    messages.iter().for_each(|message| sender.push(message));
    let mut received = Vec::new();
    let mut sent_bytes = 0;
    for now in (0..60_000).map(Duration::from_millis) {
        for chunk in sender.poll(now) {
            assert_fits_one_packet(&Frame::Chunk(Lane::Bulk, chunk.clone()));
            sent_bytes += chunk.bytes.len();
            if !rng.random_bool(loss) {
                received.extend(receiver.receive(chunk.clone(), now));
            }
            if rng.random_bool(loss / 4.0) {
                received.extend(receiver.receive(chunk, now));
            }
        }
        if let Some(ack) = receiver.poll(now).filter(|_| !rng.random_bool(loss)) {
            sender.acknowledge(&ack, now);
            assert_fits_one_packet(&Frame::Ack(Lane::Bulk, ack));
        }
    }
    assert!(received == messages, "seed {seed}: {} messages arrived", received.len());
    assert_eq!(sender.deadline(), None);
    sent_bytes as f64 / messages.iter().map(Bytes::len).sum::<usize>() as f64
}

#[test]
fn messages_arrive_once_and_in_order_and_only_lost_chunks_are_repeated() {
    for seed in 0..5 {
        assert!(transfer(seed, 0.0) < 1.001);
        assert!(transfer(seed, 0.3) < 1.6);
    }
}

#[test]
fn new_stream_discards_the_partial_message_of_the_old_one() {
    let (mut old, mut new, mut receiver) = (Sender::new(1), Sender::new(2), Receiver::default());
    old.push(&[1; 10_000]);
    new.push(b"new");
    let chunks = old.poll(Time::ZERO);
    assert!(receiver.receive(chunks[0].clone(), Time::ZERO).is_empty());
    assert_eq!(receiver.receive(new.poll(Time::ZERO).remove(0), Time::ZERO), [&b"new"[..]]);
    assert!(receiver.receive(chunks[1].clone(), Time::ZERO).is_empty());
}

#[test]
fn stream_stalls_if_the_receiver_has_forgotten_it() {
    let mut sender = Sender::new(1);
    for now in [0, 1, 2].map(Duration::from_secs) {
        sender.push(b"message");
        let mut receiver = Receiver::default();
        for chunk in sender.poll(now) {
            receiver.receive(chunk, now);
        }
        sender.acknowledge(&receiver.poll(Time::MAX).unwrap(), now);
    }
    assert_eq!(sender.stalled_for(Duration::from_secs(3)), Duration::from_secs(2));
}

fn vectors() -> Vec<(Frame, &'static [u8])> {
    let presence = Presence { version: 5, life: Life::Leaving, replica: None };
    let timing = Timing { sent: Duration::from_secs(7), round_trip: Duration::from_nanos(9) };
    let chunk = Chunk { stream: 2, seq: 300, transmission: 4, bytes: Bytes::from_static(b"ab") };
    let ack = Ack { stream: 2, next: 3, received: vec![5], transmission: 9 };
    let request = ToLeader::Request { id: 8, floor: 6, op: Operation::Release(4) };
    vec![
        (Frame::Ping(presence, timing), b"\x03\x00\x05\x01\x00\x07\x00\x00\x09"),
        (Frame::Message(Message::ToLeader(7, request)), b"\x03\x03\x00\x07\x01\x08\x06\x02\x04"),
        (
            Frame::Message(Message::ToClient(7, ToClient::Grant(8, Some(9)))),
            b"\x03\x03\x01\x07\x02\x08\x01\x09",
        ),
        (Frame::Chunk(Lane::Data, chunk), b"\x03\x04\x01\x02\xac\x02\x04\x02ab"),
        (Frame::Ack(Lane::Bulk, ack), b"\x03\x05\x02\x02\x03\x01\x05\x09"),
        (
            Frame::Relay(Uuid::new(1, 2), Bytes::from_static(b"x")),
            b"\x03\x06\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\x01x",
        ),
    ]
}

#[test]
fn frames_have_their_golden_encoding() {
    for (frame, bytes) in vectors() {
        assert_eq!(frame.encode(), bytes, "{frame:?}");
        assert_eq!(Frame::decode(bytes).unwrap().encode(), bytes);
    }
}

#[test]
fn mutated_datagrams_cause_no_panic() {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut network = Network::new(Uuid::new(1, 1), &Config::default());
    let vectors = vectors();
    let mut sequence = Vec::new();
    for now in (0..50_000).map(Duration::from_millis) {
        let mut bytes = vectors[rng.random_range(0..vectors.len())].1.to_vec();
        for _ in 0..rng.random_range(1..4) {
            let at = rng.random_range(1..bytes.len());
            let filler = [rng.random(), rng.random_range(0..8), 0xff][rng.random_range(0..3usize)];
            bytes.splice(
                at..at + rng.random_range(0..2usize),
                vec![filler; rng.random_range(1..10)],
            );
        }
        crate::fuzz(&bytes);
        sequence.extend([rng.random_range(0..32), bytes.len() as u8]);
        sequence.extend(&bytes);
        if sequence.len() > 1_000 {
            crate::fuzz_network(&std::mem::take(&mut sequence));
        }
        network.receive(Uuid::new(1, 2), &bytes, now);
        network.flush(now);
    }
}
