//! The provider's side of a streamed state transfer.
//!
//! An rgroups requester advertises a [window](super::incoming), and its chunks are exempt from flow
//! control. A slow reader of the state therefore delays no other messages, and unread messages do
//! not delay the state. Chunks for a JGroups requester are ordinary messages that wait for its
//! credit.

use super::StateTransfer;
use super::serve::{RequestPhase, STABLE_SUSPENSION, suspend_stable};
use super::variant::ProtocolVariant;
use crate::stack::size::payload_limit_below;
use crate::types::capabilities;
use crate::wire::header::StreamingKind;
use crate::wire::{Body, Extension, Headers};
use crate::{AppEvent, Cx, DropReason, SendRefusal, SendToken, Time, Trace, Uuid, wire};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Maximum bytes of chunks that are passed down the stack to wait for the flow-control credit of a
/// JGroups requester. Further data stays in the stream's queue.
const MAX_UNADMITTED_BYTES: u64 = 256_000;
/// The interval at which the suspension of STABLE is renewed while a state is streamed to a JGroups
/// requester. The suspension keeps multicasts newer than the state available for retransmission.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// The bit that distinguishes the send tokens of chunks from those of whole states.
pub(super) const CHUNK_TOKEN_BIT: u64 = 1 << 63;

/// The stream that responds to one request.
#[derive(Debug)]
pub(super) struct OutgoingStream {
    pub(super) request: u64,
    queue: VecDeque<Bytes>,
    /// Bytes sent so far.
    sent: u64,
    /// Whether the application supplied the state in one piece, in which case it gets no progress
    /// events.
    in_one_piece: bool,
    limit: SendLimit,
    end: End,
    /// The last activity of the requester or the application.
    pub(super) last_activity: Time,
    /// When the suspension of STABLE was last renewed.
    renewed: Time,
}

/// The mechanism that limits how much of the state is in flight.
#[derive(Debug)]
enum SendLimit {
    /// The window of an rgroups requester: the byte offset up to which the state may be sent.
    Window { upto: u64 },
    /// Flow control, with the number of chunks that it has not admitted yet.
    Credit { unadmitted: u64 },
}

/// Whether the application has supplied the whole state.
#[derive(Debug)]
enum End {
    /// The application has more data.
    Open,
    /// The application has finished. STATE_EOF follows the last chunk and resolves the token.
    After(Option<SendToken>),
}

impl OutgoingStream {
    /// Returns whether progress depends on the requester.
    fn awaits_requester(&self) -> bool {
        match self.limit {
            // A working requester repeats its window updates even while its application reads
            // nothing, so its silence always counts towards the idle timeout.
            SendLimit::Window { .. } => true,
            SendLimit::Credit { unadmitted } => unadmitted > 0,
        }
    }

    pub(super) fn token(self) -> Option<SendToken> {
        match self.end {
            End::Open => None,
            End::After(token) => token,
        }
    }
}

impl StateTransfer {
    /// Starts a stream by sending STATE_RSP.
    pub(super) fn begin_stream(
        &mut self,
        to: Uuid,
        socket: Option<core::net::SocketAddr>,
        in_one_piece: bool,
        cx: &mut Cx<'_>,
    ) {
        let Some((request, mut m)) = self.take_response(to, socket, Body::Empty, cx) else {
            return;
        };
        exempt_from_flow_control(&mut m, to);
        cx.send_down(m);
        let limit = match capabilities::is_rgroups(to) {
            true => SendLimit::Window { upto: 0 },
            false => SendLimit::Credit { unadmitted: 0 },
        };
        let out = OutgoingStream {
            request,
            queue: VecDeque::new(),
            sent: 0,
            in_one_piece,
            limit,
            end: End::Open,
            last_activity: cx.now,
            renewed: cx.now,
        };
        self.serving.open.insert(to, RequestPhase::Streaming(out));
        self.check_idle_streams(cx);
    }

