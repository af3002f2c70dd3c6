//! The unsent replies to a caller that has no session, such as a JGroups member.
//!
//! They leave as plain unicasts. As in a session, the methods take turns, the transport's queue stays short,
//! and a method that exceeds its budget is [reported](ReplyBacklog). Unlike there, no reply expires, because
//! JGroups members send no deadline.

use super::queue_limit::{MIN_LIMIT, QueueLimit};
use super::{ReplyBacklog, cost_of};
use crate::wire::session::RouteHash;
use crate::{Cx, Message, Query, Uuid};
use alloc::collections::{BTreeMap, VecDeque};

/// The most unacknowledged bytes of replies. JGroups acknowledges large messages only on a timer, so
/// `max_credits` would throttle a fast link.
const MAX_IN_FLIGHT: u64 = 32_000_000;

#[derive(Debug, Default)]
struct Queue {
    replies: VecDeque<Message>,
    bytes: u64,
    /// Whether the backlog has been reported as full.
    is_full: bool,
}

#[derive(Debug, Default)]
pub(super) struct PlainReplies {
    /// The queues that are not empty, by method.
    queues: BTreeMap<RouteHash, Queue>,
    /// The keys of `queues`. The first one has its turn.
    turns: VecDeque<RouteHash>,
    queue_limit: QueueLimit,
    /// The bytes of the last release, whose seqnos are not known yet.
    unnumbered: u64,
    /// The earlier releases that are not acknowledged, each as a seqno that covers it, and its bytes.
    unacknowledged: VecDeque<(i64, u64)>,
    /// The total of both.
    in_flight: u64,
}

impl PlainReplies {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn unsent_bytes(&self) -> u64 {
        self.queues.values().map(|queue| queue.bytes).sum()
    }

    pub(super) fn push(&mut self, method: RouteHash, reply: Message) {
        let queue = self.queues.entry(method).or_default();
        if queue.replies.is_empty() {
            self.turns.push_back(method);
        }
        queue.bytes += cost_of(reply.length());
        queue.replies.push_back(reply);
    }

    /// Sends replies while the transport's queue is short. Then reports the methods whose unsent replies have
    /// exceeded `budget`, or have fallen to half of it.
    pub(super) fn release(&mut self, caller: Uuid, budget: u64, cx: &mut Cx<'_>) {
        self.apply_acknowledgements(caller, cx);
        let unsent = cx.unsent_to(caller);
        let room = self.queue_limit.room(unsent, cx.now);
        // The least limit keeps other traffic to the caller from starving its replies.
        let limit = (self.in_flight + room).clamp(MIN_LIMIT, MAX_IN_FLIGHT);
        while self.in_flight < limit
            && let Some(method) = self.turns.pop_front()
            && let Some(queue) = self.queues.get_mut(&method)
            && let Some(reply) = queue.replies.pop_front()
        {
            let cost = cost_of(reply.length());
            queue.bytes -= cost;
            self.unnumbered += cost;
            self.in_flight += cost;
            cx.send_down(reply);
            if !queue.replies.is_empty() {
                self.turns.push_back(method);
            }
        }
        self.queue_limit.record_release(self.unnumbered);
        cx.watch_unsent(caller, Some(unsent + self.unnumbered));
        self.queues.retain(|&method, queue| {
            let is_full = queue.bytes > if queue.is_full { budget / 2 } else { budget };
            if is_full != queue.is_full {
                queue.is_full = is_full;
                ReplyBacklog { caller, method, is_full }.notify(cx);
            }
            !queue.replies.is_empty()
        });
    }

    fn apply_acknowledgements(&mut self, caller: Uuid, cx: &Cx<'_>) {
        let window = cx.ask_below(|reply| Query::UnicastSendWindow(caller, reply));
        let (acknowledged, sent) = window.map_or((0, 0), |w| (w.delivered, w.received));
        if self.unnumbered > 0 {
            self.unacknowledged.push_back((sent, core::mem::take(&mut self.unnumbered)));
        }
        // A seqno above `sent` belongs to an earlier connection.
        while let Some(&(seqno, bytes)) = self.unacknowledged.front()
            && (seqno <= acknowledged || seqno > sent)
        {
            self.unacknowledged.pop_front();
            self.in_flight -= bytes;
        }
    }

