//! Examples of the exemptions from the guarantees of membership.

use super::Run;
use crate::history::{EventKind, History};
use crate::network::Host;
use crate::oracle::fixtures::*;
use crate::oracle::{Invariant, accuracy, departures, progress, roles, timeliness};
use rgroups_core::{Duration, Evidence, Trace};

fn c_suspects_b(h: &mut History, why: Evidence) {
    trace(h, C, Trace::Suspected { member: id(B), by: id(C), why });
}

fn cut_links(h: &mut History, links: &[(usize, usize)]) {
    let links = links.iter().map(|&(from, to)| (Host(from), Host(to))).collect();
    push_at(h, now(h), None, EventKind::Partitioned(links));
}

pub(super) fn fault_precedes_the_leave(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    if excused {
        push(&mut h, A, EventKind::Died { power_off: true });
    }
    push(&mut h, B, EventKind::Left { confirmed: false });
    Run::new(h, departures::check, Invariant::CleanLeave)
}

pub(super) fn suspect_left_without_confirmation(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, B, EventKind::LeaveRequested);
    push(&mut h, B, EventKind::Left { confirmed: !excused });
    c_suspects_b(&mut h, Evidence::NotListening);
    Run::new(h, accuracy::check, Invariant::SuspicionAccuracy)
}

pub(super) fn coordinator_crashes_after_the_leave(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, B, EventKind::LeaveRequested);
    push(&mut h, B, EventKind::Left { confirmed: true });
    if excused {
        push(&mut h, A, EventKind::Died { power_off: false });
    } else {
        push(&mut h, A, EventKind::Left { confirmed: true });
    }
    c_suspects_b(&mut h, Evidence::NotListening);
    Run::new(h, accuracy::check, Invariant::SuspicionAccuracy)
}

/// A witnesses the crash of B, but C needs the heartbeat timeout.
pub(super) fn network_loses_packets(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, B, EventKind::Died { power_off: false });
    let why = Evidence::ConnectionClosed;
    trace(&mut h, A, Trace::UnverifiedSuspicion { member: id(B), by: id(A), why });
    let timeout = Duration::from_secs(8);
    wait(&mut h, timeout);
    c_suspects_b(&mut h, Evidence::Silence(timeout));
    let mut run = Run::new(h, departures::check, Invariant::TimelyExclusion);
    run.conditions.loss = if excused { 0.01 } else { 0.0 };
    run
}

pub(super) fn suspect_is_paused(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    push(&mut h, if excused { B } else { A }, EventKind::Paused(true));
    c_suspects_b(&mut h, Evidence::NotListening);
    let mut run = Run::new(h, accuracy::check, Invariant::SuspicionAccuracy);
    run.conditions.lossless_and_timely = false;
    run
}

/// B starts long after A has founded a group, and installs no view.
fn unfinished_join(is_coordinator_paused: bool) -> Run {
    let mut h = History::default();
    add(&mut h, A, "A");
    install(&mut h, A, 1, A, &[A]);
    trace(&mut h, A, Trace::Membership { state: "coordinator" });
    wait(&mut h, Duration::from_secs(40));
    add(&mut h, B, "B");
    if is_coordinator_paused {
        push(&mut h, A, EventKind::Paused(true));
    }
    wait(&mut h, Duration::from_secs(5));
    Run::new(h, timeliness::check, Invariant::TimelyJoin)
}

pub(super) fn coordinator_is_paused_during_the_join(excused: bool) -> Run {
    unfinished_join(excused)
}

pub(super) fn coordinator_is_unlisted(excused: bool) -> Run {
    let mut run = unfinished_join(false);
    let unlisted = if excused { A } else { B };
    run.conditions.unlisted_hosts = vec![Host(unlisted.0)];
    run
}

pub(super) fn partition_precedes_two_successors(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    if excused {
        cut_links(&mut h, &[(1, 2), (2, 1)]);
    }
    install(&mut h, B, 4, B, &[B, C]);
    install(&mut h, C, 4, C, &[C, B]);
    Run::new(h, roles::check, Invariant::SingleSuccessor)
}

/// All members keep their view although C is cut off.
pub(super) fn link_fails_in_one_direction(excused: bool) -> Run {
    let mut h = three_members_in_one_view();
    let links = [(0, 2), (2, 0), (1, 2), (2, 1)];
    cut_links(&mut h, if excused { &links[1..] } else { &links });
    wait(&mut h, Duration::from_secs(60));
    Run::new(h, progress::check, Invariant::PartitionViews)
}
