//! Synchronous sends (requirement group S1).

use crate::helpers::*;
use rgroups_core::plan::StackPlan;
use rgroups_core::stack::app::SyncEnd;
use rgroups_core::types::send;
use rgroups_core::types::send::AckOptions;
use rgroups_core::wire::{Body, Flags, Message};
use rgroups_core::{Command, OpId, OpResult, SendRefusal, SyncLevel, Time, Trace};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing};

crate::tests![
    rsvp_flag_waits_with_the_configured_defaults => "S1-5", "S4-8";
    success_under_heavy_loss_means_all_members_received => "S1-6", "S4-8";
    total_loss_never_reports_success => "S1-6", "S4-9";
    a_message_that_was_never_admitted_is_not_sent => "S1-6";
    a_crash_ends_the_wait_with_the_view_that_shows_it => "S1-7", "S4-8";
    suspicion_alone_does_not_end_the_wait => "S1-7", "S4-8";
    close_ends_the_wait_and_lists_missing_members => "S1-8", "S4-8";
    duplicate_acknowledgements_are_harmless => "S1-9", "S4-8";
    many_outstanding_sends_keep_distinct_ids => "S1-9";
    ids_in_use_stay_below_half_of_the_space => "S1-9";
    each_sync_send_has_its_own_timeout => "S1-10", "S4-8", "S4-9";
];

fn no_timeout(level: SyncLevel) -> AckOptions {
    AckOptions { timeout: None, ..ack_options(level) }
}

/// A message with JGroups' RSVP flag and no `AckOptions` uses the configured level and timeout.
fn rsvp_flag_waits_with_the_configured_defaults() {
    let mut c = group(2, 20);
    set_consumer_stopped(&mut c, "B", true);
    let flagged = Message::multicast(Body::bytes("flagged")).with_flags(Flags::RSVP);
    for (op, message) in [(1, flagged), (2, Message::multicast(Body::bytes("plain")))] {
        let (op, try_only) = (Some(OpId(1_000_000 + op)), false);
        let send = send::SendRequest { op, message, try_only, deadline: None, sync: None };
        c.command("A", Command::Send(send));
    }
    c.run_for(SECOND);
    let result = |c: &Cluster, op: u32| {
        let id = MessageId(1_000_000 + op);
        completion(c, id).map(|(_, _, result)| result.clone())
    };
    assert_eq!(result(&c, 2), Some(OpResult::Sent), "no flag, no wait");
    assert_eq!(result(&c, 1), None, "the send waits for B's application");
    assert_eq!(gauge(&c, "A", "RSVP", "pending_rsvp_requests"), 1);
    set_consumer_stopped(&mut c, "B", false);
    c.run_for(SECOND);
    let Some(OpResult::Synced(o)) = result(&c, 1) else { panic!("the wait has ended") };
    assert_eq!((o.end, o.acknowledged.len()), (SyncEnd::Complete, 2));
}

/// With 60 % packet loss, every member has the message when the wait ends. A member that has
/// acknowledged it gets a retransmission only on request.
fn success_under_heavy_loss_means_all_members_received() {
    let n = crate::workload_size(20, 50, "members") as usize;
    for level in [SyncLevel::OnReceive, SyncLevel::OnDeliver] {
        let mut c = group_of(n, 21, without_failure_detection());
        c.set_links(Link { loss: 0.6, ..Link::lan() });
        let target_seqno = last_seqno(&c) + 1;
        let m = send(&mut c, "A", &sync_multicast(no_timeout(level)));
        run_until_acked(&mut c, m, SECOND * 300);
        let end = completion(&c, m).expect("the wait has ended").0;
        for i in 1..n {
            let at = delivered_at(&c, &name(i), m);
            assert!(at.is_some_and(|at| at < end), "{} lacks it", name(i));
        }
        c.run_for(SECOND * 30);
        assert_eq!(unrequested_retransmissions(&c, target_seqno), 0);
    }
}

/// Counts A's unrequested retransmissions of seqno `target_seqno` to members that had acknowledged it.
fn unrequested_retransmissions(c: &Cluster, target_seqno: i64) -> usize {
    let (h, a) = (c.history(), c.incarnation("A"));
    let mut acknowledged = Vec::new();
    let mut requests: Vec<(rgroups_core::Uuid, Time)> = Vec::new();
    let mut repeats = 0;
    for f in &h.entries {
        match &f.event {
            EventKind::Trace(Trace::RsvpAcked { by, .. }) if f.incarnation == a => {
                acknowledged.push(*by)
            }
            EventKind::Trace(Trace::XmitRequested { range: (first, last), .. }) => {
                let covers = (*first..=*last).contains(&target_seqno);
                requests.extend(
                    f.incarnation.filter(|_| covers).map(|incarnation| (h.id(incarnation), f.at)),
                );
            }
            EventKind::Trace(Trace::Retransmitted { to: Some(to), seqno, .. })
                if f.incarnation == a && *seqno == target_seqno =>
            {
                let lately = |(m, at): &(_, Time)| m == to && f.at.since(*at) < SECOND;
                let unrequested = !requests.iter().any(lately);
                repeats += usize::from(unrequested && acknowledged.contains(to));
            }
            _ => {}
        }
    }
    repeats
}

