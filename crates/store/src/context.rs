//! What the tasks of one member's store share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rgroups_wire::Uuid;
use tokio::sync::{mpsc, oneshot};

use crate::client::WatchProgress;
use crate::engine::Input;
use crate::message::{Lane, Message, ReplicaInfo, Request, Response};
use crate::network::{Network, Position};
use crate::storage::SyncTimer;
use crate::{Config, Host, Metrics, Notice, Status, Time, lock};

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) local: Uuid,
    pub(crate) config: Config,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) metrics: Mutex<Metrics>,
    /// The status that was last reported.
    pub(crate) status: Mutex<Status>,
    pub(crate) watch_progress: Arc<Mutex<WatchProgress>>,
    network: Mutex<Network>,
    calls: Mutex<Calls>,
    inputs: mpsc::UnboundedSender<Input>,
    /// Whether the engine will flush the network without a further input.
    pub(crate) will_flush: AtomicBool,
    pub(crate) sync_timer: SyncTimer,
}

#[derive(Debug, Default)]
struct Calls {
    last_id: u64,
    pending: BTreeMap<u64, Call>,
    is_closed: bool,
}

#[derive(Debug)]
struct Call {
    to: Uuid,
    timeout: Duration,
    /// When the request was last known to be on its way. The timeout counts from then, because a large
    /// request can take any time on a slow link, and a repetition would only queue behind it.
    sent_at: Time,
    /// The end of the request in its stream.
    end: Option<Position>,
    /// Whether it carries new log entries.
    is_replication: bool,
    /// Whether it is a step of an operator's command. Nothing repeats such a step, and it can keep
    /// the replica busy, so it outlasts the silence of a member that is still in the view.
    is_patient: bool,
    response: oneshot::Sender<Response>,
}

impl Call {
    fn is_in_transit(&self, network: &Network) -> bool {
        self.end.is_some_and(|end| network.is_in_transit(self.to, end))
    }
}

impl Context {
    pub(crate) fn new(
        config: Config,
        host: Arc<dyn Host>,
        inputs: mpsc::UnboundedSender<Input>,
    ) -> Self {
        let local = host.address();
        Self {
            local,
            network: Mutex::new(Network::new(local, &config)),
            config,
            host,
            metrics: Mutex::default(),
            status: Mutex::default(),
            watch_progress: Arc::default(),
            calls: Mutex::default(),
            inputs,
            will_flush: AtomicBool::new(false),
            sync_timer: SyncTimer::default(),
        }
    }

    pub(crate) fn now(&self) -> Time {
        self.host.now()
    }

    pub(crate) fn network(&self) -> MutexGuard<'_, Network> {
        lock(&self.network)
    }

    /// Passes an input to the engine, or drops it if the engine has stopped.
    pub(crate) fn submit(&self, input: Input) {
        let _ = self.inputs.send(input);
    }

    /// Passes a notice to the host, from the engine's task.
    pub(crate) fn notify(&self, notice: Notice) {
        self.submit(Input::Notify(notice));
    }

    fn request_flush(&self) {
        if !self.will_flush.swap(true, Ordering::AcqRel) {
            self.submit(Input::Flush);
        }
    }

    /// Sends a message on a reliable stream, or once if there is no `lane`.
    pub(crate) fn send(&self, to: Uuid, lane: Option<Lane>, message: Message) {
        if to == self.local {
            return self.submit(Input::Loopback(message));
        }
        self.network().send(to, lane, message);
        self.request_flush();
    }

    pub(crate) fn announce(&self, mut replica: ReplicaInfo) {
        let mut network = self.network();
        if let Some(previous) = &network.peers.own().replica {
            // The engine's `DiskMonitor` maintains this part.
            replica.disk = previous.disk;
        }
        network.announce(self.now(), |presence| presence.replica = Some(replica));
        if network.peers.has_changed {
            self.request_flush();
        }
    }

    /// Calls a replica. Fails `timeout` after the request has arrived, and once the replica is silent
    /// unless the call is [patient](Call::is_patient).
    pub(crate) async fn call(
        &self,
        to: Uuid,
        lane: Option<Lane>,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, String> {
        let (sender, response) = oneshot::channel();
        let id = {
            let mut calls = lock(&self.calls);
            if calls.is_closed {
                return Err("this member has stopped".into());
            }
            calls.last_id += 1;
            let id = calls.last_id;
            let is_patient =
                !matches!(request, Request::Raft(..) | Request::Upload { is_backup: false, .. });
            let call = Call {
                to,
                timeout,
                sent_at: self.now(),
                end: None,
                is_replication: lane == Some(Lane::Data) && matches!(request, Request::Raft(..)),
                is_patient,
                response: sender,
            };
            calls.pending.insert(id, call);
            id
        };
        self.send(to, lane, Message::Request(id, lane, request));
        let end = lane.and_then(|lane| self.network().end(to, lane));
        if let Some(call) = lock(&self.calls).pending.get_mut(&id) {
            call.end = end;
        }
        match response.await {
            Ok(Response::Refused(why)) => Err(why),
            Ok(response) => Ok(response),
            Err(_) => Err("it does not respond".into()),
        }
    }

    pub(crate) fn complete_call(&self, from: Uuid, id: u64, response: Response) {
        let mut calls = lock(&self.calls);
        if calls.pending.get(&id).is_some_and(|call| call.to == from)
            && let Some(call) = calls.pending.remove(&id)
        {
            let _ = call.response.send(response);
        }
    }

    /// Fails the calls that have timed out, and those to silent members or members in `reset`.
    pub(crate) fn expire_calls(&self, reset: &[Uuid], now: Time) {
        let network = self.network();
        lock(&self.calls).pending.retain(|_, call| {
            let is_gone = if call.is_patient && network.peers.is_in_view(call.to) {
                network.peers.has_stopped(call.to)
            } else {
                network.peers.is_silent(call.to, now)
            };
            let is_lost = reset.contains(&call.to) || is_gone;
            if call.is_in_transit(&network) {
                call.sent_at = now;
            }
            let deadline = call.sent_at + call.timeout + network.peers.round_trip(call.to);
            now < deadline && !is_lost && !call.response.is_closed()
        });
    }

    /// Returns whether new log entries are on their way to a replica.
    pub(crate) fn is_sending_entries(&self) -> bool {
        let network = self.network();
        let calls = lock(&self.calls);
        calls.pending.values().any(|call| call.is_replication && call.is_in_transit(&network))
    }

    pub(crate) fn close_calls(&self) {
        *lock(&self.calls) = Calls { is_closed: true, ..Calls::default() };
    }
}
