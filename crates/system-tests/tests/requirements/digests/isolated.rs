//! A single member with only reliable multicast and STABLE, between stubs for the network and the
//! application. The test controls every message that it receives.

use bytes::Bytes;
use rgroups_core::protocols::reliable::{Nakack2Config, ReliableMulticast};
use rgroups_core::protocols::stable::{Stable, StableConfig};
use rgroups_core::stack::net::{NetEvent, NetOp, OutFrame, Route};
use rgroups_core::types::capabilities;
use rgroups_core::wire::header::NakAckHeader;
use rgroups_core::wire::{
    Body, Flags, Frame, FrameBody, Header, Hints, Object, ProtId, SeqnoList, Version,
};
use rgroups_core::{
    Batch, Command, Cx, Digest, Dir, Duration, Env, Event, Facility, Flow, GroupChange, Interests,
    MembershipEvent, Message, Protocol, Query, Spec, StabilityEvent, Stack, Time, Traffic, Uuid,
    View, wire,
};
use std::sync::Arc;

/// Returns the UUID of test member `n`, which carries the capability flag for reference digests.
/// These UUIDs sort by `n`.
pub(crate) fn member_uuid(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, capabilities::REFERENCE_DIGESTS)
}

/// Returns a view of the test members 1 to `n`.
pub(crate) fn view_of(n: u64) -> Arc<View> {
    let members: Vec<Uuid> = (1..=n).map(member_uuid).collect();
    Arc::new(View::new(1, members[0], members))
}

#[derive(Debug)]
struct NetworkStub;

impl Protocol for NetworkStub {
    fn spec(&self) -> Spec {
        let interests = Interests { down: Traffic::Both, ..Interests::default() };
        let provides: &[Facility] = &[Facility::Transport];
        Spec {
            name: "NETWORK_STUB",
            id: None,
            interests,
            provides,
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let mut m = std::mem::take(msg);
        let local = cx.local();
        m.src.get_or_insert(local.into());
        if let Some(token) = m.token.take() {
            cx.resolve(token, Ok(()));
        }
        if m.is_multicast() && !m.hints.contains(Hints::DONT_LOOPBACK) {
            cx.loopback(m.clone());
        }
        cx.net(NetOp::Frame(OutFrame {
            padding_limit: None,
            route: Route::Multicast,
            dest: m.dest.clone(),
            src: local,
            cluster: cx.group().cluster.clone(),
            messages: vec![m],
        }));
        Flow::Stop
    }

    fn on_net(&mut self, ev: NetEvent, cx: &mut Cx<'_>) {
        let NetEvent::Frame { frame, .. } = ev else { return };
        let FrameBody::Single(m) = frame.body else { return };
        let Some(src) = m.src.as_ref().and_then(wire::Address::uuid) else { return };
        cx.deliver_up(Batch::of(src, m.into()));
    }
}

#[derive(Debug)]
struct ApplicationStub;

impl Protocol for ApplicationStub {
    fn spec(&self) -> Spec {
        let (provides, interests): (&[Facility], _) = (&[], Interests::default());
        Spec { name: "TOP", id: None, interests, provides, needs_below: &[], needs_above: &[] }
    }

    fn on_command(&mut self, cmd: Command, cx: &mut Cx<'_>) {
        if let Command::Send(s) = cmd {
            cx.send_down(s.message);
        }
    }
}

/// The member's stack, its virtual clock and its sent messages.
pub(crate) struct IsolatedMember {
    pub(crate) stack: Stack,
    pub(crate) now: Time,
    sent: Vec<wire::Message>,
}

const LAYERS: usize = 4;

impl IsolatedMember {
    /// Creates test member number `me` of `view`.
    pub(crate) fn new(me: u64, view: &Arc<View>, stable: StableConfig) -> Self {
        Self::with_windows(me, view, stable, &Digest::default())
    }

