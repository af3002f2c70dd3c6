//! Serves one watch of a client. It reads from the shared history, so a slow client costs no memory.

use bytes::Bytes;

use super::machine::Applied;
use crate::message::ToClient;
use crate::state::{Entries, page};
use crate::{Update, Watch, WatchId};

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) watch: Watch,
    cursor: Cursor,
}

#[derive(Debug)]
enum Cursor {
    Start,
    /// Sends the content at `revision`, from the key that follows `after`.
    Paging {
        entries: Entries,
        revision: u64,
        after: Option<Bytes>,
    },
    /// Has sent the changes up to this revision.
    Following(u64),
    /// Has reported this term of an election.
    Election(Option<u64>),
}

impl Watcher {
    pub(super) fn new(watch: Watch) -> Self {
        let cursor = match watch {
            Watch::Map { after: Some(revision), .. } => Cursor::Following(revision),
            Watch::Map { after: None, .. } | Watch::Election(_) => Cursor::Start,
        };
        Self { watch, cursor }
    }

    /// Notes that no change before `revision` concerns the watch.
    pub(super) fn skip_to(&mut self, revision: u64) {
        if let Cursor::Following(sent) = &mut self.cursor {
            *sent = revision.saturating_sub(1).max(*sent);
        }
    }

    /// Returns whether the client has been sent everything, when called after [`Watcher::next`].
    pub(super) fn has_caught_up(&self, applied: &Applied) -> bool {
        match self.cursor {
            Cursor::Start | Cursor::Paging { .. } => false,
            Cursor::Following(revision) => revision == applied.state.time,
            Cursor::Election(_) => true,
        }
    }

    /// Returns the next message for the client, or `None` if an election has the leader that it knows.
    pub(super) fn next(&mut self, id: WatchId, applied: &mut Applied) -> Option<ToClient> {
        let state = &applied.state;
        let (name, prefix, wants_content) = match &self.watch {
            Watch::Map { name, prefix, wants_content, .. } => (name, prefix, *wants_content),
            Watch::Election(name) => {
                let leader = state.leader(name);
                let term = leader.map(|(_, term)| term);
                let previous = std::mem::replace(&mut self.cursor, Cursor::Election(term));
                let is_known = matches!(previous, Cursor::Election(known) if known == term);
                return (!is_known).then_some(ToClient::Update(id, Update::Leader(leader)));
            }
        };
        let (update, revision) = loop {
            match &mut self.cursor {
                Cursor::Start | Cursor::Election(_) if wants_content => {
                    let entries = state.maps.entries(name);
                    self.cursor = Cursor::Paging { entries, revision: state.time, after: None };
                }
                Cursor::Start | Cursor::Election(_) => {
                    break (Update::Missed(state.time), state.time);
                }
                Cursor::Paging { entries, revision, after } => {
                    let page = page(entries, prefix, after.as_ref());
                    let Some((last, _)) = page.last() else {
                        break (Update::Content(Vec::new(), *revision), *revision);
                    };
                    *after = Some(last.clone());
                    return Some(ToClient::Page(id, page));
                }
                Cursor::Following(revision) => {
                    let Some((changes, until)) =
                        applied.history.after(*revision, (name, prefix), state.time)
                    else {
                        self.cursor = Cursor::Start;
                        continue;
                    };
                    break (Update::Changes(changes, until), until);
                }
            }
        };
        self.cursor = Cursor::Following(revision);
        Some(ToClient::Update(id, update))
    }
}
