//! Tests of PRIMARY on a network with configurable partitions and loss. The tests install views
//! directly, so views can arrive in any order or skip some members.
//!
//! PRIMARY lets at most one partition of a group consider its view *primary*, that is, entitled to
//! continue. A member's status is `Yes` while it holds a *lease* (a time-limited right to consider
//! its view primary, renewed by heartbeats), `No` if the view was found ineligible, and `Unknown`
//! otherwise. The first member of a view, the *leader*, obtains the agreement of all others. An
//! *attempt* is a view that a member agreed to without learning the outcome. A leaving member
//! *resigns*: it gives up its lease and its vote. `quorum` is the minimum size of the first primary
//! view or, with `StaticQuorum`, of every one.

use super::{Minority, Primary, PrimaryConfig, PrimaryPolicy};
use crate::testing::test_stack::{TestStack, pass_time};
use crate::types::capabilities;
use crate::{AppEvent, Event, MembershipEvent, PrimaryStatus, Rng, Time, Uuid, View};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

const LEASE: Duration = Duration::from_secs(3);

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Returns the UUID of member `n`, with the capability flag for PRIMARY.
fn member(n: u64) -> Uuid {
    capabilities::tagged(n << 32, n, capabilities::PRIMARY)
}

/// A group of test stacks on a simulated network.
struct Cluster {
    all: Vec<TestStack>,
    /// The network partition of each member.
    partition: Vec<usize>,
    /// One in this many messages is lost; 0 disables loss.
    loss: u64,
    rng: Rng,
}

impl Cluster {
    fn new(n: u64, config: &PrimaryConfig) -> Self {
        let start_member = |i| {
            TestStack::without_top_probe(
                i,
                member(i),
                [Box::new(Primary::new(config.clone())) as _].into(),
            )
        };
        let all: Vec<TestStack> = (1..=n).map(start_member).collect();
        let partition = [0].repeat(all.len());
        Self { all, partition, loss: 0, rng: Rng::new(7) }
    }

    fn keep_majority(n: u64, quorum: u32) -> Self {
        Self::new(n, &PrimaryConfig { quorum, ..PrimaryConfig::default() })
    }

    fn now(&self) -> Time {
        self.all[0].now
    }

    fn view(&self, number: u64, indices: &[usize]) -> Arc<View> {
        let ids: Vec<Uuid> = indices.iter().map(|i| self.all[*i].stack.local()).collect();
        Arc::new(View::new(number, ids[0], ids))
    }

    fn install(&mut self, number: u64, indices: &[usize]) {
        let view = self.view(number, indices);
        for i in indices {
            self.all[*i].install(Arc::clone(&view));
        }
    }

    /// Advances time by `d` while delivering messages.
    fn run_for(&mut self, d: Duration) {
        let ids: Vec<Uuid> = self.all.iter().map(|m| m.stack.local()).collect();
        let (partition, loss, rng) = (self.partition.clone(), self.loss, &mut self.rng);
        let of = |m: Uuid| ids.iter().position(|i| *i == m).map(|i| partition[i]);
        pass_time(&mut self.all, d, |from, to, _| {
            of(from) != of(to) || (loss > 0 && rng.below(loss) == 0)
        });
    }

    fn status(&self, i: usize) -> PrimaryStatus {
        let claim = self.all[i].stack.group().primary.expect("PRIMARY is in the stack");
        claim.at(self.now())
    }

    fn statuses(&self) -> Vec<PrimaryStatus> {
        (0..self.all.len()).map(|i| self.status(i)).collect()
    }

    /// Returns the views that any member currently considers primary.
    fn primary(&self) -> BTreeMap<u64, Vec<Uuid>> {
        let claims = (0..self.all.len()).filter(|i| self.status(*i) == PrimaryStatus::Yes);
        let view = |i: usize| self.all[i].stack.group().view.clone().expect("a view");
        claims.map(view).map(|v| (v.id.id, v.members.to_vec())).collect()
    }
}

use PrimaryStatus::{No, Unknown, Yes};