/// With `timeout=0` and all traffic dropped, JGroups' `send` returned normally after 1.85 s
/// (experiment X1 in `catalogue`).
fn total_loss_never_reports_success() {
    let mut c = group_of(2, 22, without_failure_detection().without("MERGE3"));
    c.partition(&[&["A"], &["B"]]);
    let m = send(&mut c, "A", &sync_multicast(no_timeout(SyncLevel::OnReceive)));
    c.run_for(SECOND * 600);
    assert!(completion(&c, m).is_none());
    c.heal();
    run_until_acked(&mut c, m, SECOND * 10);
    assert!(delivered_at(&c, "B", m).is_some());
}

/// JGroups ran RSVP with a timeout of 3 s above MFC, which held the message for 5 s, and all
/// traffic was dropped. `send` returned normally after 5.0 s, and no receiver had the message
/// (experiment X6 in `catalogue`).
fn a_message_that_was_never_admitted_is_not_sent() {
    let mut c = group_of(2, 23, StackPlan::udp().with("MFC", "max_credits", "10000"));
    set_consumer_stopped(&mut c, "B", true);
    for _ in 0..10 {
        multicast(&mut c, "A", 1000);
    }
    c.run_for(SECOND);
    let s = AckOptions { timeout: Some(SECOND * 3), ..ack_options(SyncLevel::OnDeliver) };
    let outgoing = Outgoing { sync: Some(s), ..Outgoing::new(None, 1000) };
    let m = send(&mut c, "A", &outgoing);
    let took = run_until_completed(&mut c, m, SECOND * 6);
    assert!(took >= SECOND * 3 && took <= SECOND * 3 + MS * 5, "{took:?}");
    let result = completion(&c, m).expect("the wait has ended").2;
    let OpResult::Refused(SendRefusal::NotSent { by }) = result else { panic!("{result:?}") };
    assert_eq!(c.history().name_of(by[0]), "B");
    set_consumer_stopped(&mut c, "B", false);
    c.run_for(SECOND * 10);
    assert_eq!(delivered_at(&c, "B", m), None, "the message must not be sent later");
}

fn a_crash_ends_the_wait_with_the_view_that_shows_it() {
    let mut c = group(3, 24);
    set_consumer_stopped(&mut c, "C", true);
    let m = send(&mut c, "A", &sync_multicast(no_timeout(SyncLevel::OnDeliver)));
    c.run_for(SECOND);
    c.crash("C");
    run_until_acked(&mut c, m, SECOND * 20);
    let (_, at, _) = completion(&c, m).expect("the wait has ended");
    let a = c.incarnation("A");
    let smaller = |f: &&rgroups_sim::history::HistoryEntry| {
        f.incarnation == a && matches!(&f.event, EventKind::View(v) if v.members.len() == 2)
    };
    let mut views = c.history().entries.iter().filter(smaller).map(|f| f.at);
    assert_eq!(views.next_back(), Some(at), "with the view, not with a timeout");
    let o = outcome(&c, m).expect("the wait has ended");
    assert_eq!((o.acknowledged.len(), o.left.len(), o.missing.len()), (2, 1, 0));
}

/// C is suspected because its heartbeats are lost, and cleared because it responds to verification.
fn suspicion_alone_does_not_end_the_wait() {
    let mut c = group(3, 25);
    set_consumer_stopped(&mut c, "C", true);
    let m = send(&mut c, "A", &sync_multicast(no_timeout(SyncLevel::OnDeliver)));
    let drop_from_c = |c: &mut Cluster, protocol: &str| {
        let pattern =
            Pattern { from: c.host("C"), protocol: Some(protocol.into()), ..Pattern::default() };
        c.add_rule(Rule::new(pattern, Action::Drop, None));
    };
    ["FD_ALL3", "MERGE3", "VERIFY_SUSPECT2"].into_iter().for_each(|p| drop_from_c(&mut c, p));
    let suspected_at = |c: &Cluster| {
        first_event_time(c, |w| matches!(w, EventKind::Trace(Trace::UnverifiedSuspicion { .. })))
    };
    assert!(c.run_until(SECOND * 120, |c| suspected_at(c).is_some()), "C is suspected");
    // C responds to probes again, but its heartbeats are still lost.
    c.clear_rules();
    ["FD_ALL3", "MERGE3"].into_iter().for_each(|p| drop_from_c(&mut c, p));
    c.run_for(SECOND * 20);
    assert_eq!(c.view("A").expect("a view").members.len(), 3, "C is cleared");
    assert!(completion(&c, m).is_none());
    set_consumer_stopped(&mut c, "C", false);
    run_until_acked(&mut c, m, SECOND);
    assert_eq!(outcome(&c, m).expect("the wait has ended").acknowledged.len(), 3);
}

