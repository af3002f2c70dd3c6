//! Between a close and the leave (decision 048). Nobody delivers messages of who has left, so what was
//! accepted goes out first, and its receivers confirm it.

use super::queues::{LineKey, Waiting};
use super::{Admission, State};
use crate::stack::query::Outstanding;
use crate::{
    AckEvent, AppEvent, Cx, Dir, Flow, FlowEvent, MembershipEvent, Query, SendRefusal, Time,
    TimerKey, Withdrawal,
};
use core::time::Duration;

/// Time to look again.
pub(super) const LINGER: TimerKey = TimerKey(u64::MAX - 2);

/// How long a leave waits for messages at most.
pub const LONGEST_LINGER: Duration = Duration::from_secs(10);
/// The same while nothing moves.
const PATIENCE: Duration = Duration::from_secs(2);
const FIRST_LOOK: Duration = Duration::from_millis(2);
const RAREST_LOOK: Duration = Duration::from_millis(100);

/// A leave that waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lingering {
    began: Time,
    rest: Outstanding,
    /// When `rest` last changed.
    moved: Time,
    /// Everything has left, and the receivers were asked.
    asked: bool,
}

impl Admission {
    /// Ends the calls of the application. Whether the leave goes on at once.
    pub(super) fn close(&mut self, cx: &mut Cx<'_>) -> Flow {
        if matches!(self.state, State::Lingering(_)) {
            return Flow::Stop;
        }
        self.state = State::Closed;
        let call = |_: LineKey, w: &Waiting| w.msg.token.as_ref().map(|_| SendRefusal::Closed);
        self.refuse_waiting(call, cx);
        if self.addressed.is_empty() {
            return Flow::Pass;
        }
        let (began, rest) = (cx.now, Outstanding::default());
        self.state = State::Lingering(Lingering { began, rest, moved: began, asked: false });
        cx.raise(Dir::Down, MembershipEvent::Closing);
        // Whatever waits below after this was accepted.
        for &op in self.calls.keys() {
            cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause: Withdrawal::Closed });
        }
        cx.arm(LINGER, began);
        Flow::Stop
    }

    /// Leaves, or waits a little longer.
    pub(super) fn linger(&mut self, cx: &mut Cx<'_>) {
        let State::Lingering(wait) = &self.state else { return };
        let mut wait = wait.clone();
        let unsent = if wait.asked { None } else { self.unsent(cx) };
        let all_left = unsent.is_none();
        let rest = match wait.asked {
            true => cx.ask_below(|reply| Query::Unconfirmed(reply)),
            false => Some(unsent.unwrap_or_default()),
        };
        let Some(rest) = rest else { return self.leave(cx) };
        if rest != wait.rest {
            (wait.rest, wait.moved) = (rest, cx.now);
        }
        let still = cx.now.since(wait.moved);
        if still >= PATIENCE || cx.now.since(wait.began) >= LONGEST_LINGER {
            cx.notify_app(AppEvent::Undelivered { by: wait.rest.by });
            return self.leave(cx);
        }
        if all_left {
            wait.asked = true;
            self.addressed.iter().for_each(|to| cx.raise(Dir::Down, AckEvent::Confirm(*to)));
        }
        cx.arm(LINGER, cx.now + still.clamp(FIRST_LOOK, RAREST_LOOK));
        self.state = State::Lingering(wait);
    }

    pub(super) fn leave(&mut self, cx: &mut Cx<'_>) {
        cx.raise(Dir::Up, MembershipEvent::Closing);
        self.shut(cx);
        cx.raise(Dir::Down, MembershipEvent::Disconnect);
    }

    /// Nothing is waited for any longer.
    pub(super) fn shut(&mut self, cx: &mut Cx<'_>) {
        self.state = State::Closed;
        self.addressed.clear();
        self.refuse_waiting(|_, _| Some(SendRefusal::Closed), cx);
    }

    pub(super) fn unsent(&self, cx: &Cx<'_>) -> Option<Outstanding> {
        let below = cx.ask_below(|reply| Query::Unsent(reply));
        let Some(first) = self.waiting.values().flatten().next() else { return below };
        let by = self.room_for(&first.msg, cx).limited_by;
        Some(Outstanding { count: self.count + below.map_or(0, |r| r.count), by })
    }
}
