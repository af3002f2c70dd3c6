//! Tests of the simulated TCP connections.

use super::*;
use crate::addresses;
use crate::event_queue::EventQueue;
use crate::network::Link;

const A: Host = Host(0);
const B: Host = Host(1);
const PROCESS_A: Incarnation = Incarnation(0);
const PROCESS_B: Incarnation = Incarnation(1);
const CONN: ConnId = ConnId(1);

/// Two hosts, with a listening process on B.
struct Pair {
    streams: Streams,
    net: Network,
    rng: Rng,
    event_queue: EventQueue<ConnectionEvent>,
    now: Time,
    events: Vec<(Incarnation, RawEvent)>,
    /// Whether B's process has stopped reading from its kernel.
    frozen: bool,
}

impl Pair {
    fn new() -> Self {
        let mut streams = Streams::new(Kernel::default());
        for host in [A, B] {
            streams.add_host(addresses::ip(host), host);
        }
        streams.listen(PROCESS_B, Port::Transport, addresses::transport(B));
        Pair {
            streams,
            net: Network::new(Link::lan()),
            rng: Rng::new(5),
            event_queue: EventQueue::default(),
            now: Time::ZERO,
            events: Vec::new(),
            frozen: false,
        }
    }

    fn with(&mut self, f: impl FnOnce(&mut Streams, &mut Context<'_>)) {
        let mut out = Vec::new();
        let (net, rng) = (&mut self.net, &mut self.rng);
        f(&mut self.streams, &mut Context { now: self.now, net, rng, out: &mut out });
        while !out.is_empty() {
            for effect in std::mem::take(&mut out) {
                match effect {
                    Effect::Schedule(at, step) => self.event_queue.schedule(at, step),
                    Effect::Notify(incarnation, event) => {
                        if !(self.frozen && incarnation == PROCESS_B) {
                            let (net, rng) = (&mut self.net, &mut self.rng);
                            let mut cx = Context { now: self.now, net, rng, out: &mut out };
                            self.streams.on_read(incarnation, &event, &mut cx);
                        }
                        self.events.push((incarnation, event));
                    }
                }
            }
        }
    }

    fn op(&mut self, host: Host, incarnation: Incarnation, op: RawOp) {
        self.with(|s, cx| s.op(host, incarnation, op, cx));
    }

    fn connect(&mut self) {
        let to = addresses::transport(B);
        self.op(A, PROCESS_A, RawOp::Connect { conn: CONN, port: Port::Transport, to });
    }

    fn write(&mut self, bytes: &'static [u8]) {
        self.op(
            A,
            PROCESS_A,
            RawOp::Write {
                conn: CONN,
                bytes: Bytes::from_static(bytes),
                class: TrafficClass::Ordered,
                may_slice: false,
            },
        );
    }

    fn run(&mut self, how_long: Duration) {
        let end = self.now + how_long;
        while let Some((at, step)) = self.event_queue.pop_due(end) {
            self.now = at;
            self.with(|s, cx| s.step(step, cx));
        }
        self.now = end;
    }

    fn received(&self) -> Vec<u8> {
        let bytes = self.events.iter().filter_map(|(incarnation, e)| match e {
            RawEvent::Received { bytes, .. } if *incarnation == PROCESS_B => Some(bytes.to_vec()),
            _ => None,
        });
        bytes.flatten().collect()
    }

    fn was_notified(&self, incarnation: Incarnation, wanted: impl Fn(&RawEvent) -> bool) -> bool {
        self.events.iter().any(|(l, e)| *l == incarnation && wanted(e))
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn writes_around_connect_arrive_in_order() {
    let mut t = Pair::new();
    t.connect();
    t.write(b"hello ");
    t.run(SECOND);
    t.write(b"world");
    t.run(SECOND);
    assert_eq!(t.received(), b"hello world");
    assert!(t.was_notified(PROCESS_A, |e| matches!(e, RawEvent::Connected { .. })));
}

#[test]
fn connect_without_listener_is_refused() {
    let mut t = Pair::new();
    t.with(|s, cx| s.exit(B, PROCESS_B, Exit::Killed, cx));
    t.connect();
    t.run(SECOND);
    assert!(
        t.was_notified(PROCESS_A, |e| matches!(e, RawEvent::ConnectFailed { refused: true, .. }))
    );
}

#[test]
fn connect_to_powered_off_host_times_out() {
    let mut t = Pair::new();
    t.with(|s, cx| s.exit(B, PROCESS_B, Exit::PowerOff, cx));
    t.connect();
    t.run(SECOND);
    assert!(t.events.is_empty());
    t.run(SECOND * 2);
    assert!(
        t.was_notified(PROCESS_A, |e| matches!(e, RawEvent::ConnectFailed { refused: false, .. }))
    );
}

#[test]
fn orderly_close_follows_all_data() {
    let mut t = Pair::new();
    t.connect();
    t.write(b"last words");
    t.op(A, PROCESS_A, RawOp::Close { conn: CONN, how: node::Closing::Orderly });
    t.run(SECOND);
    assert_eq!(t.received(), b"last words");
    assert!(matches!(t.events.last(), Some((PROCESS_B, RawEvent::Closed { reset: false, .. }))));
    assert_eq!(t.streams.open_at(PROCESS_A) + t.streams.open_at(PROCESS_B), 0);
}

#[test]
fn abort_resets_the_peer() {
    let mut t = Pair::new();
    t.connect();
    t.run(SECOND);
    t.op(A, PROCESS_A, RawOp::Close { conn: CONN, how: node::Closing::Abort });
    t.run(SECOND);
    assert!(t.was_notified(PROCESS_B, |e| matches!(e, RawEvent::Closed { reset: true, .. })));
}

#[test]
fn kernel_closes_connections_of_killed_process() {
    let mut t = Pair::new();
    t.connect();
    t.run(SECOND);
    t.with(|s, cx| s.exit(B, PROCESS_B, Exit::Killed, cx));
    t.run(SECOND);
    assert!(t.was_notified(PROCESS_A, |e| matches!(e, RawEvent::Closed { .. })));
}

#[test]
fn write_to_powered_off_host_times_out() {
    let mut t = Pair::new();
    t.connect();
    t.run(SECOND);
    t.with(|s, cx| s.exit(B, PROCESS_B, Exit::PowerOff, cx));
    t.write(b"anybody there?");
    t.run(SECOND * 50);
    assert!(!t.was_notified(PROCESS_A, |e| matches!(e, RawEvent::Closed { .. })));
    t.run(SECOND * 20);
    assert!(t.was_notified(PROCESS_A, |e| matches!(e, RawEvent::Closed { reset: true, .. })));
}

#[test]
fn rebooted_host_resets_old_connections() {
    let mut t = Pair::new();
    t.connect();
    t.run(SECOND);
    t.with(|s, cx| s.exit(B, PROCESS_B, Exit::PowerOff, cx));
    t.write(b"anybody there?");
    t.run(SECOND);
    t.with(|s, cx| s.power_on(B, cx));
    t.run(SECOND);
    assert!(t.was_notified(PROCESS_A, |e| matches!(e, RawEvent::Closed { reset: true, .. })));
}

#[test]
fn paused_reader_blocks_the_writer() {
    let mut t = Pair::new();
    t.frozen = true;
    t.connect();
    let piece: &'static [u8] = &[0; 100_000];
    for _ in 0..5 {
        t.write(piece);
    }
    t.run(SECOND);
    let written: usize = t
        .events
        .iter()
        .map(|(_, e)| if let RawEvent::Written { bytes, .. } = e { *bytes } else { 0 })
        .sum();
    assert_eq!(written, t.streams.kernel.window);
}

#[test]
fn held_data_arrives_in_order_after_heal() {
    let mut t = Pair::new();
    t.connect();
    t.run(SECOND);
    t.net.block_link(A, B);
    t.write(b"one ");
    t.run(SECOND * 5);
    t.write(b"two");
    t.run(SECOND);
    assert!(t.received().is_empty());
    t.net.heal();
    t.with(|s, cx| s.healed(cx));
    t.run(SECOND);
    assert_eq!(t.received(), b"one two");
}

#[test]
fn timeout_at_one_end_leaves_the_other_half_open() {
    let mut t = Pair::new();
    let accepted = ConnId(RawOp::ACCEPTED);
    t.connect();
    t.run(SECOND);
    t.net.block_link(A, B);
    t.write(b"anybody there?");
    t.run(SECOND * 50);
    assert!(!t.streams.is_half_open(PROCESS_B, accepted));
    t.run(SECOND * 20);
    assert!(t.streams.is_half_open(PROCESS_B, accepted));
    assert!(!t.streams.is_half_open(PROCESS_A, CONN));
}

#[test]
fn urgent_frame_waits_only_for_the_unsent_bytes_of_the_kernel() {
    let mut t = Pair::new();
    t.streams.kernel.chunking = false;
    t.net.set_host_rate(A, Some(1_000_000));
    t.connect();
    t.run(SECOND);
    for _ in 0..900 {
        t.write(&[0; 1024]);
    }
    t.op(
        A,
        PROCESS_A,
        RawOp::Write {
            conn: CONN,
            bytes: "!".into(),
            class: TrafficClass::Urgent,
            may_slice: false,
        },
    );
    t.run(SECOND);
    let received = t.received();
    assert_eq!(received.len(), 900 * 1024 + 1, "the link stays busy");
    let position = received.iter().position(|byte| *byte == b'!');
    assert_eq!(position, Some(t.streams.kernel.unsent_limit + 1024));
}