    /// Queues more data from the application.
    pub(super) fn queue_chunk(&mut self, to: Uuid, bytes: &Bytes, cx: &mut Cx<'_>) {
        let Some(RequestPhase::Streaming(out)) = self.serving.open.get_mut(&to) else { return };
        if let SendLimit::Credit { unadmitted: 0 } = out.limit {
            out.last_activity = cx.now;
        }
        if !bytes.is_empty() {
            out.queue.push_back(bytes.clone());
        }
        self.send_chunks(to, cx);
    }

    /// Marks the end of the application's data.
    pub(super) fn queue_end(&mut self, to: Uuid, token: Option<SendToken>, cx: &mut Cx<'_>) {
        if let Some(RequestPhase::Streaming(out)) = self.serving.open.get_mut(&to) {
            out.end = End::After(token);
        }
        self.send_chunks(to, cx);
    }

    /// Sends as many queued chunks as the send limit allows.
    fn send_chunks(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let max_chunk =
            payload_limit_below(&Headers::default(), cx).min(self.settings.chunk_size as u64);
        let variant = self.settings.variant;
        let Some(RequestPhase::Streaming(out)) = self.serving.open.get_mut(&to) else { return };
        let before = out.sent;
        while let Some(next) = out.queue.front_mut() {
            let limit = match &out.limit {
                SendLimit::Window { upto } => upto.saturating_sub(out.sent),
                SendLimit::Credit { unadmitted }
                    if *unadmitted * max_chunk < MAX_UNADMITTED_BYTES =>
                {
                    u64::MAX
                }
                SendLimit::Credit { .. } => 0,
            };
            let n = max_chunk.min(limit).min(next.len() as u64);
            if n == 0 {
                break;
            }
            let piece = next.split_to(n as usize);
            if next.is_empty() {
                out.queue.pop_front();
            }
            out.sent += n;
            let body = Body::Bytes(Some(piece));
            let mut m = variant.message(to, StreamingKind::Part, None, None, body);
            match &mut out.limit {
                SendLimit::Window { .. } => exempt_from_flow_control(&mut m, to),
                SendLimit::Credit { unadmitted } => {
                    *unadmitted += 1;
                    m.token = Some(cx.own_token(CHUNK_TOKEN_BIT | out.request));
                }
            }
            cx.send_down(m);
        }
        if out.sent > before && !out.in_one_piece {
            cx.notify_app(AppEvent::StateSent { request: out.request, bytes: out.sent });
        }
        self.counters.bytes_sent += out.sent - before;
        if cx.now >= out.renewed + RENEW_INTERVAL {
            out.renewed = cx.now;
            suspend_stable(to, STABLE_SUSPENSION, cx);
        }
        let finished = out.queue.is_empty() && matches!(out.end, End::After(_));
        if finished {
            self.end_stream(to, cx);
        }
    }

    /// Sends STATE_EOF after the last chunk.
    fn end_stream(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let Some(RequestPhase::Streaming(out)) = self.serving.open.remove(&to) else { return };
        let mut m = self.settings.variant.message(to, StreamingKind::Eof, None, None, Body::Empty);
        exempt_from_flow_control(&mut m, to);
        cx.send_down(m);
        self.counters.states_sent += 1;
        cx.trace(|| Trace::State { what: "sent", with: to });
        cx.resolve_if_awaited(out.token(), Ok(()));
    }

    /// Handles the result of sending a chunk.
    pub(super) fn on_chunk_sent(
        &mut self,
        key: u64,
        how: &Result<(), SendRefusal>,
        cx: &mut Cx<'_>,
    ) {
        let request = key & !CHUNK_TOKEN_BIT;
        let of =
            |s: &RequestPhase| matches!(s, RequestPhase::Streaming(out) if out.request == request);
        let found = self.serving.open.iter_mut().find(|(_, s)| of(s));
        let Some((to, RequestPhase::Streaming(out))) = found else { return };
        let to = *to;
        out.last_activity = cx.now;
        match (how, &mut out.limit) {
            (Ok(()), SendLimit::Credit { unadmitted }) => {
                *unadmitted = unadmitted.saturating_sub(1);
                // Send further chunks from a timer, not from here. Chunks that were queued earlier
                // may not have travelled down the stack yet, and new ones would overtake them.
                cx.arm(super::RESUME_STREAMS, cx.now);
            }
            (Ok(()), SendLimit::Window { .. }) => {}
            (Err(_), _) => self.abandon(to, "the stack refused to send a chunk of the state", cx),
        }
    }

