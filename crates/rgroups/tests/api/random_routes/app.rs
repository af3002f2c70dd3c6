//! The application of one member: it publishes, calls and flushes, and records each operation.

use super::history::{
    History, Kind, Message, MessageId, NEVER, Reader, Route, Status, SyncCall, Time,
};
use super::oracles::Report;
use crate::simulated::{ms, secs};
use rgroups::rpc::{CallError, CallOptions, Method, RpcError, Targets, Wait};
use rgroups::testing::{Host, TestNet};
use rgroups::topic::TopicError;
use rgroups::{AckOptions, Channel, SendError, SyncEnd, SyncLevel, SyncOutcome};
use rgroups_core::Rng;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::sleep;

/// The names have one length, so that the size of a frame does not depend on its route.
pub(super) const TOPICS: [&str; 2] = ["a/in", "b/in"];
pub(super) const WORK: Method<Payload, MessageId> = Method::new("work").limit(3);

/// The id of a message, and padding.
pub(super) type Payload = (MessageId, String);

/// The state that all members of a run share.
pub(super) struct Shared {
    pub(super) history: History,
    pub(super) report: Report,
    pub(super) rng: Rng,
    pub(super) channels: BTreeMap<usize, Channel>,
    pub(super) sequence: u64,
}

#[derive(Clone)]
pub(super) struct App {
    pub(super) net: TestNet,
    pub(super) host: Host,
    pub(super) index: usize,
    pub(super) shared: Arc<Mutex<Shared>>,
}

