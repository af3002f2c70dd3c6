//! The requester's side of a streamed state transfer.
//!
//! Each chunk is passed to the application, which reports how many bytes it has consumed. The
//! provider sends at most one [window](super::incoming) beyond that, so the window bounds the memory
//! for a state of any size.

use super::boundary::SnapshotBoundary;
use super::fetch::{Fetch, FetchPhase};
use super::incoming::{IncomingStream, window_message};
use super::variant::ProtocolVariant;
use super::{FETCH, StateTransfer};
use crate::stack::app::{StateEnd, StateOutcome, TakeState, Taken};
use crate::types::capabilities;
use crate::wire::Extension;
use crate::{AppEvent, Consumed, Cx, DropReason, Message, Query, Trace, Uuid};
use core::net::SocketAddr;
use core::time::Duration;

/// JGroups' default of BARRIER.max_close_time, for stacks without BARRIER.
const DEFAULT_MAX_CLOSE_TIME: Duration = Duration::from_secs(60);

impl StateTransfer {
    /// Returns BARRIER.max_close_time. Zero means no limit.
    pub(super) fn max_close_time(&self, cx: &Cx<'_>) -> Duration {
        match cx.ask_below(|reply| Query::Barrier(reply)) {
            Some((_, max_close_time)) => max_close_time,
            _ => DEFAULT_MAX_CLOSE_TIME,
        }
    }

    /// Handles the STATE_RSP of a streamed state. Chunks follow, or can be read from `socket`.
    pub(super) fn on_stream_start(
        &mut self,
        src: Uuid,
        boundary: SnapshotBoundary,
        socket: Option<SocketAddr>,
        cx: &mut Cx<'_>,
    ) {
        if self.settings.variant == ProtocolVariant::Socket && socket.is_none() {
            let why = "the state response has no socket address";
            return self.fail_over(StateOutcome::Refused(why.into()), cx);
        }
        let Fetch::Fetching(fetching) = &mut self.fetch else { return };
        let (op, attempt) = (fetching.operation.op, self.attempts);
        fetching.phase = FetchPhase::Receiving(IncomingStream::new(src, attempt, boundary, cx.now));
        cx.trace(|| Trace::State { what: "begins", with: src });
        cx.notify_app(AppEvent::StateBegins { op, attempt, provider: src, socket });
        self.update_window(cx);
        self.arm_fetch_timer(cx);
    }

    /// Handles STATE_PART.
    pub(super) fn on_chunk(&mut self, src: Uuid, m: &Message, cx: &mut Cx<'_>) {
        let pending_credit = Consumed::one(src, m.receipt);
        if let Some((op, i)) = self.fetch.stream()
            && i.provider == src
            && !i.eof_received
        {
            let bytes = m.body.as_bytes().cloned().unwrap_or_default();
            i.record_chunk(bytes.len() as u64, pending_credit, cx.now);
            self.counters.bytes_received += bytes.len() as u64;
            return cx.notify_app(AppEvent::StatePart { op, bytes });
        }
        cx.mark_consumed(pending_credit);
        self.drop_unsolicited(src, cx);
    }

    /// Handles STATE_EOF.
    pub(super) fn on_eof(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        let Some((op, i)) = self.fetch.stream().filter(|(_, i)| i.provider == src) else {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        };
        (i.eof_received, i.last_progress) = (true, cx.now);
        cx.notify_app(AppEvent::StateEnds { op });
        self.complete(cx);
    }

    /// Handles the application's report of its progress in reading the state.
    pub(super) fn take(&mut self, t: &TakeState, cx: &mut Cx<'_>) {
        let Some((op, i)) = self.fetch.stream() else { return };
        if t.op != op || t.attempt != i.attempt {
            return;
        }
        match &t.taken {
            Taken::Bytes(upto) => {
                let by_socket = self.settings.variant == ProtocolVariant::Socket;
                for pending_credit in i.on_consumed_up_to(*upto, by_socket, cx.now) {
                    cx.mark_consumed(pending_credit);
                }
                self.update_window(cx);
            }
            Taken::All => {
                (i.fully_consumed, i.last_progress) = (true, cx.now);
                for pending_credit in i.on_consumed_up_to(u64::MAX, false, cx.now) {
                    cx.mark_consumed(pending_credit);
                }
                self.complete(cx);
            }
            Taken::Failed(why) => self.fail_over(StateOutcome::Refused(why.clone()), cx),
        }
    }

