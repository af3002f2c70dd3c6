//! Tests that message runs are equivalent to individual messages. A cluster multicasts the same
//! packets and delivers the same messages whether its sends are submitted as runs or one by one,
//! also under packet loss.

use crate::node::{Bound, DatagramDest, Node, NodeEnv, RawEvent, RawOp};
use crate::plan::StackPlan;
use crate::protocols::sequencer::SequencerConfig;
use crate::testing::test_stack::id;
use crate::types::message_run::{self, take_plain};
use crate::types::{capabilities, send};
use crate::wire::{Body, Flags, Message};
use crate::{AppEvent, Command, MessageBatch, MessageRun, Pool, Query, Rng, Time, Uuid};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

const MEMBERS: usize = 3;

/// The way in which the sends of a turn are submitted.
#[derive(Clone, Copy, PartialEq)]
enum Submit {
    InRuns,
    OneByOne,
}

struct Cluster {
    nodes: Vec<Node>,
    /// The datagrams that wait for each member, with their source addresses.
    mailboxes: Vec<VecDeque<(SocketAddr, Bytes)>>,
    now: Time,
    mode: Submit,
    /// Whether the applications consume their deliveries, which returns credit.
    consuming: bool,
    /// The packet loss rate, in percent.
    loss: u64,
    rng: Rng,
    /// The multicast packets and runs that each member sent, and the messages that it delivered.
    packets: Vec<Vec<Bytes>>,
    delivered: Vec<Vec<(Uuid, Bytes)>>,
    /// The number of deliveries that were runs.
    runs: usize,
}

fn send_of(payload: Bytes) -> send::SendRequest {
    message_run::send_of(None, payload)
}

fn at(i: usize) -> SocketAddr {
    ([127, 0, 0, 1], 7000 + i as u16).into()
}

impl Cluster {
    /// Creates a cluster whose members have all joined one view.
    fn formed(mode: Submit, loss: u64) -> Self {
        Self::with(&StackPlan::in_process(), mode, loss)
    }

    fn with(plan: &StackPlan, mode: Submit, loss: u64) -> Self {
        let node = |i: usize| {
            let env = NodeEnv {
                local: capabilities::tagged((i as u64 + 1) << 32, 5, plan.capabilities()),
                name: "m".into(),
                bound: Bound {
                    transport: at(i),
                    listeners: Vec::new(),
                    socket: Default::default(),
                },
                seed: i as u64 + 1,
                tracing: false,
            };
            Node::new(plan, env).expect("a valid plan")
        };
        let mut c = Cluster {
            nodes: (0..MEMBERS).map(node).collect(),
            mailboxes: (0..MEMBERS).map(|_| VecDeque::new()).collect(),
            now: Time::ZERO,
            mode,
            consuming: true,
            loss: 0,
            rng: Rng::new(7),
            packets: (0..MEMBERS).map(|_| Vec::new()).collect(),
            delivered: (0..MEMBERS).map(|_| Vec::new()).collect(),
            runs: 0,
        };
        for n in &mut c.nodes {
            n.submit(c.now, Command::Connect { cluster: Bytes::from_static(b"demo") });
        }
        c.pass(Duration::from_secs(10));
        assert!(c.nodes.iter().all(|n| n.stack().group().members().len() == MEMBERS));
        c.loss = loss;
        c
    }

    fn send(&mut self, i: usize, sends: Vec<send::SendRequest>) {
        match self.mode {
            Submit::InRuns => self.nodes[i].submit_sends(self.now, sends),
            Submit::OneByOne => {
                for send in sends {
                    self.nodes[i].submit(self.now, Command::Send(send));
                }
            }
        }
    }