fn close_ends_the_wait_and_lists_missing_members() {
    let mut c = group(3, 26);
    set_consumer_stopped(&mut c, "B", true);
    set_consumer_stopped(&mut c, "C", true);
    let m = send(&mut c, "A", &sync_multicast(no_timeout(SyncLevel::OnDeliver)));
    c.run_for(SECOND);
    c.leave("A");
    run_until_completed(&mut c, m, SECOND * 20);
    let o = outcome(&c, m).expect("the wait has ended");
    let mut missing: Vec<String> = o.missing.iter().map(|m| c.history().name_of(*m)).collect();
    missing.sort();
    assert_eq!((o.end, missing), (SyncEnd::Closed, vec!["B".to_owned(), "C".to_owned()]));
}

/// Every packet arrives twice. An acknowledgement for an id that is not in use is ignored.
fn duplicate_acknowledgements_are_harmless() {
    let mut c = group(3, 27);
    c.set_links(Link { duplication: 1.0, ..Link::lan() });
    for level in [SyncLevel::OnReceive, SyncLevel::OnContiguous, SyncLevel::OnDeliver] {
        let m = send(&mut c, "A", &sync_multicast(ack_options(level)));
        run_until_acked(&mut c, m, SECOND);
        assert_eq!(outcome(&c, m).expect("the wait has ended").acknowledged.len(), 3);
    }
    c.run_for(SECOND * 10);
    assert_eq!(gauge(&c, "A", "RSVP", "pending_rsvp_requests"), 0);
}

/// With RSVP_NB the sender does not wait. Ids have 64 bits, so the sends never use half of them, and
/// each is completed by its own acknowledgements.
fn many_outstanding_sends_keep_distinct_ids() {
    let c = group_of(2, 28, StackPlan::udp().with("RSVP", "timeout", "1000000"));
    send_to_stopped_consumer(c, u64::MAX);
}

/// A Java member needs 16-bit ids, so further messages wait in the admission layer.
fn ids_in_use_stay_below_half_of_the_space() {
    let mut c = group_of(1, 28, StackPlan::udp().with("RSVP", "timeout", "1000000"));
    c.start_java("B");
    c.run_for(SECOND * 10);
    send_to_stopped_consumer(c, 0x2000);
}

fn send_to_stopped_consumer(mut c: Cluster, max_pending: u64) {
    let total = crate::workload_size(9_000, 70_000, "messages");
    set_consumer_stopped(&mut c, "B", true);
    for n in 0..total {
        let message = Message::multicast(Body::bytes("x")).with_flags(Flags::RSVP_NB);
        let op = Some(OpId(10_000_000 + n));
        let send = send::SendRequest { op, message, try_only: false, deadline: None, sync: None };
        c.command("A", Command::Send(send));
        if n % 1000 == 0 {
            c.run_for(MS * 10);
        }
    }
    c.run_for(SECOND);
    let pending = gauge(&c, "A", "RSVP", "pending_rsvp_requests");
    assert_eq!(pending, total.min(max_pending));
    assert_eq!(gauge(&c, "A", "ADMISSION", "waiting_messages"), total - pending);
    set_consumer_stopped(&mut c, "B", false);
    let done = |c: &Cluster| gauge(c, "A", "RSVP", "pending_rsvp_requests") == 0;
    assert!(c.run_until(SECOND * 60, done));
    assert_eq!(gauge(&c, "A", "RSVP", "syncs_complete"), total);
}

fn each_sync_send_has_its_own_timeout() {
    let mut c = group(3, 29);
    c.freeze("C");
    let s = |t| AckOptions { timeout: Some(t), ..ack_options(SyncLevel::OnReceive) };
    let short = send(&mut c, "A", &sync_multicast(s(MS * 200)));
    let long = send(&mut c, "A", &sync_multicast(s(SECOND * 10)));
    let took = run_until_completed(&mut c, short, SECOND);
    assert!(took >= MS * 200 && took <= MS * 205, "{took:?}");
    let o = outcome(&c, short).expect("the wait has ended");
    assert_eq!((o.end, c.history().name_of(o.missing[0])), (SyncEnd::TimedOut, "C".to_owned()));
    c.run_for(SECOND);
    assert!(completion(&c, long).is_none());
    c.resume("C");
    run_until_acked(&mut c, long, SECOND * 5);
}
