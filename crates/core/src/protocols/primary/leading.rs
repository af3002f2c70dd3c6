//! The leader role in PRIMARY, held by the view's first voting member. The leader collects the
//! members' records (their voting histories), decides whether the view is eligible to become
//! primary, obtains the agreement of all members, waits until the leases on earlier views have
//! expired, and then keeps renewing the members' leases. A lease is the period during which a
//! member may consider its view primary.
//!
//! Every step uses the same heartbeat and reply messages. Both are repeated indefinitely, so
//! neither needs to be reliable.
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
//! reports the resulting status to the stack and the application. A *round* is one heartbeat to all
//! other voters (the *followers*) and their replies.

use super::payload::{AgreementStage, Content, Heartbeat, PrimaryPayload, Reply};
use super::record::{CombinedHistory, Epoch, VotingRecord, without_resigned};
use super::{HEARTBEAT, Primary};
use crate::{AppEvent, Cx, Time, Uuid};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

/// Number of recent heartbeat rounds that are tracked. A reply to an older round does not renew the
/// lease.
const ROUNDS: usize = 8;
/// Number of heartbeats sent as soon as the previous one is answered, so that all members obtain a
/// lease on a new view quickly.
const EAGER_HEARTBEATS: u8 = 3;

/// The leader's progress in the current view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderPhase {
    /// Collecting the members' records.
    Collecting,
    /// The view is not eligible to become primary. Heartbeats continue until all followers have
    /// learned this.
    Refused,
    /// The view is eligible to become primary. Not all members have agreed yet.
    Agreeing,
    /// All members have agreed. Until `until`, a member outside the view may hold a lease on an
    /// earlier one.
    Waiting { until: Time },
    /// The view is primary. `eager` more heartbeats are sent as soon as all replies have arrived.
    Formed { eager: u8 },
}

impl LeaderPhase {
    fn stage(self) -> AgreementStage {
        match self {
            LeaderPhase::Collecting => AgreementStage::Collecting,
            LeaderPhase::Refused => AgreementStage::Refused,
            LeaderPhase::Agreeing | LeaderPhase::Waiting { .. } => AgreementStage::Agreed,
            LeaderPhase::Formed { .. } => AgreementStage::Formed,
        }
    }
}

/// One heartbeat to all followers, and the replies to it.
#[derive(Debug)]
struct Round {
    number: u32,
    /// When the heartbeat was sent.
    at: Time,
    replied: BTreeSet<Uuid>,
}

/// The leader's state for its view.
#[derive(Debug)]
pub(super) struct LeaderState {
    /// The view being voted on, with its voters and lease duration.
    epoch: Epoch,
    /// The followers: all voters except this member.
    others: Vec<Uuid>,
    phase: LeaderPhase,
    /// The number of the latest round.
    round: u32,
    rounds: VecDeque<Round>,
    /// The latest round to which each member has replied.
    last_replied_round: BTreeMap<Uuid, u32>,
    /// The stage that each member has reached.
    stages: BTreeMap<Uuid, AgreementStage>,
    /// The voting histories collected from the followers.
    records: BTreeMap<Uuid, VotingRecord>,
    /// The combination of all voting histories, once they have been collected.
    history: CombinedHistory,
    /// The latest round to which enough members have replied to renew the lease, or 0.
    confirmed: u32,
}

impl LeaderState {
    pub(super) fn new(epoch: Epoch, local: Uuid) -> Self {
        let others = epoch.voters.iter().copied().filter(|m| *m != local).collect();
        Self {
            epoch,
            others,
            phase: LeaderPhase::Collecting,
            round: 0,
            rounds: VecDeque::new(),
            last_replied_round: BTreeMap::new(),
            stages: BTreeMap::new(),
            records: BTreeMap::new(),
            history: CombinedHistory::default(),
            confirmed: 0,
        }
    }

    /// Returns the members that have not reached the leader's stage.
    pub(super) fn awaited(&self) -> Vec<Uuid> {
        let stage = self.phase.stage();
        let behind = |m: &&Uuid| self.stages.get(m).is_none_or(|s| *s < stage);
        self.others.iter().filter(behind).copied().collect()
    }

    fn all_caught_up(&self) -> bool {
        self.awaited().is_empty()
    }

    fn begin_round(&mut self, local: Uuid, now: Time) {
        self.round += 1;
        self.rounds.push_back(Round { number: self.round, at: now, replied: [local].into() });
        if self.rounds.len() > ROUNDS {
            self.rounds.pop_front();
        }
    }

    fn all_replied_to_latest(&self) -> bool {
        self.rounds.back().is_some_and(|r| self.others.iter().all(|m| r.replied.contains(m)))
    }
}

impl Primary {
    /// Sends a heartbeat to every other voter.
    pub(super) fn heartbeat(&mut self, cx: &mut Cx<'_>) {
        let interval = self.interval();
        let Some(lead) = self.leading.as_mut() else { return };
        if lead.phase == LeaderPhase::Refused && lead.all_caught_up() {
            return cx.disarm(HEARTBEAT);
        }
        lead.begin_round(cx.local(), cx.now);
        let history = (lead.phase.stage() == AgreementStage::Agreed).then(|| lead.history.clone());
        for m in &lead.others {
            let heartbeat = Heartbeat {
                round: lead.round,
                stage: lead.phase.stage(),
                last_replied_round: lead.last_replied_round.get(m).copied().unwrap_or(0),
                confirmed: lead.confirmed,
                lease: lead.epoch.lease,
                history: history.clone(),
            };
            let content =
                PrimaryPayload { view: lead.epoch.id, content: Content::Heartbeat(heartbeat) };
            cx.send_down(content.message(*m));
        }
        cx.arm(HEARTBEAT, cx.now + interval);
        self.renew_lease(cx);
        self.advance(cx);
    }