    /// Like `new`, with the receive windows initialised from a digest.
    pub(crate) fn with_windows(
        me: u64,
        view: &Arc<View>,
        stable: StableConfig,
        windows: &Digest,
    ) -> Self {
        let reliable = Nakack2Config { use_mcast_xmit: false, ..Nakack2Config::default() };
        let layers: Vec<Box<dyn Protocol>> = vec![
            Box::new(NetworkStub),
            Box::new(ReliableMulticast::new(reliable)),
            Box::new(Stable::new(stable)),
            Box::new(ApplicationStub),
        ];
        let env = Env {
            local: member_uuid(me),
            name: format!("M{me}").into(),
            physical: ([127, 0, 0, 1], 7000).into(),
            seed: me,
            tracing: false,
        };
        let mut stack = Stack::new(layers, env);
        let now = Time::ZERO;
        stack.submit(now, Command::Connect { cluster: Bytes::from_static(b"test") });
        stack.inject_change(GroupChange::View(Some(Arc::clone(view))));
        stack.inject_event(
            now,
            LAYERS,
            Dir::Down,
            Event::Stability(StabilityEvent::SetDigest(windows.clone())),
        );
        stack.inject_event(
            now,
            LAYERS,
            Dir::Down,
            Event::Membership(MembershipEvent::View(rgroups_core::ViewChange::new(
                None,
                Arc::clone(view),
                stack.group().local,
            ))),
        );
        stack.inject_event(
            now,
            LAYERS,
            Dir::Down,
            Event::Membership(MembershipEvent::BecomeServer),
        );
        Self { stack, now, sent: Vec::new() }
    }

    /// Multicasts a message of `bytes` bytes from the application.
    pub(crate) fn multicast(&mut self, bytes: usize) {
        let message = wire::Message::multicast(Body::bytes(vec![7u8; bytes]));
        let send = rgroups_core::types::send::SendRequest {
            op: None,
            message,
            try_only: false,
            deadline: None,
            sync: None,
        };
        self.stack.submit(self.now, Command::Send(send));
    }

    /// Injects a message from `from`.
    pub(crate) fn inject(&mut self, from: Uuid, mut m: wire::Message) {
        m.src = Some(from.into());
        let (multicast, body) = (m.is_multicast(), FrameBody::Single(m));
        let frame = Frame { version: Version::CURRENT, multicast, body };
        self.stack.receive(self.now, NetEvent::Frame { frame, from: None });
    }

    /// Injects the multicast of `from` with this seqno.
    pub(crate) fn inject_multicast(&mut self, from: Uuid, seqno: i64) {
        let header = Header::NakAck(NakAckHeader::Msg(seqno));
        let m = wire::Message::multicast(Body::bytes("x")).with_header(ProtId::NAKACK2, header);
        self.inject(from, m);
    }

    /// Injects a request from `from` to retransmit message `seqno` of `of`.
    pub(crate) fn inject_xmit_request(&mut self, from: Uuid, of: Uuid, seqno: i64) {
        let list: SeqnoList = [seqno].into_iter().collect();
        let header = Header::NakAck(NakAckHeader::XmitReq(Some(of.into())));
        let to = self.stack.local();
        let m = wire::Message::unicast(to, Body::object(Object::SeqnoList(list)))
            .with_flags(Flags::OOB)
            .with_header(ProtId::NAKACK2, header);
        self.inject(from, m);
    }

    /// Advances virtual time.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        self.stack.end_turn(self.now);
        while let Some(at) = self.stack.poll_deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.stack.advance(self.now, false);
            self.stack.end_turn(self.now);
            self.collect();
        }
        self.now = end;
    }

    fn collect(&mut self) {
        while let Some(op) = self.stack.poll_net() {
            if let NetOp::Frame(f) = op {
                self.sent.extend(f.messages.into_iter().map(|m| m.wire));
            }
        }
    }

    /// Returns the messages sent since the last call.
    pub(crate) fn sent(&mut self) -> Vec<wire::Message> {
        self.stack.end_turn(self.now);
        self.collect();
        std::mem::take(&mut self.sent)
    }

    /// Returns the sum of all gauges with this name.
    pub(crate) fn gauge(&self, name: &str) -> u64 {
        let mut sum = 0;
        self.stack.inspect(&mut |_, n, value| {
            if n == name {
                sum += value;
            }
        });
        sum
    }

    /// Returns the highest purged, delivered and received seqnos of sender `of`.
    pub(crate) fn window(&self, of: Uuid) -> (i64, i64, i64) {
        use rgroups_core::stack::query::WindowKind;
        let replies = self.stack.ask_all(|reply| Query::Windows(reply));
        let lists = replies.into_iter();
        let mine = lists.flatten().find(|w| w.peer == of && w.kind == WindowKind::Multicast);
        mine.map(|w| (w.low, w.delivered, w.received)).expect("the sender has a window")
    }
}
