//! The sockets of one member on a test network.

use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use rgroups_core::Time;
use rgroups_core::node::{Bound, DatagramDest, RawEvent, RawOp};
use rgroups_core::plan::StackPlan;
use rgroups_sim::connections::{Exit, Incarnation};
use rgroups_sim::network as model;
use tokio::sync::Notify;

use super::network::{Network, Wakeup};
use crate::net::SimulatedPort;

/// A member's sockets. Dropping the value closes them.
#[derive(Debug)]
pub(super) struct Port {
    network: Arc<Network>,
    member: Incarnation,
    bound: Bound,
    wakeup: Arc<Wakeup>,
}

impl Port {
    /// Binds the sockets that `plan` needs on `host`.
    pub(super) fn open(network: &Arc<Network>, host: model::Host, plan: &StackPlan) -> Self {
        let wakeup = Arc::<Wakeup>::default();
        let (member, bound) = network.lock().bind(host, plan, Arc::clone(&wakeup));
        Self { network: Arc::clone(network), member, bound, wakeup }
    }
}

impl SimulatedPort for Port {
    fn bound(&self) -> &Bound {
        &self.bound
    }

    fn waker(&self) -> Waker {
        Arc::clone(&self.wakeup).into()
    }

    fn wakeup(&self) -> &Notify {
        &self.wakeup.0
    }

    fn next_arrival(&self) -> Option<Time> {
        self.network.lock().next_arrival(self.member)
    }

    fn receive(&self, out: &mut Vec<RawEvent>) {
        self.network.lock().receive(self.member, out);
    }

    fn send(&self, to: DatagramDest, bytes: &Bytes) {
        self.network.lock().send(self.member, to, bytes.clone());
    }

    fn apply_to_connection(&self, op: RawOp) {
        self.network.lock().apply_to_connection(self.member, op);
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.network.lock().close(self.member, Exit::Orderly);
    }
}
