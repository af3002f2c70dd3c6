//! Remembers where the latest joiners must start to receive, in case this member has to respond to
//! them. A coordinator can crash after it has announced a view, but before it has responded to the
//! view's joiners. The other members multicast to those joiners from then on, so the successor's
//! response needs the [digest] at the start of that view. It may have installed the view after it
//! delivered such multicasts, so their senders correct its digest when they acknowledge its takeover.
//!
//! [digest]: crate::Digest

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::wire::SeqnoPair;
use crate::{Digest, Uuid, ViewChange};

/// The number of views that are remembered. A live coordinator responds to a joiner before or
/// while it creates the next view, so only the joiners of its last views can lack a response.
const MAX_VIEWS: usize = 3;

/// The latest views of other coordinators that added members, oldest first.
#[derive(Debug, Default)]
pub(super) struct Admissions(VecDeque<Admission>);

#[derive(Debug)]
struct Admission {
    joiners: Vec<Uuid>,
    /// The numbers of the last view without the joiners, and of the first one with them.
    previous: u64,
    view: u64,
    digest: Digest,
}

impl Admissions {
    /// Records the joiners of `view`, if any, with the local `digest` at its installation.
    pub(super) fn record(&mut self, view: &ViewChange, digest: impl FnOnce() -> Option<Digest>) {
        let Some(previous) = &view.previous else { return };
        let joiners = view.without(previous);
        if !joiners.is_empty()
            && let Some(digest) = digest()
        {
            if self.0.len() == MAX_VIEWS {
                self.0.pop_front();
            }
            self.0.push_back(Admission {
                joiners,
                previous: previous.id.id,
                view: view.id.id,
                digest,
            });
        }
    }

    /// Returns the digest of the view that added `joiner`.
    pub(super) fn digest_of(&self, joiner: Uuid) -> Option<&Digest> {
        self.0.iter().rfind(|a| a.joiners.contains(&joiner)).map(|a| &a.digest)
    }

    /// Returns the number of each view, with the last seqno that `local` had used before it.
    pub(super) fn sent_before_views(&self, local: Uuid) -> Vec<(u64, i64)> {
        self.0.iter().filter_map(|a| Some((a.view, a.digest.get(local)?.received))).collect()
    }

    /// Lowers the entries of `sender` to its own [`Admissions::sent_before_views`].
    pub(super) fn correct(&mut self, sender: Uuid, sent_before_views: &[(u64, i64)]) {
        for Admission { previous, digest, .. } in &mut self.0 {
            if let Some(&(_, sent)) = sent_before_views.iter().find(|(view, _)| view > previous)
                && let Some(pair) = digest.get(sender)
                && (0..pair.delivered).contains(&sent)
            {
                digest.set(sender, SeqnoPair { delivered: sent, ..pair });
            }
        }
    }

    /// Forgets the joiners for which `keep` returns `false`.
    pub(super) fn retain(&mut self, keep: impl Fn(Uuid) -> bool) {
        self.0.retain_mut(|admission| {
            admission.joiners.retain(|m| keep(*m));
            !admission.joiners.is_empty()
        });
    }
}
