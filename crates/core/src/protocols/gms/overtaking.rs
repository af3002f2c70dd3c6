//! Tracks the position of view announcements in the coordinator's multicast stream.
//!
//! A member normally accepts a view when its announcement is delivered, that is, after all earlier
//! multicasts of the coordinator. A lagging member receives the view by unicast instead, and those
//! multicasts arrive after it: the view has *overtaken* them. SEQUENCER must be able to identify
//! them, because they were sent before the view removed any members (decision 067).

use crate::{Uuid, ViewId};

/// Tracks whether a view has overtaken the coordinator's multicasts.
#[derive(Debug, Default)]
pub(super) struct OvertakeTracker {
    /// The last view whose announcement was delivered as a reliable multicast, with the sender and
    /// sequence number of that multicast.
    announced: Option<(ViewId, Uuid, i64)>,
    lag: Lag,
}

/// Whether the coordinator's multicast stream lags behind an accepted view.
#[derive(Debug, Default)]
enum Lag {
    /// No view has overtaken its announcement.
    #[default]
    None,
    /// The view with this number was accepted before its multicast announcement, which has not
    /// arrived yet.
    Behind(u64),
    /// The announcement has since arrived as multicast `seqno` of `src`. Only the earlier
    /// multicasts of `src` were overtaken.
    CaughtUp { src: Uuid, seqno: i64 },
}

impl OvertakeTracker {
    /// Records that multicast `seqno` of `src` announces `view`.
    pub(super) fn on_announcement(&mut self, view: ViewId, src: Uuid, seqno: i64) {
        self.announced = Some((view, src, seqno));
        if matches!(self.lag, Lag::Behind(number) if view.id >= number) {
            self.lag = Lag::CaughtUp { src, seqno };
        }
    }

    /// Records that this member has accepted `view`, which removes members. If it `replaces` a
    /// pending view, it also overtakes the multicasts that were deferred for that one.
    pub(super) fn on_removal(&mut self, view: ViewId, replaces: bool) {
        match self.announced.filter(|(id, ..)| *id == view) {
            None => self.lag = Lag::Behind(view.id),
            Some((_, src, seqno)) if replaces => self.lag = Lag::CaughtUp { src, seqno },
            Some(_) => {}
        }
    }

    /// Returns whether a view has overtaken multicast `seqno` of `src`.
    pub(super) fn is_overtaken(&self, src: Uuid, seqno: i64) -> bool {
        match self.lag {
            Lag::None => false,
            Lag::Behind(_) => true,
            Lag::CaughtUp { src: announcer, seqno: end } => src == announcer && seqno < end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    #[test]
    fn only_multicasts_before_a_late_announcement_are_overtaken() {
        let view = |number| ViewId { id: number, creator: id(1) };
        let mut overtaking = OvertakeTracker::default();
        overtaking.on_announcement(view(2), id(1), 5);
        overtaking.on_removal(view(2), false);
        assert!(!overtaking.is_overtaken(id(1), 6));

        overtaking.on_removal(view(4), false);
        overtaking.on_announcement(view(3), id(1), 7);
        assert!(overtaking.is_overtaken(id(1), 8));
        overtaking.on_announcement(view(4), id(1), 9);
        assert!(overtaking.is_overtaken(id(1), 8) && !overtaking.is_overtaken(id(1), 10));
    }
}
