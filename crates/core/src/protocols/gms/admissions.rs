//! Remembers where the latest joiners must start to receive, in case this member has to respond to
//! them. A coordinator can crash after it has announced a view, but before it has responded to the
//! view's joiners. The other members multicast to those joiners from then on, so the successor's
//! response needs the [digest] at the start of that view.
//!
//! [digest]: crate::Digest

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::{Digest, Uuid};

/// The number of views that are remembered. A live coordinator responds to a joiner before or
/// while it creates the next view, so only the joiners of its last views can lack a response.
const MAX_VIEWS: usize = 3;

/// The latest views of other coordinators that added members, oldest first.
#[derive(Debug, Default)]
pub(super) struct Admissions(VecDeque<(Vec<Uuid>, Digest)>);

impl Admissions {
    /// Records the `joiners` of a view and the local `digest` at its installation.
    pub(super) fn record(&mut self, joiners: Vec<Uuid>, digest: Digest) {
        if self.0.len() == MAX_VIEWS {
            self.0.pop_front();
        }
        self.0.push_back((joiners, digest));
    }

    /// Returns the digest of the view that added `joiner`.
    pub(super) fn digest_of(&self, joiner: Uuid) -> Option<&Digest> {
        self.0.iter().rev().find(|(joiners, _)| joiners.contains(&joiner)).map(|(_, digest)| digest)
    }

    /// Forgets the joiners for which `keep` returns `false`.
    pub(super) fn retain(&mut self, keep: impl Fn(Uuid) -> bool) {
        self.0.retain_mut(|(joiners, _)| {
            joiners.retain(|m| keep(*m));
            !joiners.is_empty()
        });
    }
}
