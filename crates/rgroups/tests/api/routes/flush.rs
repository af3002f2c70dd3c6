//! The flush requirements.

use super::member::{group, group_on};
use super::outcome::Status;
use super::route::{ALL, NAMED, Route, STREAMS, WITH_LEVELS};
use super::{config, for_each};
use crate::simulated::{begin, join, ms, secs, size, until};
use rgroups::{Message, SyncEnd};
use tokio::time::sleep;

/// Requirements: S1-1
#[test]
fn flush_waits_until_the_multicasts_of_all_senders_are_consumed() {
    for config in [config(), config().with_total_order().unwrap()] {
        for_each(ALL, async |net, route| {
            let [a, b, c] = group_on(&net.hosts(["A", "B", "C"]), config.clone(), route).await;
            net.set_loss(0.1);
            c.behaviour().delay = ms(100);
            tokio::join!(a.send(0..8), b.send(8..16), c.send(16..24));
            b.flush().await.assert_acknowledged_by(3);
            assert_eq!(a.consumed().len(), 24);
            assert_eq!(c.consumed().len(), 24);
        });
    }
}

/// Requirements: S1-1, S1-7, S1-10
#[test]
fn flush_reports_a_stalled_member_as_missing_and_a_crashed_one_as_left() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        a.send(0..1).await;
        let outcome = a.flush().await;
        assert_eq!(outcome.end, SyncEnd::TimedOut);
        assert_eq!(outcome.of(b.address()), Status::Missing);

        let flushing = begin(a.flush()).await;
        b.channel.kill();
        assert_eq!(flushing.await.of(b.address()), Status::Left);
    });
}

/// Requirements: S1-1, S4-5
#[test]
fn flush_reports_a_failed_message_once() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().fails_at = Some(2);
        a.send(0..5).await;
        assert_eq!(a.flush().await.of(b.address()), Status::Failed);
        a.flush().await.assert_acknowledged_by(2);
    });
}

#[test]
fn member_that_fails_a_message_and_then_crashes_is_listed_as_failed() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        let other_handle = a.channel.clone();
        b.behaviour().fails_at = Some(2);
        a.send(0..5).await;
        assert_eq!(a.flush().await.of(b.address()), Status::Failed);

        b.stall();
        a.send(5..6).await;
        let flushing = begin(other_handle.flush(Some(secs(30)))).await;
        b.channel.kill();
        let outcome = flushing.await.unwrap();
        assert_eq!((outcome.failed, outcome.left), (vec![b.address()], Vec::new()));
    });
}

#[test]
fn flush_lists_a_member_that_has_reported_a_failure_to_a_send_and_left() {
    for_each(WITH_LEVELS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().fails_at = Some(0);
        assert_eq!(a.send_and_wait(0).await.of(b.address()), Status::Failed);
        b.channel.clone().close().await.unwrap();
        until(|| size(&a.channel) == 1).await;
        assert_eq!(a.flush().await.of(b.address()), Status::Left);
        a.flush().await.assert_acknowledged_by(1);
    });
}

/// The paused caller never installs a view without the member that fails.
#[test]
fn flush_reports_a_new_failure_after_the_caller_was_excluded() {
    for_each(ALL, async |net, route| {
        let hosts = net.hosts(["A", "B"]);
        let [a, b] = group_on(&hosts, config(), route).await;
        a.behaviour().fails_at = Some(0);
        b.send(0..1).await;
        assert_eq!(b.flush().await.of(a.address()), Status::Failed);

        hosts[1].pause(secs(60));
        until(|| size(&a.channel) == 1).await;
        until(|| size(&a.channel) == 2 && a.channel.view().id() == b.channel.view().id()).await;
        a.behaviour().fails_at = Some(1);
        b.send(1..2).await;
        assert_eq!(b.flush().await.of(a.address()), Status::Failed);
    });
}

/// Requirements: S1-1, S4-5
#[test]
fn flush_reports_a_reader_that_panics() {
    for position in [3, 6] {
        for_each(ALL, async |net, route| {
            net.allow_panics();
            let [a, b, c] = group(&net, route).await;
            b.behaviour().delay = ms(300);
            b.behaviour().panics_at = Some(position);
            a.send(0..7).await;
            let outcome = a.flush().await;
            assert_eq!(outcome.of(b.address()), Status::Failed);
            assert_eq!(outcome.of(c.address()), Status::Acknowledged);
        });
    }
}

#[test]
fn flush_waits_for_the_callers_own_readers_except_its_events() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        a.behaviour().delay = ms(2_000);
        b.send(0..1).await;
        a.flush().await.assert_acknowledged_by(2);
        assert_eq!(a.consumed().is_empty(), route == Route::Raw);
    });
}

#[test]
fn member_is_not_subscribed_if_it_discarded_everything_since_the_previous_flush() {
    for_each(NAMED, async |net, route| {
        let [a, b] = group(&net, route).await;
        let c = join(net.host("C").builder_with(route.configure(config()))).await;
        until(|| size(&a.channel) == 3).await;
        a.send(0..1).await;
        assert_eq!(a.flush().await.of(c.address()), Status::NotSubscribed);

        a.send(1..2).await;
        a.channel.send(Message::multicast("unread")).await.unwrap();
        assert_eq!(a.flush().await.of(b.address()), Status::Acknowledged);

        a.channel.send(Message::multicast("unread")).await.unwrap();
        assert_eq!(a.flush().await.of(b.address()), Status::NotSubscribed);
    });
}

/// Requirements: S1-1, S4-5
#[test]
fn flush_reports_a_reader_that_stops_in_the_middle_of_a_message() {
    for_each(STREAMS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().returns_at = Some(2);
        a.send(0..3).await;
        assert_eq!(a.flush().await.of(b.address()), Status::Failed);
        assert_eq!(b.consumed(), [0, 1]);
    });
}

/// The reader takes the last covered messages and a later one from its inbox together.
#[test]
fn flush_does_not_wait_for_later_messages() {
    for has_second_sender in [false, true] {
        for_each(ALL, async |net, route| {
            let [a, b, c] = group(&net, route).await;
            let later_sender = if has_second_sender { &c } else { &a };
            later_sender.send(0..1).await;
            b.expect_consumed(0..1).await;
            b.stall();
            for number in 1..3 {
                a.send_sized(number, 10).await;
                sleep(secs(1)).await;
            }
            let flushing = begin(a.flush()).await;
            later_sender.send_sized(3, 10).await;
            sleep(secs(1)).await;
            b.allow(2);
            flushing.await.assert_acknowledged_by(3);
            assert_eq!(b.consumed(), [0, 1, 2]);
        });
    }
}
