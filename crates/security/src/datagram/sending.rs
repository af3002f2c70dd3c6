//! The sending side of a sealer: its counters, their recent history and its derived keys.

use super::packet::{Header, Kind, PacketKey, PerKind, SenderId};
use super::{MAX_AGE, OVERHEAD, reserve};
use crate::{ClusterKey, Service};
use bytes::{Bytes, BytesMut};
use rgroups_core::{Duration, Time};
use std::collections::VecDeque;

/// The interval at which the counters are recorded.
const RESOLUTION: Duration = Duration::from_millis(1);

pub(super) struct Sending {
    pub(super) id: SenderId,
    pub(super) service: Service,
    /// The counter of the next packet of each kind.
    pub(super) next: PerKind<u64>,
    keys: PerKind<Option<Box<PacketKey>>>,
    /// The values of `next` before the packets of each recorded time, for the last [`MAX_AGE`].
    history: VecDeque<(Time, PerKind<u64>)>,
    buffer: BytesMut,
}

impl Sending {
    pub(super) fn new(id: SenderId, service: Service) -> Self {
        let (keys, history, buffer) = Default::default();
        Self { id, service, next: [0; 3], keys, history, buffer }
    }

    pub(super) fn seal(
        &mut self,
        now: Time,
        key: &ClusterKey,
        kind: Kind,
        plaintext: &[u8],
    ) -> Bytes {
        if self.history.back().is_none_or(|(at, _)| now.since(*at) >= RESOLUTION) {
            while self.history.front().is_some_and(|(at, _)| now.since(*at) > MAX_AGE) {
                self.history.pop_front();
            }
            self.history.push_back((now, self.next));
        }
        let header =
            Header { kind, key: key.id(), sender: self.id, counter: self.next[kind as usize] };
        self.next[kind as usize] += 1;
        let cached = &mut self.keys[kind as usize];
        cached.take_if(|cached| !cached.applies_to(&header));
        reserve(&mut self.buffer, plaintext.len() + OVERHEAD);
        cached.get_or_insert_with(|| PacketKey::derive(key, self.service, &header)).seal(
            &header,
            plaintext,
            &mut self.buffer,
        );
        self.buffer.split().freeze()
    }

    /// Returns counters from which on all packets were sealed within the last `age`.
    pub(super) fn floors(&self, now: Time, age: Duration) -> PerKind<u64> {
        let first = self.history.partition_point(|(at, _)| now.since(*at) > age);
        self.history.get(first).map_or(self.next, |(_, counters)| *counters)
    }

    pub(super) fn forget_keys(&mut self) {
        self.keys = Default::default();
    }
}