impl App {
    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("not poisoned")
    }

    pub(super) fn now(&self) -> Time {
        let mut shared = self.shared();
        shared.sequence += 1;
        Time { elapsed: self.net.elapsed(), sequence: shared.sequence }
    }

    pub(super) fn below(&self, n: usize) -> usize {
        self.shared().rng.below(n as u64) as usize
    }

    pub(super) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    pub(super) fn pick_topic(&self) -> &'static str {
        self.pick(&[TOPICS[0], TOPICS[0], TOPICS[1]])
    }

    /// Sometimes returns a prefix that matches only `topic`.
    pub(super) fn pick_prefix(&self, topic: &'static str) -> Option<&'static str> {
        let prefix = topic.split_inclusive('/').next().filter(|_| self.below(3) == 0)?;
        self.count("prefix subscription");
        Some(prefix)
    }

    pub(super) fn channel(&self) -> Channel {
        self.shared().channels[&self.index].clone()
    }

    pub(super) fn is_running(&self) -> bool {
        self.shared().history.members[self.index].status == Status::Running
    }

    pub(super) fn set_status(&self, status: Status) {
        self.shared().history.members[self.index].status = status;
    }

    pub(super) fn is_after_fault(&self) -> bool {
        self.shared().history.first_fault.is_some()
    }

    pub(super) fn may_lose_messages(&self) -> bool {
        self.is_after_fault() || self.shared().history.settings.drops_messages
    }

    pub(super) fn count(&self, situation: &'static str) {
        self.shared().report.count(situation);
    }

    pub(super) fn expect(&self, rule: &'static str, holds: bool, evidence: impl std::fmt::Debug) {
        let now = self.now();
        let describe = || format!("M{} at {now:?}: {evidence:?}", self.index);
        self.shared().report.expect(rule, holds, describe);
    }

    /// Records a new reader, and returns its index.
    pub(super) fn add_reader(&self, route: Route, description: String) -> usize {
        let start = self.now();
        let mut shared = self.shared();
        let mut absent = Vec::new();
        if let Some(channel) = shared.channels.get(&self.index) {
            absent.extend(shared.channels.values().map(Channel::address));
            absent.retain(|address| !channel.view().members().contains(address));
        }
        shared.history.readers.push(Reader {
            member: self.index,
            route,
            description,
            start,
            end: NEVER,
            absent,
            state: None,
            reads: Vec::new(),
            consumed: BTreeMap::new(),
            gaps: Vec::new(),
        });
        shared.history.readers.len() - 1
    }

    /// Runs a few random operations. One flood is about twice `max_credits`.
    pub(super) async fn produce(self) {
        let channel = self.channel();
        for _ in 0..3 {
            let topic = self.pick_topic();
            match self.below(12) {
                0..2 => {
                    for _ in 0..16 {
                        self.publish(&channel, topic, Kind::Publish, self.pick_size()).await;
                    }
                }
                2 => {
                    let kind = self.pick(&[Kind::OneWayMulticast, Kind::OneWayUnicast]);
                    for _ in 0..12 {
                        self.call(&channel, kind).await;
                    }
                }
                3 => (0..8).for_each(|_| self.try_publish(&channel, topic)),
                4..6 => self.call(&channel, Kind::Call).await,
                6..10 => self.publish_and_wait(&channel, topic).await,
                _ => {
                    self.flush(&channel).await;
                }
            }
            sleep(ms(self.pick(&[0, 0, 5, 40]))).await;
        }
    }

    fn pick_size(&self) -> usize {
        let max_credits = self.shared().history.settings.max_credits;
        20 + self.below(max_credits / 4)
    }

    fn begin(&self, channel: &Channel, route: Route, kind: Kind, size: usize) -> Payload {
        let start = self.now();
        let view = channel.view();
        let history = &mut self.shared().history;
        for address in view.members() {
            history.members[self.index].first_seen.entry(*address).or_insert(start);
        }
        let id = history.messages.len();
        history.messages.push(Message {
            id,
            sender: self.index,
            route,
            kind,
            size,
            view: view.id(),
            targets: view.members().to_vec(),
            start,
            accepted: NEVER,
            is_refused: false,
        });
        (id, "x".repeat(size))
    }

    /// Records that a message was accepted, and returns whether that took time.
    fn accept(&self, id: MessageId) -> bool {
        let now = self.now();
        let mut shared = self.shared();
        let message = &mut shared.history.messages[id];
        message.accepted = now;
        now.elapsed > message.start.elapsed + ms(5)
    }

    fn refuse(&self, id: MessageId) {
        self.shared().history.messages[id].is_refused = true;
    }

    /// Only a closed channel may fail a publish.
    fn check_error(&self, error: &TopicError) {
        let is_closed = matches!(error, TopicError::Send(SendError::Closed));
        self.expect("publish-succeeds", is_closed && !self.is_running(), error);
    }

    /// Publishes one message, and returns whether it had to wait.
    pub(super) async fn publish(
        &self,
        channel: &Channel,
        topic: &'static str,
        kind: Kind,
        size: usize,
    ) -> bool {
        let payload = self.begin(channel, Route::Topic(topic), kind, size);
        if let Err(error) = channel.topic::<Payload>(topic).publish(&payload).await {
            self.check_error(&error);
            return false;
        }
        let was_blocked = self.accept(payload.0);
        if was_blocked {
            self.count(if kind == Kind::Reply { "blocked reply" } else { "blocked publish" });
        }
        was_blocked
    }

    fn try_publish(&self, channel: &Channel, topic: &'static str) {
        let payload = self.begin(channel, Route::Topic(topic), Kind::Publish, self.pick_size());
        match channel.topic::<Payload>(topic).try_publish(&payload) {
            Ok(()) => {
                self.accept(payload.0);
            }
            Err(TopicError::Full { .. }) => self.refuse(payload.0),
            Err(error) => self.check_error(&error),
        }
    }

    async fn publish_and_wait(&self, channel: &Channel, topic: &'static str) {
        let payload = self.begin(channel, Route::Topic(topic), Kind::Publish, self.pick_size());
        let (level, call) = match self.below(8) {
            0 => (SyncLevel::OnReceive, None),
            1 => (SyncLevel::OnContiguous, Some(self.begin_sync(Some(payload.0)))),
            _ => (SyncLevel::OnDeliver, Some(self.begin_sync(Some(payload.0)))),
        };
        let options = AckOptions::default().with_level(level).with_timeout(secs(30));
        let topic = channel.topic::<Payload>(topic);
        let outcome = match topic.publish_and_wait_with(&payload, options).await {
            Ok(outcome) => outcome,
            Err(error) => return self.check_error(&error),
        };
        match outcome.end {
            SyncEnd::NotSent => self.refuse(payload.0),
            SyncEnd::Closed => {}
            _ => {
                self.accept(payload.0);
            }
        }
        if let Some(call) = call {
            self.shared().history.sync_calls[call].awaits_consumption =
                level == SyncLevel::OnDeliver;
            self.end_sync(channel, call, outcome);
        }
    }

    pub(super) async fn flush(&self, channel: &Channel) -> Option<SyncOutcome> {
        let call = self.begin_sync(None);
        let result = channel.flush(Some(secs(30))).await;
        self.expect("flush-starts", result.is_ok() || !self.is_running(), &result);
        let outcome = result.ok()?;
        self.end_sync(channel, call, outcome.clone());
        Some(outcome)
    }

    fn begin_sync(&self, message: Option<MessageId>) -> usize {
        let start = self.now();
        let calls = &mut self.shared().history.sync_calls;
        let (caller, end) = (self.index, NEVER);
        calls.push(SyncCall {
            caller,
            message,
            awaits_consumption: true,
            start,
            end,
            result: None,
        });
        calls.len() - 1
    }

    fn end_sync(&self, channel: &Channel, call: usize, outcome: SyncOutcome) {
        if self.is_running() && !self.is_after_fault() {
            self.expect("no-timeout", outcome.missing.is_empty(), &outcome);
        }
        if !outcome.failed.is_empty() {
            self.count("reported failure");
        }
        let end = self.now();
        let mut shared = self.shared();
        let call = &mut shared.history.sync_calls[call];
        call.end = end;
        call.result = Some((outcome, channel.view()));
    }

    async fn call(&self, channel: &Channel, kind: Kind) {
        let payload = self.begin(channel, Route::Method, kind, self.pick_size());
        let id = payload.0;
        let mut targets = Targets::All;
        if kind == Kind::OneWayUnicast {
            let target = self.pick(channel.view().members());
            self.shared().history.messages[id].targets = vec![target];
            targets = Targets::These(vec![target]);
        }
        let wait = if kind == Kind::Call { Wait::All } else { Wait::None };
        let options = CallOptions::default().with_wait(wait).with_timeout(secs(30));
        let responses = match channel.call_many(targets, WORK, &payload, options).await {
            Ok(responses) => responses,
            Err(error) => return self.check_call_error(&error),
        };
        if self.accept(id) && kind != Kind::Call {
            self.count("blocked one-way call");
        }
        for (target, result) in responses {
            match result {
                Ok(response) => self.expect("response", response == id, (id, response)),
                Err(CallError::Rpc(RpcError::NotAwaited(_))) => {}
                Err(CallError::Rpc(error)) => {
                    self.shared().history.messages[id].targets.retain(|other| *other != target);
                    self.check_call_error(&error);
                }
                Err(error) => self.expect("response", false, error),
            }
        }
    }

    fn check_call_error(&self, error: &RpcError) {
        let is_expected = match error {
            // Handlers panic and members leave in every kind of run.
            RpcError::Remote { .. }
            | RpcError::Left(_)
            | RpcError::ShuttingDown(_)
            | RpcError::NotMember(_)
            | RpcError::Send(SendError::NotMember(_)) => true,
            RpcError::Timeout { .. } | RpcError::Send(SendError::SlowMember { .. }) => {
                self.is_after_fault()
            }
            RpcError::Send(SendError::Closed) => !self.is_running(),
            _ => false,
        };
        self.expect("call-error", is_expected, error);
    }
}