    /// Advances virtual time by `time`.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            while self.run_turn_at_all() {}
            self.now += Duration::from_millis(1);
        }
    }

    /// Runs one turn at each member. Returns whether any packet or message moved.
    fn run_turn_at_all(&mut self) -> bool {
        let mut busy = false;
        for i in 0..MEMBERS {
            while let Some((from, bytes)) = self.mailboxes[i].pop_front() {
                self.nodes[i].receive(self.now, RawEvent::Datagram { from, bytes });
            }
            let node = &mut self.nodes[i];
            node.advance(self.now, false);
            node.end_turn(self.now);
            let events: Vec<AppEvent> = core::iter::from_fn(|| node.poll_app()).collect();
            for ev in events {
                self.runs += usize::from(matches!(ev, AppEvent::Deliver(MessageBatch::Run(_))));
                let d = match ev {
                    AppEvent::Deliver(MessageBatch::List(d)) => d,
                    AppEvent::Deliver(MessageBatch::Run(run)) => {
                        let consumed = run.consumed();
                        let d = MessageBatch::Run(run).into_list();
                        assert_eq!(consumed.as_slice(), d.consumed(), "receipts are the same");
                        d
                    }
                    _ => continue,
                };
                busy = true;
                let content = |m: &crate::Message| m.body.as_bytes().cloned().unwrap_or_default();
                self.delivered[i].extend(d.messages.iter().map(|m| (d.from, content(m))));
                if self.consuming {
                    self.nodes[i].submit(self.now, Command::Consumed(d.consumed()));
                }
            }
            while let Some(op) = self.nodes[i].poll_raw() {
                let RawOp::Datagram { to, bytes, .. } = op else { continue };
                // The timing of reports and acknowledgements depends on how messages are batched.
                let is_run = crate::wire::RunStart::decode(Default::default(), &bytes).is_some();
                if to == DatagramDest::Group || is_run {
                    self.packets[i].push(bytes.clone());
                }
                for j in (0..MEMBERS).filter(|j| *j != i) {
                    let is_recipient = to == DatagramDest::Group || to == DatagramDest::To(at(j));
                    if is_recipient && self.rng.below(100) >= self.loss {
                        busy = true;
                        self.mailboxes[j].push_back((at(i), bytes.clone()));
                    }
                }
            }
        }
        busy
    }

    /// Returns the payloads from member `of` that member `i` has delivered, in order.
    fn of(&self, i: usize, of: usize) -> Vec<&Bytes> {
        let src = self.nodes[of].stack().local();
        self.delivered[i].iter().filter(|(from, _)| *from == src).map(|(_, b)| b).collect()
    }
}

/// Generates the sends of one turn: mostly small plain multicasts, with a few other kinds.
fn sends(rng: &mut Rng, count: &mut u32) -> Vec<send::SendRequest> {
    let n = [0, 1, 2, 30, 300][rng.below(5) as usize];
    let one = |_| {
        *count += 1;
        let size = match rng.below(200) {
            0 => 100_000,
            1 => 0,
            _ => 4 + rng.below(100) as usize,
        };
        let mut payload = count.to_be_bytes().to_vec();
        payload.resize(size, 7);
        let mut send = send_of(payload.into());
        match rng.below(100) {
            0 => send.message.flags |= Flags::OOB,
            1 => send.message.flags |= Flags::NO_FC,
            2 => send.message.flags |= Flags::DONT_BUNDLE,
            _ => {}
        }
        send
    };
    (0..n).map(one).collect()
}

/// Runs a cluster in which all members send for a while.
/// Returns a stack with credits and one with windows (NAKACK4 and UNICAST4).
fn plans() -> [StackPlan; 2] {
    let in_process = StackPlan::in_process();
    let mut windows = StackPlan::udp_new().without("FD_SOCK2");
    windows.protocols[..2].clone_from_slice(&in_process.protocols[..2]);
    [in_process, windows]
}

/// With `unicast`, each member sends to the next one instead of the group.
fn run_workload(plan: &StackPlan, unicast: bool, mode: Submit, loss: u64) -> Cluster {
    let mut c = Cluster::with(plan, mode, loss);
    let (mut rng, mut count) = (Rng::new(42), 0);
    for _ in 0..60 {
        for i in 0..MEMBERS {
            let mut sends = sends(&mut rng, &mut count);
            let dest = unicast.then(|| c.nodes[(i + 1) % MEMBERS].stack().local().into());
            sends.iter_mut().for_each(|send| send.message.dest.clone_from(&dest));
            c.send(i, sends);
        }
        c.pass(Duration::from_millis(5));
    }
    c.loss = 0;
    c.pass(Duration::from_secs(20));
    c
}

#[test]
fn runs_match_single_messages_on_wire_and_delivery() {
    for (plan, unicast) in plans().iter().flat_map(|plan| [(plan, false), (plan, true)]) {
        let (runs, single) = (
            run_workload(plan, unicast, Submit::InRuns, 0),
            run_workload(plan, unicast, Submit::OneByOne, 0),
        );
        assert!(
            runs.runs > if unicast { 100 / MEMBERS } else { 100 },
            "{} runs were delivered",
            runs.runs
        );
        for i in 0..MEMBERS {
            assert!(runs.delivered[i].len() > 1000);
            for of in 0..MEMBERS {
                assert!(runs.of(i, of) == single.of(i, of), "deliveries from {of} at {i}");
            }
            let (a, b) = (&runs.packets[i], &single.packets[i]);
            let show = |p: &Bytes| {
                alloc::format!(
                    "{:.600}",
                    alloc::format!("{:?}", crate::wire::Frame::decode(p.clone()))
                )
            };
            let difference = a.iter().zip(b).find(|(a, b)| a != b).map(|(a, b)| (show(a), show(b)));
            assert_eq!(
                (difference, a.len()),
                (None, b.len()),
                "the packets of {i}, unicast: {unicast}"
            );
        }
    }
}