#[test]
fn first_view_with_quorum_becomes_primary() {
    let mut m = Cluster::keep_majority(3, 2);
    m.install(0, &[0]);
    m.run_for(ms(100));
    assert_eq!(m.status(0), No, "one member is below the quorum");
    m.install(1, &[0, 1, 2]);
    assert_eq!(m.status(0), Unknown);
    m.run_for(ms(100));
    assert_eq!(m.statuses(), [Yes, Yes, Yes]);
    m.run_for(LEASE * 5);
    assert_eq!(m.statuses(), [Yes, Yes, Yes], "heartbeats renew the lease");
}

#[test]
fn minority_lease_expires_before_majority_proceeds() {
    let mut m = Cluster::keep_majority(5, 3);
    m.install(1, &[0, 1, 2, 3, 4]);
    m.run_for(LEASE);
    m.partition = [0, 0, 0, 1, 1].into();
    m.install(2, &[0, 1, 2]);
    let (mut expired_at, mut primary_at) = (None, None);
    for _ in 0..100 {
        m.run_for(ms(50));
        assert!(m.primary().len() <= 1, "{:?}", m.primary());
        if [3, 4].into_iter().all(|i| m.status(i) == Unknown) {
            expired_at.get_or_insert(m.now());
        }
        if m.status(0) == Yes {
            primary_at.get_or_insert(m.now());
        }
    }
    assert!(
        expired_at.expect("the minority's lease expired")
            < primary_at.expect("the majority became primary")
    );
    m.install(2, &[3, 4]);
    m.run_for(ms(100));
    assert_eq!(m.statuses(), [Yes, Yes, Yes, No, No]);
    // After a merge, the chain of primary views continues from the majority.
    m.partition = [0].repeat(5);
    m.install(3, &[3, 0, 1, 2, 4]);
    m.run_for(ms(100));
    assert_eq!(m.statuses(), [Yes].repeat(5));
}

#[test]
fn isolated_leader_loses_its_lease() {
    let mut m = Cluster::keep_majority(3, 2);
    m.install(1, &[0, 1, 2]);
    m.run_for(LEASE);
    m.partition = [0, 1, 1].into();
    m.run_for(LEASE + ms(100));
    assert_eq!(m.statuses(), [Unknown, Unknown, Unknown]);
    m.partition = [0, 0, 0].into();
    m.run_for(LEASE);
    assert_eq!(m.statuses(), [Yes, Yes, Yes], "contact is back, the view is the same");
}

#[test]
fn lease_of_resigned_member_is_not_awaited() {
    let mut m = Cluster::keep_majority(3, 2);
    m.install(1, &[0, 1, 2]);
    m.run_for(LEASE);
    m.all[2].event_down(Event::Membership(MembershipEvent::Disconnect));
    assert_eq!(m.status(2), Unknown);
    m.run_for(ms(1));
    m.partition = [0, 0, 1].into();
    m.install(2, &[0, 1]);
    m.run_for(ms(50));
    assert_eq!((m.status(0), m.status(1)), (Yes, Yes));
    // Of two members, the remaining one is a majority of those that have not left.
    m.all[0].event_down(Event::Membership(MembershipEvent::Disconnect));
    m.run_for(ms(1));
    m.install(3, &[1]);
    m.run_for(ms(50));
    assert_eq!(m.status(1), Yes);
}

/// The others proceed without waiting for a resigned member, so it must not declare any view
/// primary.
#[test]
fn leaving_leader_declares_no_later_view_primary() {
    let mut m = Cluster::keep_majority(3, 2);
    m.install(1, &[0, 1]);
    m.run_for(LEASE);
    m.all[0].event_down(Event::Membership(MembershipEvent::Disconnect));
    m.install(2, &[0, 1, 2]);
    m.run_for(LEASE);
    assert_eq!(m.statuses(), [Unknown, Unknown, Unknown]);
    m.install(3, &[1, 2]);
    m.run_for(ms(50));
    assert_eq!((m.status(1), m.status(2)), (Yes, Yes));
}