    /// Discards the replies to a caller that has left.
    pub(super) fn end(&mut self, caller: Uuid, cx: &mut Cx<'_>) {
        for (method, queue) in core::mem::take(self).queues {
            if queue.is_full {
                ReplyBacklog { caller, method, is_full: false }.notify(cx);
            }
        }
        cx.watch_unsent(caller, None);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Routes, RoutesConfig};
    use super::*;
    use crate::protocols::admission::{Admission, AdmissionConfig};
    use crate::protocols::reliable::{ReliableUnicast, Unicast3Config};
    use crate::services::rpc::client::correlator;
    use crate::services::rpc::{CallAnswer, Correlator, Reply, Requested, Respond};
    use crate::testing::test_stack::{TestStack, id, pass_time};
    use crate::types::capabilities::{DIRECT_ROUTES, tagged};
    use crate::wire::header::CorrelatorKind;
    use crate::wire::{self, Body, ProtId};
    use crate::{AppEvent, Protocol, ServiceRequest, View};
    use alloc::boxed::Box;
    use alloc::sync::Arc;
    use alloc::vec;
    use alloc::vec::Vec;
    use core::time::Duration;

    const REPLIES: usize = 30;
    const LEN: usize = 100_000;

    /// Returns a server that has responded to the requests of a JGroups member, and that member.
    fn server_with_replies() -> [TestStack; 2] {
        let unicast = || Box::new(ReliableUnicast::new(Unicast3Config::default()));
        let layers: Vec<Box<dyn Protocol>> = vec![
            unicast(),
            Box::new(Routes::new(RoutesConfig::default())),
            Box::new(Admission::new(AdmissionConfig::default())),
            Box::new(Correlator::default()),
        ];
        let local = tagged(1 << 32, 1, DIRECT_ROUTES);
        let mut server = TestStack::without_top_probe(1, local, layers);
        let mut caller = TestStack::new(2, vec![unicast() as Box<dyn Protocol>]);
        let view = Arc::new(View::new(1, local, [local, id(2)]));
        server.install(Arc::clone(&view));
        caller.install(view);
        for number in 1..=REPLIES as i64 {
            let header = correlator(CorrelatorKind::Request, number, None);
            let request = wire::Message::unicast(local, Body::bytes(vec![1]));
            server.arrive(2, request.with_header(ProtId::REQUEST_CORRELATOR, header));
        }
        for Requested { request, .. } in notices(&mut server) {
            let answer = CallAnswer::Done(Reply::Bytes(vec![7; LEN].into()));
            server.stack.submit(server.now, Respond { request, answer }.detached());
        }
        [server, caller]
    }

    fn notices<T: Clone + Eq + core::fmt::Debug + Send + Sync + 'static>(
        member: &mut TestStack,
    ) -> Vec<T> {
        let notices = member.app_events().into_iter().filter_map(|event| match event {
            AppEvent::Notice(notice) => notice.body.get::<T>().cloned(),
            _ => None,
        });
        notices.collect()
    }

    fn backlog_changes(server: &mut TestStack) -> Vec<bool> {
        notices::<ReplyBacklog>(server).iter().map(|backlog| backlog.is_full).collect()
    }

    #[test]
    fn replies_wait_for_the_transport_and_close_the_gate_meanwhile() {
        let mut members = server_with_replies();
        assert_eq!(backlog_changes(&mut members[0]), [true]);
        // The transport of these stacks never reports progress, as if other traffic filled it.
        pass_time(&mut members, Duration::from_millis(1), |_, _, _| false);
        assert_eq!(members[1].delivered().len(), 1);
        assert!(members[0].ask(|reply| Query::UnconfirmedDirect(reply)).is_some());
        pass_time(&mut members, Duration::from_secs(30), |_, _, _| false);
        assert_eq!(members[1].delivered().len(), REPLIES - 1);
        assert_eq!(backlog_changes(&mut members[0]), [false]);
    }

    #[test]
    fn departure_of_the_caller_reopens_the_gate() {
        let [mut server, _] = server_with_replies();
        let local = server.stack.local();
        server.install(Arc::new(View::new(2, local, [local])));
        assert_eq!(backlog_changes(&mut server), [true, false]);
    }
}