#[test]
fn runs_deliver_all_messages_under_loss() {
    for (plan, unicast) in plans().iter().flat_map(|plan| [(plan, false), (plan, true)]) {
        let (runs, single) = (
            run_workload(plan, unicast, Submit::InRuns, 5),
            run_workload(plan, unicast, Submit::OneByOne, 0),
        );
        assert!(runs.runs > 50, "{} runs were delivered", runs.runs);
        for i in 0..MEMBERS {
            for of in 0..MEMBERS {
                let mut got = runs.of(i, of);
                let mut sent = single.of(i, of);
                assert_eq!(got.len(), sent.len(), "deliveries from {of} at {i}");
                got.sort();
                sent.sort();
                assert!(got == sent, "deliveries from {of} at {i}");
            }
        }
    }
}

#[test]
fn run_is_charged_like_its_messages() {
    let credits = |mode| {
        let mut c = Cluster::formed(mode, 0);
        c.consuming = false;
        let payloads = (1..=200).map(|n| Bytes::from([9].repeat(n)));
        c.send(1, payloads.map(send_of).collect());
        c.pass(Duration::from_millis(5));
        let of = |n: &Node| match n.stack().ask(|reply| Query::Credits(Pool::Multicast, reply)) {
            Some(accounts) => accounts,
            other => panic!("expected credit accounts, got {other:?}"),
        };
        (c.runs, c.nodes.iter().map(of).collect::<Vec<_>>())
    };
    let (runs, single) = (credits(Submit::InRuns), credits(Submit::OneByOne));
    assert!(runs.0 >= MEMBERS);
    assert_eq!(runs.1, single.1);
}

#[test]
fn only_plain_messages_join_a_run() {
    let plain_one = || send_of(Bytes::from_static(b"payload"));
    assert_eq!(take_plain(&mut plain_one()), Some((None, Bytes::from_static(b"payload"))));
    let changes: [fn(&mut send::SendRequest); 7] = [
        |s| s.op = Some(crate::OpId(1)),
        |s| s.try_only = true,
        |s| s.deadline = Some(Time::ZERO),
        |s| s.message.dest = Some(crate::wire::Address::Millis(1)),
        |s| s.message.flags |= Flags::OOB,
        |s| s.message.body = Body::Empty,
        |s| s.message = Message::multicast(Body::bytes(Bytes::new())),
    ];
    for (i, change) in changes.iter().enumerate() {
        let mut send = plain_one();
        change(&mut send);
        assert_eq!(take_plain(&mut send), None, "change {i}");
    }
}

#[test]
fn expanded_run_keeps_seqnos_and_account() {
    let mut run = MessageRun::sent(id(3), [&b"abc"[..], b"de"].map(Bytes::from_static)[..].into());
    run.numbers = Some((crate::wire::ProtId::NAKACK2, i64::MAX));
    run.account.pool = crate::Pool::Multicast;
    run.account.min_cost = 3;
    let sum = run.consumed().expect("there are messages");
    assert_eq!((sum.messages, sum.bytes, sum.from), (2, 6, id(3)));
    let batch = run.into_batch();
    let numbers: Vec<Option<i64>> =
        batch.messages().iter().map(|m| crate::types::message::multicast_seqno(m)).collect();
    assert_eq!(numbers, [Some(i64::MAX), Some(i64::MIN)]);
    assert!(batch.messages().iter().all(|m| m.src == Some(id(3).into())));
    assert!(
        batch
            .header_ids()
            .intersects(crate::types::batch::ProtIdSet::of(crate::wire::ProtId::NAKACK2))
    );
}

#[test]
fn ordered_runs_keep_order_and_credit_under_loss() {
    for (uniform, loss) in [(false, 0), (false, 10), (true, 10)] {
        let plan = StackPlan::in_process()
            .insert_below("FRAG2", SequencerConfig { uniform, ..SequencerConfig::default() })
            .with("FRAG2", "frag_size", "4000")
            .with("MFC", "max_credits", "50000")
            .with("UFC", "max_credits", "30000");
        let mut c = Cluster::with(&plan, Submit::InRuns, loss);
        let size = |n: u32| if n % 333 == 7 { 2500 } else { 1 + n as usize % 60 };
        let payloads: Vec<Bytes> =
            (0..1000u32).map(|n| n.to_be_bytes().repeat(size(n)).into()).collect();
        for turn in payloads.chunks(100) {
            (0..MEMBERS).for_each(|i| c.send(i, turn.iter().cloned().map(send_of).collect()));
            c.pass(Duration::from_millis(5));
        }
        c.pass(Duration::from_secs(20));
        assert!(c.runs > 20, "{} runs were delivered", c.runs);
        for (i, node) in c.nodes.iter().enumerate() {
            assert!(c.delivered[i] == c.delivered[0], "the order at {i}");
            assert!(c.of(0, i).into_iter().eq(&payloads), "the messages of {i}");
            node.stack().inspect(&mut |layer, name, n| {
                let is_backlog = ["unconsumed_bytes", "forward_table_size"].contains(&name);
                assert!(!is_backlog || n == 0, "{layer}.{name} is {n} at {i}");
            });
        }
    }
}
