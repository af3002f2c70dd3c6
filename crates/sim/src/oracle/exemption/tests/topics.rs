//! Examples of the exemptions from the delivery of direct topics.

use super::Run;
use crate::history::{EventKind, History, Phase, Publication, TopicEvent};
use crate::oracle::fixtures::*;
use crate::oracle::{Invariant, topics};
use rgroups_core::OpId;

/// B subscribes, and never gets the message that A publishes before `end`.
fn message_is_lost(end: impl FnOnce(&mut History)) -> Run {
    let mut h = three_members_in_one_view();
    for (member, event) in [
        (B, TopicEvent::SubscribeStarted { topic: 0, op: OpId(1) }),
        (B, TopicEvent::SubscribeEnded { op: OpId(1), is_success: true }),
        (A, TopicEvent::PublishStarted(Publication { topic: 0, number: 2 })),
        (A, TopicEvent::PublishEnded { number: 2, is_success: true }),
    ] {
        push(&mut h, member, EventKind::Topic(event));
    }
    end(&mut h);
    phase(&mut h, Phase::AtRest);
    Run::new(h, topics::check, Invariant::TopicDelivery)
}

pub(super) fn publisher_crashes(excused: bool) -> Run {
    message_is_lost(|h| push(h, if excused { A } else { C }, EventKind::Died { power_off: false }))
}

pub(super) fn close_of_the_publisher_reports_the_loss(excused: bool) -> Run {
    message_is_lost(|h| {
        push(h, A, EventKind::Undelivered(vec![id(B)]));
        push(h, if excused { C } else { B }, EventKind::Topic(TopicEvent::GracefulLeave(id(A))));
        push(h, A, EventKind::Left { confirmed: true });
    })
}

pub(super) fn publisher_excludes_the_subscriber(excused: bool) -> Run {
    message_is_lost(|h| {
        install(h, A, 4, A, if excused { &[A, C] } else { &[A, B] });
        push(h, A, EventKind::Left { confirmed: true });
    })
}
