//! Tracks the state transfers in which this member is the requester or the provider.

use crate::driver::delivery::Item;
use crate::driver::shared::Shared;
use crate::driver::state::{ChunkQueue, Fetched, SendProgress, TransferMode, fetch_from_socket};
use bytes::Bytes;
use rgroups_core::{AppEvent, OpId};
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The active state transfers of one member.
#[derive(Debug, Default)]
pub(crate) struct StateTransfers {
    /// The running fetches, each with the queue that its reader reads.
    fetches: HashMap<OpId, Arc<ChunkQueue>>,
    /// Complete states that a state reader has assembled from chunks, by fetch operation. Each is
    /// held until the stack completes the fetch, and is then added to the event queue at that
    /// position.
    assembled: HashMap<OpId, Bytes>,
    /// Completed fetches whose callers have not been notified yet.
    fetched: Vec<(Arc<ChunkQueue>, Fetched)>,
    /// The progress of the states that this member provides, by request id.
    send_progress: HashMap<u64, Weak<SendProgress>>,
}

impl StateTransfers {
    #[cold]
    pub(crate) fn fetch(&mut self, op: OpId, chunk_queue: Arc<ChunkQueue>) {
        self.fetches.insert(op, chunk_queue);
    }

    pub(crate) fn is_fetching(&self) -> bool {
        !self.fetches.is_empty()
    }

    #[cold]
    pub(crate) fn store_assembled(&mut self, op: OpId, assembled: Option<Bytes>) {
        if let Some(assembled) = assembled {
            self.assembled.insert(op, assembled);
        }
    }

    #[cold]
    pub(crate) fn provide(&mut self, request: u64, progress: &Arc<SendProgress>) {
        self.send_progress.retain(|_, progress| progress.strong_count() > 0);
        self.send_progress.insert(request, Arc::downgrade(progress));
    }

    /// Handles a state transfer event of the stack. Returns the item to add to the event queue, if
    /// any.
    #[cold]
    pub(crate) fn handle_event(&mut self, shared: &Arc<Shared>, ev: AppEvent) -> Option<Item> {
        match ev {
            AppEvent::StateBegins { op, attempt, provider, socket } => {
                let chunk_queue = self.fetches.get(&op)?;
                chunk_queue.begin_attempt(attempt, provider);
                if let (TransferMode::Socket(settings), Some(at)) = (&shared.transfer_mode, socket)
                {
                    fetch_from_socket(shared, chunk_queue, settings, (op, attempt), at);
                }
            }
            AppEvent::StatePart { op, bytes } => self.fetches.get(&op)?.push_chunk(bytes),
            AppEvent::StateEnds { op } => {
                let chunk_queue = self.fetches.get(&op)?;
                // With STATE_SOCK, the reader detects the end from the connection's EOF.
                if let TransferMode::Parts { .. } | TransferMode::Whole = shared.transfer_mode {
                    chunk_queue.push_end();
                }
            }
            AppEvent::StateFetched { op, result } => return self.fetched(shared, op, result),
            AppEvent::StateSent { request, bytes } => self.progress(request)?.record_sent(bytes),
            AppEvent::StateAbandoned { request, why } => self.progress(request)?.abort(why),
            _ => {}
        }
        None
    }

    fn progress(&self, request: u64) -> Option<Arc<SendProgress>> {
        self.send_progress.get(&request)?.upgrade()
    }

    /// Completes a fetch. On success, records which multicasts the state includes, so that the
    /// event reader skips those that are still unread.
    fn fetched(&mut self, shared: &Arc<Shared>, op: OpId, result: Fetched) -> Option<Item> {
        let reassembled = self.assembled.remove(&op);
        let item = match &result {
            Ok(Some(f)) => {
                let generation = shared.latest_state_digest.add(f.contains.clone());
                let in_one_message = matches!(shared.transfer_mode, TransferMode::Whole);
                let unchunked = in_one_message.then(|| f.state.clone().unwrap_or_default());
                if let Some(state) = reassembled.or(unchunked) {
                    for service in shared.services.all().iter() {
                        service.install_state(shared, &state);
                    }
                }
                Some(Item::State { generation })
            }
            Ok(None) | Err(_) => None,
        };
        if let Some(chunk_queue) = self.fetches.remove(&op) {
            self.fetched.push((chunk_queue, result));
        }
        item
    }

    /// Notifies the callers of completed fetches.
    pub(crate) fn reply(&mut self) {
        if self.fetched.is_empty() {
            return;
        }
        for (chunk_queue, fetched) in self.fetched.drain(..) {
            chunk_queue.close(fetched);
        }
    }

    /// Ends all transfers, so that no caller waits forever.
    pub(crate) fn close(&mut self) {
        self.reply();
        self.fetches.drain().for_each(|(_, chunk_queue)| chunk_queue.shut());
        for (_, progress) in self.send_progress.drain() {
            if let Some(progress) = progress.upgrade() {
                progress.abort("the channel is closed".into());
            }
        }
    }
}
