//! Serves one watch of a client. It reads from the shared history, so a slow client costs no memory.

use std::time::Duration;

use bytes::Bytes;

use super::machine::Applied;
use crate::message::ToClient;
use crate::state::{Entries, page};
use crate::{Time, Update, Watch, WatchId};

/// The interval at which a watcher learns its revision if its entries do not change.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Watcher {
    watch: Watch,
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
    /// Has examined the changes up to `revision`, and has told the client of `reported` at that time.
    Following {
        revision: u64,
        reported: (u64, Time),
    },
    /// Has reported this term of an election.
    Election(Option<u64>),
}

impl Watcher {
    pub(super) fn new(watch: Watch) -> Self {
        let cursor = match watch {
            Watch::Map { after: Some(revision), .. } => {
                Cursor::Following { revision, reported: (revision, Time::ZERO) }
            }
            Watch::Map { after: None, .. } | Watch::Election(_) => Cursor::Start,
        };
        Self { watch, cursor }
    }

    /// Returns the next message for the client, if there is one.
    pub(super) fn next(&mut self, id: WatchId, applied: &Applied, now: Time) -> Option<ToClient> {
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
                Cursor::Following { revision, reported } => {
                    let Some((changes, until)) =
                        applied.history.after(*revision, (name, prefix), state.time)
                    else {
                        self.cursor = Cursor::Start;
                        continue;
                    };
                    *revision = until;
                    let is_due = until > reported.0 && now >= reported.1 + PROGRESS_INTERVAL;
                    if changes.is_empty() && !is_due {
                        return None;
                    }
                    break (Update::Changes(changes, until), until);
                }
            }
        };
        self.cursor = Cursor::Following { revision, reported: (revision, now) };
        Some(ToClient::Update(id, update))
    }
}