#[test]
fn leave_request_counts_as_resignation() {
    let mut m = Cluster::keep_majority(2, 2);
    m.install(1, &[0, 1]);
    m.run_for(LEASE);
    m.partition = [0, 1].into();
    let leaver = m.all[1].stack.local();
    m.all[0].event_up(Event::Membership(MembershipEvent::Leaves(leaver)));
    m.install(2, &[0]);
    m.run_for(ms(10));
    assert_eq!(m.status(0), Yes);
}

/// A view that some members agreed to may have become primary. Any later view that contains one of
/// them must take it into account.
#[test]
fn ambiguous_attempt_constrains_later_views() {
    let mut m = Cluster::keep_majority(5, 3);
    m.install(1, &[0, 1, 2, 3, 4]);
    m.run_for(LEASE);
    // A, B and C agree, but only A learns that all have.
    m.partition = [0, 0, 0, 1, 1].into();
    m.install(2, &[0, 1, 2]);
    m.run_for(ms(10));
    m.partition = [0, 1, 2, 3, 3].into();
    m.run_for(LEASE + ms(100));
    // C, D and E are a majority of the first view, but not of the second.
    m.partition = [0, 1, 3, 3, 3].into();
    m.install(5, &[2, 3, 4]);
    m.run_for(LEASE * 2);
    assert_eq!([m.status(2), m.status(3), m.status(4)], [No, No, No]);
    // With B, they are a majority of both.
    m.partition = [0, 3, 3, 3, 3].into();
    m.install(6, &[2, 1, 3, 4]);
    m.run_for(LEASE * 2);
    assert_eq!([m.status(1), m.status(2), m.status(3), m.status(4)], [Yes, Yes, Yes, Yes]);
}

#[test]
fn members_without_the_protocol_have_no_vote() {
    let mut m = Cluster::keep_majority(2, 2);
    let non_voter = Uuid::new(1, 1);
    let ids: Vec<Uuid> = [non_voter, m.all[0].stack.local(), m.all[1].stack.local()].into();
    let view = Arc::new(View::new(1, non_voter, ids));
    m.all.iter_mut().for_each(|s| s.install(Arc::clone(&view)));
    m.run_for(ms(100));
    assert_eq!(m.statuses(), [Yes, Yes]);
    assert!(m.all.iter_mut().flat_map(TestStack::sent).all(|s| s.dest != Some(non_voter.into())));
}

#[test]
fn differing_rules_are_reported_and_refused() {
    let mut m = Cluster::keep_majority(2, 2);
    let other =
        PrimaryConfig { policy: PrimaryPolicy::KeepOldest, quorum: 2, ..Default::default() };
    m.all[1] =
        TestStack::without_top_probe(2, member(2), [Box::new(Primary::new(other)) as _].into());
    m.install(1, &[0, 1]);
    m.run_for(LEASE);
    assert_eq!(m.statuses(), [No, No]);
    let events = m.all[0].app_events();
    let differs = |e: &&AppEvent| matches!(e, AppEvent::PrimaryRulesDiffer { member: other } if *other == member(2));
    assert_eq!(events.iter().filter(differs).count(), 1);
}

#[test]
fn static_quorum_ignores_history() {
    let rule =
        PrimaryConfig { policy: PrimaryPolicy::StaticQuorum, quorum: 3, ..Default::default() };
    let mut m = Cluster::new(5, &rule);
    m.install(1, &[0, 1, 2, 3, 4]);
    m.run_for(LEASE);
    m.partition = [0, 0, 1, 1, 1].into();
    m.install(2, &[0, 1]);
    m.install(3, &[2, 3, 4]);
    for _ in 0..80 {
        m.run_for(ms(50));
        assert!(m.primary().len() <= 1);
    }
    assert_eq!(m.statuses(), [No, No, Yes, Yes, Yes]);
}

#[test]
fn refused_view_stops_heartbeats() {
    let mut m = Cluster::keep_majority(3, 2);
    m.install(1, &[0]);
    m.run_for(LEASE);
    m.all.iter_mut().for_each(|s| drop(s.sent()));
    m.run_for(LEASE * 10);
    assert!(m.all.iter_mut().all(|s| s.sent().is_empty()));
    assert_eq!(m.all[0].stack.poll_deadline(), None);
}