    /// Resumes all streams after flow control has admitted chunks.
    pub(super) fn resume_streams(&mut self, cx: &mut Cx<'_>) {
        let requesters: Vec<Uuid> = self.serving.open.keys().copied().collect();
        requesters.into_iter().for_each(|to| self.send_chunks(to, cx));
    }

    /// Handles a window update from a requester.
    pub(super) fn on_window_update(&mut self, src: Uuid, update: &Extension, cx: &mut Cx<'_>) {
        let Some(RequestPhase::Streaming(out)) = self.serving.open.get_mut(&src) else {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        };
        let SendLimit::Window { upto } = &mut out.limit else { return };
        let current = self.serving.attempts.get(&src).copied().unwrap_or(0);
        match *update {
            Extension::StateWindow { attempt, limit } if attempt >= current => {
                *upto = limit.max(*upto);
                out.last_activity = cx.now;
                self.send_chunks(src, cx);
            }
            Extension::StateStop { attempt } if attempt >= current => {
                self.abandon(src, "the requester cancelled the transfer", cx);
            }
            _ => cx.drop_from_peer(DropReason::Stale, Some(src)),
        }
    }

    /// Aborts the transfer to `to`. Notifies the application and fails any operation that waits for
    /// the end of the stream.
    pub(super) fn abandon(&mut self, to: Uuid, why: &str, cx: &mut Cx<'_>) {
        let why: Arc<str> = why.into();
        match self.serving.open.remove(&to) {
            Some(RequestPhase::Streaming(out)) => {
                cx.trace(|| Trace::State { what: "abandoned", with: to });
                cx.notify_app(AppEvent::StateAbandoned { request: out.request, why });
                cx.resolve_if_awaited(out.token(), Err(SendRefusal::NotMember(to)));
            }
            Some(RequestPhase::AwaitingApplication { request, .. }) => {
                cx.notify_app(AppEvent::StateAbandoned { request, why });
            }
            Some(RequestPhase::Waiting { .. }) | None => {}
        }
    }

    /// Aborts streams whose requester has been silent for too long. The requester is sent a
    /// refusal, so that it can try another provider if it is still alive.
    pub(super) fn check_idle_streams(&mut self, cx: &mut Cx<'_>) {
        let idle_timeout = self.max_close_time(cx);
        if self.settings.variant != ProtocolVariant::Streamed || idle_timeout.is_zero() {
            return;
        }
        let streaming = self.serving.open.iter().filter_map(|(to, s)| match s {
            RequestPhase::Streaming(out) if out.awaits_requester() => {
                Some((*to, out.last_activity + idle_timeout))
            }
            RequestPhase::Streaming(_)
            | RequestPhase::Waiting { .. }
            | RequestPhase::AwaitingApplication { .. } => None,
        });
        let (late, waiting): (Vec<_>, Vec<_>) = streaming.partition(|(_, at)| *at <= cx.now);
        for (to, _) in late {
            self.refuse(to, "timed out waiting for the requester", cx);
            self.abandon(to, "timed out waiting for the requester", cx);
        }
        cx.set_timer(super::STREAMS, waiting.into_iter().map(|(_, at)| at).min());
    }
}

/// Marks `m` as control traffic, which is exempt from flow control, if `to` is an rgroups member.
/// For a streamed state, the requester's window (`STATE.window`) limits the data in flight instead.
pub(super) fn exempt_from_flow_control(m: &mut wire::Message, to: Uuid) {
    if capabilities::is_rgroups(to) {
        m.mark_control();
    }
}