    /// Completes the operation if the whole state was sent and consumed.
    fn complete(&mut self, cx: &mut Cx<'_>) {
        let Some((_, i)) = self.fetch.stream() else { return };
        if i.complete() {
            let (provider, boundary) = (i.provider, core::mem::take(&mut i.boundary));
            self.complete_fetch(provider, &boundary, None, cx);
        }
    }

    fn update_window(&mut self, cx: &mut Cx<'_>) {
        if self.settings.variant == ProtocolVariant::Streamed
            && let Some((_, i)) = self.fetch.stream()
            && let Some(m) = i.window_update(self.settings.window, cx.now)
        {
            cx.send_down(m);
        }
    }

    /// Drops a message that belongs to an earlier attempt, and stops its sender, unless that member
    /// has been sent a new request.
    pub(super) fn drop_unsolicited(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        cx.drop_from_peer(DropReason::Stale, Some(src));
        if !self.fetch.awaits_response_of(src) {
            self.stop_provider(src, cx);
        }
    }

    /// With STATE, tells an rgroups member to stop sending for any attempt so far.
    fn stop_provider(&self, provider: Uuid, cx: &mut Cx<'_>) {
        let streamed = self.settings.variant == ProtocolVariant::Streamed;
        if streamed && capabilities::is_rgroups(provider) && cx.is_member(provider) {
            cx.send_down(window_message(provider, Extension::StateStop { attempt: self.attempts }));
        }
    }

    /// Ends an attempt without a state: returns the credit of its chunks and stops the provider, if
    /// possible.
    pub(super) fn abort_attempt(&mut self, phase: FetchPhase, cx: &mut Cx<'_>) {
        let FetchPhase::Receiving(i) = phase else { return };
        let provider = i.provider;
        if !i.eof_received && !capabilities::is_rgroups(provider) && cx.is_member(provider) {
            self.aborted_providers.insert(provider);
        }
        i.abort_attempt().for_each(|pending_credit| cx.mark_consumed(pending_credit));
        self.stop_provider(provider, cx);
    }

    /// Checks whether the provider or the application has been idle for too long.
    pub(super) fn check_progress(&mut self, cx: &mut Cx<'_>) {
        let max_close_time = self.max_close_time(cx);
        let Fetch::Fetching(fetching) = &self.fetch else { return };
        let (provider, since, awaited) = match &fetching.phase {
            FetchPhase::Requested { provider, since } => (*provider, *since, true),
            FetchPhase::Receiving(i) => (i.provider, i.last_progress, i.awaits_provider()),
            FetchPhase::Delaying { .. } => return,
        };
        let silent = cx.now.since(since);
        let streaming = self.settings.variant != ProtocolVariant::SingleMessage;
        let takeover_after = self.settings.takeover_after;
        let too_long = !takeover_after.is_zero() && silent >= takeover_after;
        if streaming && awaited && too_long && fetching.has_untried_provider(provider, cx) {
            return self.fail_over(StateOutcome::Unanswered, cx);
        }
        if streaming && !max_close_time.is_zero() && silent >= max_close_time {
            let end = match awaited {
                true => StateEnd::TimedOut { after: max_close_time },
                false => StateEnd::NotTaken { after: max_close_time },
            };
            return self.time_out(end, cx);
        }
        self.update_window(cx);
        self.arm_fetch_timer(cx);
    }

    /// Arms the timer for the requester's next deadline.
    pub(super) fn arm_fetch_timer(&mut self, cx: &mut Cx<'_>) {
        let max_close_time = self.max_close_time(cx);
        let Fetch::Fetching(fetching) = &self.fetch else { return };
        let streaming = self.settings.variant != ProtocolVariant::SingleMessage;
        let streamed = self.settings.variant == ProtocolVariant::Streamed;
        let (since, repeat) = match &fetching.phase {
            FetchPhase::Delaying { until, .. } => {
                return cx.arm(FETCH, (*until).min(fetching.until));
            }
            FetchPhase::Requested { since, .. } => (*since, None),
            FetchPhase::Receiving(i) if streamed => (i.last_progress, i.repeat_at()),
            FetchPhase::Receiving(i) => (i.last_progress, None),
        };
        let limits = [self.settings.takeover_after, max_close_time].into_iter();
        let limits = limits.filter(|l| streaming && !l.is_zero()).map(|l| since + l);
        let next = limits.filter(|at| *at > cx.now).chain(repeat).min();
        cx.arm(FETCH, next.map_or(fetching.until, |at| at.min(fetching.until)));
    }
}