#[test]
fn primary_status_becomes_unknown_when_lease_expires() {
    let claim = |primary_status| crate::PrimaryClaim {
        is_first: false,
        primary_status,
        until: Time::ZERO + LEASE,
        minority: Minority::Report,
    };
    assert_eq!(claim(Yes).at(Time::ZERO + ms(2_999)), Yes);
    assert_eq!(claim(Yes).at(Time::ZERO + LEASE), Unknown);
    assert_eq!(claim(No).at(Time::ZERO + LEASE * 9), No);
}

/// Runs random partitions, merges, partially installed views and message loss. Checks that there is
/// never more than one primary view, and that each contains a majority of the previous one. Returns
/// the length of the chain.
fn run_random_partitions(seed: u64, members: usize, changes: usize) -> usize {
    let mut rng = Rng::new(seed);
    let mut m = Cluster::keep_majority(members as u64, members as u32 / 2 + 1);
    m.rng = Rng::new(seed + 1);
    m.loss = [0, 10, 3][rng.below(3) as usize];
    let mut number = 0;
    let mut chain: Vec<(u64, Vec<Uuid>)> = Vec::new();
    for _ in 0..changes {
        let partitions = rng.below(3) as usize + 1;
        m.partition = (0..members).map(|_| rng.below(partitions as u64) as usize).collect();
        let mut installs: Vec<(Duration, usize, Arc<View>)> = Vec::new();
        for partition in 0..partitions {
            let mut indices: Vec<usize> =
                (0..members).filter(|i| m.partition[*i] == partition).collect();
            if indices.is_empty() {
                continue;
            }
            rng.shuffle(&mut indices);
            number += 1;
            let view = m.view(number, &indices);
            for i in indices.into_iter().filter(|_| rng.below(8) > 0).collect::<Vec<_>>() {
                let at = ms(rng.below(3) * rng.below(2_000));
                installs.push((at, i, Arc::clone(&view)));
            }
        }
        let steps = rng.below(160) + 1;
        for step in 0..steps {
            let (from, to) = (ms(50 * step), ms(50 * (step + 1)));
            for (_, i, view) in installs.iter().filter(|(at, ..)| (from..to).contains(at)) {
                m.all[*i].install(Arc::clone(view));
            }
            m.run_for(ms(50));
            let primary = m.primary();
            assert!(primary.len() <= 1, "seed {seed}: {primary:?}");
            let Some((n, now)) = primary.into_iter().next() else { continue };
            match chain.last() {
                Some((last, _)) if *last == n => {}
                Some((last, before)) => {
                    assert!(n > *last, "seed {seed}: {n} after {last}");
                    let now_in: BTreeSet<_> = now.iter().collect();
                    let survivors = before.iter().filter(|m| now_in.contains(m)).count();
                    assert!(survivors * 2 > before.len(), "seed {seed}: {before:?} then {now:?}");
                    chain.push((n, now));
                }
                None => chain.push((n, now)),
            }
        }
    }
    chain.len()
}

#[test]
fn primary_views_are_unique_and_form_a_chain() {
    let links: usize =
        (0..60).map(|seed| run_random_partitions(seed, 3 + seed as usize % 4, 12)).sum();
    assert!(links > 100, "{links}");
}

#[test]
fn minority_must_leave_only_after_a_primary_view() {
    let config = PrimaryConfig { quorum: 3, minority: Minority::Leave, ..PrimaryConfig::default() };
    let mut m = Cluster::new(5, &config);
    let must_leave = |m: &Cluster| m.all[1].stack.group().primary.is_some_and(|c| c.must_leave());
    m.install(1, &[0, 1]);
    m.run_for(LEASE);
    assert_eq!((m.status(1), must_leave(&m)), (No, false));
    m.install(2, &[0, 1, 2, 3, 4]);
    m.run_for(LEASE);
    m.install(3, &[0, 1]);
    m.run_for(LEASE);
    assert_eq!((m.status(1), must_leave(&m)), (No, true));
}