    pub(super) fn receive_reply(&mut self, src: Uuid, reply: Reply, cx: &mut Cx<'_>) {
        let rules = self.rules();
        let Some(lead) = self.leading.as_mut().filter(|l| l.others.contains(&src)) else { return };
        if reply.round == 0 || reply.round > lead.round {
            return;
        }
        if reply.rules != rules && lead.phase == LeaderPhase::Collecting {
            cx.notify_app(AppEvent::PrimaryRulesDiffer { member: src });
            self.rules_differ += 1;
            return self.refuse(cx);
        }
        let last_replied_round = lead.last_replied_round.entry(src).or_insert(0);
        *last_replied_round = (*last_replied_round).max(reply.round);
        if let Some(r) = lead.rounds.iter_mut().find(|r| r.number == reply.round) {
            r.replied.insert(src);
        }
        let stage = lead.stages.entry(src).or_insert(reply.stage);
        *stage = (*stage).max(reply.stage);
        if let Some(record) = reply.record {
            self.record.resigned.extend(record.resigned.iter().copied());
            lead.records.insert(src, record);
        }
        self.renew_lease(cx);
        self.advance(cx);
        self.send_eager_heartbeat(cx);
    }

    /// Advances through all steps whose conditions are met.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>) {
        let rules = self.rules();
        let Some(lead) = self.leading.as_mut() else { return };
        let voters: BTreeSet<Uuid> = lead.epoch.voters.iter().copied().collect();
        match lead.phase {
            LeaderPhase::Collecting if lead.records.len() == lead.others.len() => {
                let mut records = core::mem::take(&mut lead.records);
                records.insert(cx.local(), self.record.clone());
                let history = CombinedHistory::of(&records).without(&self.record.resigned);
                let eligible = history.is_eligible(&voters, &self.record.resigned, rules);
                #[cfg(feature = "mutants")]
                let eligible =
                    eligible || cx.mutant(crate::stack::mutants::Mutant::MinorityIsPrimary);
                if !eligible {
                    return self.refuse(cx);
                }
                self.record.attempt(lead.epoch.clone(), &history);
                lead.history = history;
                lead.phase = LeaderPhase::Agreeing;
                self.stage = AgreementStage::Agreed;
                self.heartbeat(cx);
            }
            LeaderPhase::Agreeing if lead.all_caught_up() => {
                let outside_lease =
                    lead.history.longest_outside_lease(&voters, &self.record.resigned);
                let until = cx.now + outside_lease + outside_lease / CLOCK_DRIFT_DIVISOR;
                lead.phase = LeaderPhase::Waiting { until };
                self.advance(cx);
            }
            LeaderPhase::Waiting { until } if until <= cx.now => {
                lead.phase = LeaderPhase::Formed { eager: EAGER_HEARTBEATS };
                let epoch = lead.epoch.clone();
                self.record_formed(epoch, cx);
                self.heartbeat(cx);
            }
            LeaderPhase::Waiting { until } => {
                let next = cx.armed(HEARTBEAT).map_or(until, |at| at.min(until));
                cx.arm(HEARTBEAT, next);
            }
            LeaderPhase::Collecting
            | LeaderPhase::Agreeing
            | LeaderPhase::Refused
            | LeaderPhase::Formed { .. } => {}
        }
    }

    /// Declares the view ineligible to become primary and notifies the followers.
    fn refuse(&mut self, cx: &mut Cx<'_>) {
        let Some(lead) = self.leading.as_mut() else { return };
        lead.phase = LeaderPhase::Refused;
        self.stage = AgreementStage::Refused;
        self.publish(cx);
        self.heartbeat(cx);
    }

    /// Sends the first heartbeats of a primary view without waiting for the timer.
    fn send_eager_heartbeat(&mut self, cx: &mut Cx<'_>) {
        let Some(lead) = self.leading.as_mut() else { return };
        if let LeaderPhase::Formed { eager: eager @ 1.. } = lead.phase
            && lead.all_replied_to_latest()
        {
            lead.phase = LeaderPhase::Formed { eager: eager - 1 };
            self.heartbeat(cx);
        }
    }

    /// Finds the latest round to which enough members have replied, and extends the lease from the
    /// start of that round.
    fn renew_lease(&mut self, cx: &mut Cx<'_>) {
        let rules = self.rules();
        let Some(lead) = self.leading.as_mut() else { return };
        let base = without_resigned(&lead.epoch.voters, &self.record.resigned);
        let replied = |r: &&Round| rules.may_succeed(&base, &r.replied);
        let Some(newest) = lead.rounds.iter().rev().find(replied) else { return };
        if newest.number > lead.confirmed {
            lead.confirmed = newest.number;
            let until = newest.at + lead.epoch.lease;
            self.extend_lease(until, cx);
        }
    }
}

/// The clock rates of members are assumed to differ by at most one part in this many.
const CLOCK_DRIFT_DIVISOR: u32 = 50;

/// Rounds `d` up to whole milliseconds, the resolution of the wire format.
pub(super) fn whole_millis(d: Duration) -> Duration {
    Duration::from_millis(d.as_nanos().div_ceil(1_000_000) as u64)
}
