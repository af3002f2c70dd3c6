//! The entry points of the fuzz targets. Each panics if a security property is violated.
//!
//! A fuzzer cannot produce authentic traffic, so its input is also a script for an attacker on the
//! path between two real peers. Each step has four bytes: an action, a peer and two arguments.

use crate::datagram::{Datagram, Output, Sealer, Via};
use crate::stream::{Side, TlsContext};
use crate::{ClusterKey, Keyring, Service};
use bytes::{Bytes, BytesMut};
use rgroups_core::{Duration, Time};
use std::collections::BTreeSet;
use std::io::IoSlice;

const RANDOM: &str = "the system should provide random bytes";

fn keyring() -> Keyring {
    Keyring::new(ClusterKey::from_bytes([1; 32]))
}

/// Drops, replays, reflects and alters the datagrams of two sealers, which may restart. Each may
/// deliver only what was sealed since its start, and only once. Returns the number of deliveries.
pub fn sealed_datagrams(script: &[u8]) -> usize {
    let keyring = keyring();
    let start = |now| Sealer::new(&keyring, Service::Transport, now).expect(RANDOM);
    let mut now = Time::ZERO;
    let mut sealers = [start(now), start(now)];
    let mut deliverable = [BTreeSet::new(), BTreeSet::new()];
    let mut recorded = vec![Bytes::copy_from_slice(script)];
    let mut delivered = 0;
    for (step, &[action, peer, a, b]) in script.as_chunks().0.iter().enumerate() {
        now += Duration::from_micros(10);
        let side = usize::from(peer % 2);
        let sealer = &mut sealers[side];
        match action % 16 {
            0 => {
                *sealer = start(now);
                deliverable[side].clear();
            }
            1 => now += Duration::from_millis(u64::from(a) << (b % 11)),
            2..=4 => {
                let plaintext = Bytes::from(step.to_be_bytes().repeat(1 + usize::from(a)));
                deliverable[1 - side].insert(plaintext.clone());
                recorded.push(sealer.seal(now, b % 2 == 0, plaintext));
            }
            action => {
                let age = usize::from(a) % recorded.len();
                let mut bytes = recorded[recorded.len() - 1 - age].to_vec();
                let at = usize::from(b) % bytes.len();
                match action {
                    5 => bytes[at] ^= peer,
                    6 => bytes.truncate(at),
                    _ => {}
                }
                let peer = ([10, 0, 0, peer / 2], u16::from(b)).into();
                sealer.open(now, Datagram { via: Via::Transport, peer, bytes: bytes.into() });
            }
        }
        sealer.advance(now);
        while let Some(output) = sealer.poll() {
            match output {
                Output::Deliver(datagram) => {
                    assert!(deliverable[side].remove(&datagram.bytes), "forged or replayed");
                    delivered += 1;
                }
                Output::Transmit(datagram) => recorded.push(datagram.bytes),
                Output::Reject(..) => {}
            }
        }
    }
    delivered
}

/// Splits, alters and extends the byte streams of a connection with a cluster key. Each side may
/// receive only a prefix of what the other has sent. Returns the number of bytes received.
pub fn session(script: &[u8]) -> usize {
    let context = TlsContext::with_keyring(&keyring());
    let connect = || [Side::Client, Side::Server].map(|side| context.session(side).expect(RANDOM));
    for mut session in connect() {
        let mut plaintext = BytesMut::new();
        let _ = session.decrypt(script, &mut plaintext);
        assert!(plaintext.is_empty() && !session.is_established(), "accepted a stranger");
    }
    let mut sessions = connect();
    // All three are indexed by the sending side.
    let mut in_flight = [Vec::new(), Vec::new()];
    let mut sent = [Vec::new(), Vec::new()];
    let mut received = [BytesMut::new(), BytesMut::new()];
    for &[action, peer, a, b] in script.as_chunks().0 {
        let side = usize::from(peer % 2);
        let (sender, bytes) = (&mut sessions[side], &mut in_flight[side]);
        while sender.wants_write() && sender.write_to(bytes).is_ok() {}
        let number = usize::from(u16::from_be_bytes([a, b]));
        let at = number.min(bytes.len());
        match action % 16 {
            0 if at < bytes.len() => bytes[at] ^= peer,
            1 => bytes.insert(at, peer),
            2 => bytes.truncate(at),
            3..=6 => {
                let plaintext = vec![peer; number];
                let length = sender.encrypt(&[IoSlice::new(&plaintext)]);
                sent[side].extend_from_slice(&plaintext[..length]);
            }
            _ => {
                let result = sessions[1 - side].decrypt(&bytes[..at], &mut received[side]);
                bytes.drain(..at);
                if result.is_err() {
                    break;
                }
            }
        }
    }
    assert!((0..2).all(|side| sent[side].starts_with(&received[side])), "forged or replayed");
    received.iter().map(BytesMut::len).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `target` on mutations of a script that delivers data. Some must still do so.
    fn mutate(target: fn(&[u8]) -> usize, script: &[[u8; 4]], runs: usize) {
        let mut rng = rgroups_core::Rng::new(1);
        let mut delivering = 0;
        for _ in 0..runs {
            let mut bytes = script.as_flattened().repeat(3);
            for _ in 0..rng.below(24) {
                let at = rng.below(bytes.len() as u64) as usize;
                let limit = if rng.chance(0.5) { 8 } else { 256 };
                bytes[at] = rng.below(limit) as u8;
            }
            delivering += usize::from(target(&bytes) > 0);
        }
        assert!(delivering > runs / 4, "only {delivering} runs delivered data");
    }

    #[test]
    fn mutated_datagram_scripts_deliver_nothing_forged_or_replayed() {
        // After a pause: a packet, the challenge, the response and a replay.
        let script =
            [[1, 0, 9, 0], [2, 0, 0, 0], [7, 1, 0, 0], [7, 0, 0, 0], [7, 1, 1, 0], [7, 1, 3, 0]];
        mutate(sealed_datagrams, &script, 2_000);
    }

    #[test]
    fn mutated_session_scripts_deliver_nothing_forged() {
        // The three flights of the handshake, and then data.
        let script = [[7, 0, 9, 0], [7, 1, 9, 0], [7, 0, 9, 0], [3, 0, 1, 0], [7, 0, 9, 0]];
        mutate(session, &script, 200);
    }
}
