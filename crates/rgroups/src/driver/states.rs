//! Tracks the state transfers in which this member is the requester or the provider.

use crate::driver::event_queue::Item;
use crate::driver::shared::Shared;
use crate::driver::state::{Fetched, Inflow, Outlet, TransferMode, fetch_from_socket};
use bytes::Bytes;
use rgroups_core::{AppEvent, OpId};
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The active state transfers of one member.
#[derive(Debug, Default)]
pub(crate) struct States {
    fetches: HashMap<OpId, Arc<Inflow>>,
    /// States that their readers have reassembled, held until the stack reports their position in
    /// the event stream.
    whole: HashMap<OpId, Bytes>,
    fetched: Vec<(Arc<Inflow>, Fetched)>,
    outlets: HashMap<u64, Weak<Outlet>>,
}

impl States {
    pub(crate) fn fetch(&mut self, op: OpId, inflow: Arc<Inflow>) {
        self.fetches.insert(op, inflow);
    }

    pub(crate) fn taken(&mut self, op: OpId, whole: Option<Bytes>) {
        if let Some(whole) = whole {
            self.whole.insert(op, whole);
        }
    }

    pub(crate) fn provide(&mut self, request: u64, outlet: &Arc<Outlet>) {
        self.outlets.retain(|_, outlet| outlet.strong_count() > 0);
        self.outlets.insert(request, Arc::downgrade(outlet));
    }

    /// Handles a state transfer event of the stack. Returns the item to add to the event queue, if
    /// any.
    pub(crate) fn handle_event(&mut self, shared: &Arc<Shared>, ev: AppEvent) -> Option<Item> {
        match ev {
            AppEvent::StateBegins { op, attempt, provider, socket } => {
                let inflow = self.fetches.get(&op)?;
                inflow.begins(attempt, provider);
                if let (TransferMode::Socket(form), Some(at)) = (&shared.form, socket) {
                    fetch_from_socket(shared, inflow, form, (op, attempt), at);
                }
            }
            AppEvent::StatePart { op, bytes } => self.fetches.get(&op)?.bytes(bytes),
            AppEvent::StateEnds { op } => {
                let inflow = self.fetches.get(&op)?;
                // With STATE_SOCK, the reader detects the end from the connection's EOF.
                if let TransferMode::Parts { .. } | TransferMode::Whole = shared.form {
                    inflow.ends();
                }
            }
            AppEvent::StateFetched { op, result } => return self.fetched(shared, op, result),
            AppEvent::StateSent { request, bytes } => self.outlet(request)?.sent(bytes),
            AppEvent::StateAbandoned { request, why } => self.outlet(request)?.abort(why),
            _ => {}
        }
        None
    }

    fn outlet(&self, request: u64) -> Option<Arc<Outlet>> {
        self.outlets.get(&request)?.upgrade()
    }

    /// Completes a fetch. On success, records a cut, so that the event reader skips unread messages
    /// that the state already contains.
    fn fetched(&mut self, shared: &Shared, op: OpId, result: Fetched) -> Option<Item> {
        let reassembled = self.whole.remove(&op);
        let item = match &result {
            Ok(Some(f)) => {
                let cut = shared.cuts.add(f.contains.clone());
                let in_one_message = matches!(shared.form, TransferMode::Whole);
                let whole = in_one_message.then(|| f.state.clone().unwrap_or_default());
                Some(Item::State { cut, bytes: reassembled.or(whole) })
            }
            Ok(None) | Err(_) => None,
        };
        if let Some(inflow) = self.fetches.remove(&op) {
            self.fetched.push((inflow, result));
        }
        item
    }

    /// Notifies the callers of completed fetches.
    pub(crate) fn reply(&mut self) {
        for (inflow, fetched) in self.fetched.drain(..) {
            inflow.close(fetched);
        }
    }

    /// Ends all transfers, so that no caller waits forever.
    pub(crate) fn close(&mut self) {
        self.reply();
        self.fetches.drain().for_each(|(_, inflow)| inflow.shut());
        for (_, outlet) in self.outlets.drain() {
            if let Some(outlet) = outlet.upgrade() {
                outlet.abort("the channel is closed".into());
            }
        }
    }
}
