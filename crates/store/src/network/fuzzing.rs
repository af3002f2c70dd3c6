//! The entry point of the fuzz target for the store's streams, pings and relays.

use std::time::Duration;

use rgroups_wire::Uuid;

use super::Network;
use crate::message::{Frame, Lane, Message, Response};
use crate::{Config, Time};

/// Passes a sequence of datagrams to a member that has data in flight. It must not panic, and may
/// send only valid frames.
///
/// Two bytes precede each datagram: one selects its sender and its delay, and one is its length.
#[doc(hidden)]
pub fn fuzz_network(mut input: &[u8]) {
    let mut network = Network::new(Uuid::new(1, 0), &Config::default());
    let mut now = Time::ZERO;
    for lane in [Lane::Data, Lane::Bulk] {
        let message = Message::Response(1, Response::Chunk(vec![0; 5_000].into()));
        network.send(Uuid::new(1, 2), Some(lane), message);
    }
    network.flush(now);
    while let [selector, length, rest @ ..] = input {
        let (datagram, rest) = rest.split_at(rest.len().min(usize::from(*length)));
        input = rest;
        now += Duration::from_millis(u64::from(selector / 4).pow(3));
        network.receive(Uuid::new(1, (selector % 4).into()), datagram, now);
        network.peers.choose_store(&Config::default(), now);
        network.ping(true, now);
        network.reset_stalled(now);
        let (sent, _) = network.flush(now);
        assert!(sent.iter().all(|datagram| Frame::decode(&datagram.payload).is_some()));
    }
}
