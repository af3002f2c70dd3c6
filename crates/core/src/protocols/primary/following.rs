//! The follower role in PRIMARY: replies to the heartbeats of the leader (the view's first voting
//! member) and holds a lease, a period during which it may consider the view primary.
//!
//! Each heartbeat starts a numbered round. The heartbeat of round *k* names the latest earlier
//! round for which the leader has received this member's reply. If enough members then reply to
//! round *k*, a later heartbeat reports that round as *confirmed*. This proves that those members
//! were still in this view at some time after this member sent the earlier reply. The follower
//! therefore counts its lease from the time at which it sent that reply, and needs only its own
//! clock.
//!
//! PRIMARY lets at most one partition of a group consider its view *primary*, that is, entitled to
//! continue. For each new view, the leader runs an *agreement* among the *voters* (the members that
//! run PRIMARY). Its stages (`AgreementStage`) are:
//!
//! - `Collecting`: each voter sends its `record`, which lists the last view that it knows was
//!   primary and its *attempts*, the later views that it agreed to without learning the outcome.
//! - `Refused`: the view is not eligible to become primary, which ends the agreement.
//! - `Agreed`: the view is eligible. Each voter adopts the `history` that the leader has combined
//!   from all records, and records the view as an attempt. The view is not primary yet.
//! - `Formed`: all voters have agreed and the leases on earlier views have expired, so the view is
//!   primary.
//!
//! `rules()` returns the configured policy (such as majority) and quorum, which define "eligible"
//! and "enough members" and must be equal on all voters. A member has *resigned* once it has
//! announced that it is leaving; it then holds no lease and no longer counts as a voter. `publish`
//! reports the resulting status to the stack and the application.

use super::Primary;
use super::payload::{AgreementStage, Content, Heartbeat, PrimaryPayload, Reply};
use super::record::Epoch;
use crate::{Cx, Time, Uuid, ViewId};
use alloc::collections::VecDeque;

/// Number of rounds that are tracked.
const ROUNDS: usize = 16;

/// A follower's record of the heartbeats in its view.
#[derive(Debug)]
pub(super) struct FollowerState {
    pub(super) leader: Uuid,
    /// The view being voted on, with its voters and lease duration.
    epoch: Epoch,
    /// The latest round received.
    newest: u32,
    /// When this member first replied to each round.
    replied: VecDeque<(u32, Time)>,
    /// For each round, the time at which the lease starts if that round is confirmed.
    lease_starts: VecDeque<(u32, Time)>,
}

impl FollowerState {
    pub(super) fn new(leader: Uuid, epoch: Epoch) -> Self {
        let (replied, lease_starts) = (VecDeque::new(), VecDeque::new());
        Self { leader, epoch, newest: 0, replied, lease_starts }
    }
}

/// Appends the time for `round`, keeping only the last `ROUNDS` entries.
fn push_round_time(list: &mut VecDeque<(u32, Time)>, round: u32, at: Time) {
    list.push_back((round, at));
    if list.len() > ROUNDS {
        list.pop_front();
    }
}

fn time_of(list: &VecDeque<(u32, Time)>, round: u32) -> Option<Time> {
    list.iter().find(|(r, _)| *r == round).map(|(_, at)| *at)
}

impl Primary {
    /// Advances to the leader's stage of the agreement, replies, and extends the lease if a round
    /// is confirmed.
    pub(super) fn receive_heartbeat(
        &mut self,
        src: Uuid,
        view: ViewId,
        heartbeat: Heartbeat,
        cx: &mut Cx<'_>,
    ) {
        let Some(f) = self.following.as_mut().filter(|f| f.leader == src && f.epoch.id == view)
        else {
            return;
        };
        // Ignore a heartbeat that arrives after a later one, and all heartbeats once this member
        // has resigned.
        if heartbeat.round <= f.newest || self.resigned {
            return;
        }
        f.newest = heartbeat.round;
        f.epoch.lease = heartbeat.lease;
        push_round_time(&mut f.replied, heartbeat.round, cx.now);
        if let Some(at) = time_of(&f.replied, heartbeat.last_replied_round) {
            push_round_time(&mut f.lease_starts, heartbeat.round, at);
        }
        let lease_start = time_of(&f.lease_starts, heartbeat.confirmed);
        let epoch = f.epoch.clone();
        match (heartbeat.stage, heartbeat.history) {
            (AgreementStage::Agreed, Some(history)) if self.stage < AgreementStage::Agreed => {
                self.record.attempt(epoch, &history);
                self.stage = AgreementStage::Agreed;
            }
            (AgreementStage::Formed, _) if self.stage == AgreementStage::Agreed => {
                self.record_formed(epoch, cx);
            }
            (AgreementStage::Refused, _) if self.stage == AgreementStage::Collecting => {
                self.stage = AgreementStage::Refused
            }
            (
                AgreementStage::Collecting
                | AgreementStage::Refused
                | AgreementStage::Agreed
                | AgreementStage::Formed,
                _,
            ) => {}
        }
        let record = (heartbeat.stage == AgreementStage::Collecting).then(|| self.record.clone());
        let (stage, rules) = (self.stage, self.rules());
        let reply = Reply { round: heartbeat.round, stage, rules, record };
        cx.send_down(PrimaryPayload { view, content: Content::Reply(reply) }.message(src));
        if let Some(from) = lease_start {
            self.extend_lease(from + heartbeat.lease, cx);
        }
        self.publish(cx);
    }
}
