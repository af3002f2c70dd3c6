//! Tests of sealers that exchange datagrams directly.

use super::*;
use crate::ClusterKey;
use rgroups_core::Rng;

const REPLAYER: [u8; 4] = [10, 0, 0, 5];

fn keyring(n: u8) -> Keyring {
    Keyring::new(ClusterKey::from_bytes([n; 32]))
}

fn ms(n: u64) -> Time {
    Time::ZERO + Duration::from_millis(n)
}

/// A sealer and everything that it has output.
struct Host {
    sealer: Sealer,
    delivered: Vec<Bytes>,
    rejected: Vec<Rejection>,
}

impl Host {
    fn new(keyring: &Keyring, now: Time) -> Self {
        Self {
            sealer: Sealer::new(keyring, Service::Transport, now).unwrap(),
            delivered: Vec::new(),
            rejected: Vec::new(),
        }
    }

    fn seal(&mut self, now: Time, text: &str) -> Bytes {
        self.sealer.seal(now, true, Bytes::copy_from_slice(text.as_bytes()))
    }

    /// Receives a packet from a port of a host that never responds.
    fn replay(&mut self, now: Time, port: usize, packet: &Bytes) {
        let peer = (REPLAYER, port as u16).into();
        self.sealer.open(now, Datagram { via: Via::Transport, peer, bytes: packet.clone() });
    }

    /// Receives packets, and returns those to send.
    fn receive(&mut self, now: Time, packets: impl IntoIterator<Item = Bytes>) -> Vec<Bytes> {
        for bytes in packets {
            self.sealer.open(
                now,
                Datagram { via: Via::Transport, peer: ([10, 0, 0, 1], 1).into(), bytes },
            );
        }
        self.sealer.advance(now);
        let mut sent = Vec::new();
        while let Some(output) = self.sealer.poll() {
            match output {
                Output::Deliver(datagram) => self.delivered.push(datagram.bytes),
                Output::Transmit(datagram) if datagram.peer.ip() == IpAddr::from(REPLAYER) => {}
                Output::Transmit(datagram) => sent.push(datagram.bytes),
                Output::Reject(_, rejected) => self.rejected.push(rejected.why),
            }
        }
        sent
    }
}

/// Passes `packets` to `receiver`, and then all control messages in both directions, which it returns.
fn exchange(
    now: Time,
    sender: &mut Host,
    receiver: &mut Host,
    mut packets: Vec<Bytes>,
) -> Vec<Bytes> {
    let mut control = Vec::new();
    while !packets.is_empty() {
        let responses = receiver.receive(now, packets);
        packets = sender.receive(now, responses);
        control.extend(packets.clone());
    }
    control
}

fn send(now: Time, sender: &mut Host, receiver: &mut Host, text: &str) -> Bytes {
    let packet = sender.seal(now, text);
    exchange(now, sender, receiver, vec![packet.clone()]);
    packet
}

/// The vector was computed from docs/reference/wire-format.md with Python's `cryptography`.
#[test]
fn packet_matches_an_independent_implementation() {
    let key = ClusterKey::from_bytes(std::array::from_fn(|i| i as u8));
    assert_eq!(key.id().to_string(), "62d2bf61");
    let header =
        Header { kind: Kind::Multicast, key: key.id(), sender: [0xa5; 16], counter: (3 << 20) + 7 };
    let mut packet = BytesMut::new();
    PacketKey::derive(&key, Service::Transport, &header).seal(&header, b"hello", &mut packet);
    let expected = "f10162d2bf61a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5000000300007\
                    59f7c9ae5fafda356a12266f42d17b62174e00f473";
    assert_eq!(format!("{packet:x}"), expected);
    assert_eq!((Header::decode(&packet), packet.len()), (Some(header), 5 + OVERHEAD));
}

#[test]
fn first_datagram_is_delivered_once_after_the_challenge() {
    let keys = keyring(1);
    let (mut a, mut b) = (Host::new(&keys, ms(0)), Host::new(&keys, ms(0)));
    let packet = a.seal(ms(5), "first");
    let challenge = b.receive(ms(5), [packet.clone(), packet.clone()]);
    assert_eq!((challenge.len(), b.delivered.len()), (1, 0));
    // The first challenge is lost.
    let retry = b.sealer.deadline().unwrap();
    let challenge = b.receive(retry, []);
    let response = a.receive(retry, challenge.clone());
    assert_eq!(response[0].len(), challenge[0].len());
    b.receive(retry, response);
    b.receive(retry, [packet]);
    assert_eq!(b.delivered, ["first"]);
    assert_eq!(b.rejected, [Rejection::Replayed; 2]);
}

