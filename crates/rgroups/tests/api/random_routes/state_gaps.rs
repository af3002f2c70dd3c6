//! Tests the oracle for [`Gap::MissingFromState`] with histories that differ in one detail.

use super::history::{
    History, Kind, Member, Message, MessageId, NEVER, Reader, Route, State, Time,
};
use super::oracles::{Report, check_state_gaps};
use crate::simulated::{join, ms};
use rgroups::testing::TestNet;
use rgroups::topic::Gap;

const ROUTE: Route = Route::Topic("t");

fn at(millis: u64) -> Time {
    Time { elapsed: ms(millis), sequence: 0 }
}

fn reader_of(messages: &[MessageId]) -> Reader {
    Reader {
        member: 0,
        route: ROUTE,
        description: String::new(),
        start: at(0),
        end: NEVER,
        absent: Vec::new(),
        state: None,
        reads: (20..).map(at).zip(messages.iter().copied()).collect(),
        consumed: Default::default(),
        gaps: Vec::new(),
    }
}

/// Returns a history with two pending calls of `publish_and_wait`, of which #0 began before #1.
/// Reader 0 has fetched a state with only `included`, and has reported a gap.
fn history_with_state(included: MessageId) -> History {
    let (address, view) = TestNet::run(1, async |net| {
        let channel = join(net.host("M0").builder()).await;
        (channel.address(), channel.view().id())
    });
    let message = |id| Message {
        id,
        sender: 0,
        route: ROUTE,
        kind: Kind::Publish,
        size: 20,
        view,
        targets: vec![address],
        start: at(id as u64),
        accepted: NEVER,
        is_refused: false,
    };
    let reader = Reader {
        state: Some(State { messages: [included].into(), is_complete: false, arrived: at(10) }),
        gaps: vec![(at(11), Gap::MissingFromState { from: address })],
        ..reader_of(&[])
    };
    History {
        members: vec![Member { address: Some(address), ..Member::default() }],
        messages: vec![message(0), message(1)],
        readers: vec![reader],
        ..History::default()
    }
}

fn is_accepted(history: &History) -> bool {
    let mut report = Report::default();
    check_state_gaps(history, &history.readers[0], &mut report);
    report.violations.is_empty()
}

#[test]
fn lost_earlier_message_explains_a_gap() {
    assert!(is_accepted(&history_with_state(1)));
}

#[test]
fn later_message_in_flight_explains_no_gap() {
    assert!(!is_accepted(&history_with_state(0)));
}

#[test]
fn message_that_arrives_after_the_state_explains_no_gap() {
    let mut history = history_with_state(1);
    history.readers[0].reads.push((at(12), 0));
    assert!(!is_accepted(&history));
}

#[test]
fn overtaken_message_explains_no_gap() {
    let mut history = history_with_state(1);
    history.readers.push(reader_of(&[1, 0]));
    assert!(!is_accepted(&history));
}