#[test]
fn restarted_receiver_rejects_everything_recorded_before() {
    // The restart is immediate, so that the recording is within the reach of a challenge.
    for challenge_delay in [0, 300] {
        let keys = keyring(1);
        let (mut a, mut b) = (Host::new(&keys, ms(0)), Host::new(&keys, ms(0)));
        let mut recorded = vec![a.seal(ms(5_000), "old")];
        recorded.extend(exchange(ms(5_000), &mut a, &mut b, recorded.clone()));
        assert_eq!(b.delivered, ["old"]);
        let mut b = Host::new(&keys, ms(5_001));
        let challenges = b.receive(ms(5_002), recorded.clone());
        b.receive(ms(5_002), recorded.clone());
        let now = ms(5_002 + challenge_delay);
        exchange(now, &mut b, &mut a, challenges);
        b.receive(now, recorded);
        send(now, &mut a, &mut b, "new");
        assert_eq!(b.delivered, ["new"]);
    }
}

#[test]
fn response_to_a_new_member_survives_a_slow_challenge() {
    let keys = keyring(1);
    let (mut old, mut new) = (Host::new(&keys, ms(0)), Host::new(&keys, ms(9_000)));
    send(ms(9_000), &mut new, &mut old, "request");
    let mut new_again = Host::new(&keys, ms(9_100));
    let request = new_again.seal(ms(9_100), "request");
    old.receive(ms(9_100), [request]);
    let challenge = new_again.receive(ms(9_101), [old.seal(ms(9_101), "response")]);
    exchange(ms(9_400), &mut new_again, &mut old, challenge);
    assert_eq!(new_again.delivered, ["response"]);
}

#[test]
fn forgotten_sender_cannot_be_replayed() {
    let keys = keyring(1);
    let [mut a, mut b, mut c] = [(); 3].map(|()| Host::new(&keys, ms(0)));
    send(ms(1), &mut b, &mut a, "hello");
    let recorded = send(ms(2), &mut a, &mut b, "once");
    let later = ms(2) + IDLE_TIMEOUT;
    send(later, &mut c, &mut b, "other");
    assert_eq!(b.sealer.verified.len(), 1);
    exchange(later, &mut a, &mut b, vec![recorded]);
    assert_eq!(b.delivered, ["once", "other"]);
}

#[test]
fn every_mutation_is_rejected_and_leaves_the_original_acceptable() {
    let keys = keyring(1);
    let (mut a, mut b) = (Host::new(&keys, ms(0)), Host::new(&keys, ms(0)));
    send(ms(1), &mut a, &mut b, "first");
    let (packet, mut rng) = (a.seal(ms(2), "second"), Rng::new(1));
    let flipped = (0..packet.len() * 8).map(|bit| {
        let mut bytes = packet.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        Bytes::from(bytes)
    });
    let truncated = (0..packet.len()).map(|n| packet.slice(..n));
    let random = (0..5_000)
        .map(|n| [MAGIC].into_iter().chain((0..n % 90).map(|_| rng.below(3) as u8)).collect());
    let mutations: Vec<Bytes> = flipped.chain(truncated).chain(random).collect();
    b.receive(ms(2), mutations.clone());
    assert_eq!(b.rejected.len(), mutations.len());
    assert!(b.sealer.pending.is_empty());
    b.receive(ms(2), [packet]);
    assert_eq!(b.delivered, ["first", "second"]);
}

#[test]
fn recorded_senders_use_bounded_memory_and_do_not_block_a_live_one() {
    let keys = keyring(1);
    let mut b = Host::new(&keys, ms(0));
    let large = "x".repeat(60_000);
    let dead: Vec<Bytes> =
        (0..2 * MAX_PENDING).map(|_| Host::new(&keys, ms(0)).seal(ms(1), &large)).collect();
    b.receive(ms(1), dead.clone());
    assert!(b.sealer.pending.len() <= MAX_PENDING && b.sealer.held_bytes <= MAX_HELD_BYTES);
    send(ms(2), &mut Host::new(&keys, ms(0)), &mut b, "live");
    b.receive(ms(1) + MAX_AGE, []);
    assert_eq!((b.sealer.held_bytes, b.sealer.deadline(), b.rejected.len()), (0, None, dead.len()));
    assert_eq!(b.delivered, ["live"]);
}

#[test]
fn rotation_loses_nothing_and_a_removed_key_is_rejected() {
    let (left, right, old) = (keyring(1), keyring(1), keyring(1).primary());
    let [mut a, mut b, mut stale] = [&left, &right, &keyring(1)].map(|keys| Host::new(keys, ms(0)));
    send(ms(1), &mut stale, &mut b, "before");
    let new = ClusterKey::from_bytes([2; 32]);
    let steps: [&dyn Fn(&Keyring); 3] = [
        &|keys| assert!(keys.add(new.clone()).is_ok()),
        &|keys| keys.use_key(new.id()).unwrap(),
        &|keys| keys.remove(old).unwrap(),
    ];
    for (step, keys) in steps.iter().flat_map(|step| [(step, &left), (step, &right)]) {
        step(keys);
        send(ms(2), &mut a, &mut b, "to b");
        send(ms(2), &mut b, &mut a, "to a");
    }
    assert_eq!((a.delivered.len(), b.delivered.len()), (6, 7));
    send(ms(3), &mut stale, &mut b, "after");
    send(ms(3), &mut b, &mut stale, "secret");
    assert_eq!((b.delivered.len(), stale.delivered.len()), (7, 0));
    assert!(
        b.rejected.contains(&Rejection::WrongKey) && stale.rejected.contains(&Rejection::WrongKey)
    );
}

#[test]
fn plain_text_gets_one_small_notice() {
    let mut b = Host::new(&keyring(1), ms(0));
    let notices = b.receive(ms(1), vec![Bytes::from(vec![0x29; 100]); 50]);
    assert_eq!((notices.len(), &b.rejected[..]), (1, &[Rejection::PlainText; 50][..]));
    assert_eq!(require_plain_text(&notices[0]).unwrap_err().why, Rejection::Encrypted);
    assert_eq!(b.receive(ms(1_000), notices), [] as [Bytes; 0]);
}

#[test]
fn key_changes_with_the_epoch() {
    let keys = keyring(1);
    let (mut a, mut b) = (Host::new(&keys, ms(0)), Host::new(&keys, ms(0)));
    a.sealer.sending.next[Kind::Multicast as usize] = (1 << 20) - 2;
    send(ms(1), &mut a, &mut b, "1");
    let (last, first) = (a.seal(ms(1), "2"), a.seal(ms(1), "3"));
    b.receive(ms(1), [first, last]);
    assert_eq!(b.delivered, ["1", "3", "2"]);
}

#[test]
fn challenges_to_many_slow_senders_are_rarely_repeated() {
    let keys = keyring(1);
    let mut b = Host::new(&keys, ms(0));
    let packets = (0..200).map(|_| Host::new(&keys, ms(0)).seal(ms(1), "hello"));
    assert_eq!(b.receive(ms(1), packets).len(), 200);
    let repeated: usize = (2..1_000).map(|at| b.receive(ms(at), []).len()).sum();
    assert_eq!(repeated, 200);
}

#[test]
fn replays_neither_redirect_nor_displace_a_challenge() {
    // From many ports, the replays exceed both the challenges and the held bytes.
    for ports in [1, 2 * MAX_PENDING] {
        let keys = keyring(1);
        let (mut a, mut b) = (Host::new(&keys, ms(0)), Host::new(&keys, ms(5_000)));
        let recorded = a.seal(ms(1), &"x".repeat(30_000));
        let flood = |b: &mut Host, now| (0..ports).for_each(|port| b.replay(now, port, &recorded));
        flood(&mut b, ms(5_000));
        b.receive(ms(5_000), []);
        let (now, text) = (ms(5_001), Bytes::from(vec![7; 60_000]));
        let challenge = b.receive(now, [a.sealer.seal(now, false, text.clone())]);
        assert_eq!(challenge.len(), 1);
        flood(&mut b, now);
        exchange(now, &mut b, &mut a, challenge);
        assert!(b.delivered == [text]);
        assert_eq!((b.sealer.held_bytes, b.sealer.deadline()), (0, None));
    }
}

#[test]
fn replayer_is_reported_whether_or_not_the_sender_is_known() {
    let keys = keyring(1);
    let [mut a, mut b, mut c] = [(); 3].map(|()| Host::new(&keys, ms(0)));
    let recorded = send(ms(1), &mut a, &mut b, "once");
    for host in [&mut b, &mut c] {
        (0..REPORTED_PACKETS).for_each(|_| host.replay(ms(2), 9, &recorded));
        host.sealer.advance(ms(2) + MAX_AGE);
        let Some(Output::Reject(from, rejected)) = host.sealer.poll() else { panic!("no report") };
        assert_eq!((from, rejected.why), ((REPLAYER, 9).into(), Rejection::UnconfirmedSource));
    }
}

#[test]
fn datagram_of_another_service_fails_authentication() {
    let mut diagnostics = Sealer::new(&keyring(1), Service::Diagnostics, ms(0)).unwrap();
    let mut b = Host::new(&keyring(1), ms(0));
    b.receive(ms(1), [diagnostics.seal(ms(1), false, "keys".into())]);
    assert_eq!(b.rejected, [Rejection::Forged]);
}

#[test]
fn control_messages_match_their_vectors() {
    use super::packet::Control;
    let to = *b"0123456789abcdef";
    for (control, vector) in [
        (
            Control::Challenge { to, age_us: 258 },
            b"\x000123456789abcdef\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
        ),
        (
            Control::Response { to, challenge: 1, floors: [2, 3, 4] },
            b"\x010123456789abcdef\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04",
        ),
    ] {
        assert_eq!(control.encode(), vector);
        assert_eq!(Control::decode(vector).unwrap().encode(), vector);
    }
}
