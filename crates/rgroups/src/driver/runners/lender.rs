//! Lends a member to a tokio runtime, so that a message needs no second thread
//! (docs/internals/stack.md).
//!
//! The member's thread owns it. While the application exchanges light traffic, the thread lends it
//! out: a [task](crate::driver::runners::task) runs the turns for socket input and commands, and a sender that finds
//! the member idle runs one itself. The thread then stands by: it runs the turns for timers, and
//! takes the member back if the runtime stalls, the traffic stops, or the traffic becomes heavy
//! enough to be worth a thread.

use crate::driver::member::{Member, Sockets, TurnSummary};
#[cfg(test)]
use crate::driver::mutant::Mutant;
use crate::sync::{Condvar, Mutex, MutexGuard};
use rgroups_core::Time;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, PoisonError};
use std::task::Waker;
use std::time::Duration;

/// The interval at which the thread checks on a lent member.
pub(in crate::driver) const TICK: Duration = Duration::from_millis(10);
/// The interval while the task runs less than one turn per [`TICK`]. Those ticks would then be most
/// of the member's wakeups.
const QUIET_TICK: Duration = Duration::from_millis(50);
/// The number of ticks with work but without a turn of the task that count as a stall.
const STALL_TICKS: u8 = 2;
/// The time without a request of the application after which the thread takes the member back.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A turn that moves more than this many bytes is heavy.
const HEAVY_VOLUME: u64 = 256_000;
/// The time for which the thread keeps the member after a heavy turn or a loan.
const HOLD_OFF: Duration = Duration::from_millis(100);
/// A send that follows a sender's turn within this time is left to the task, which batches it with
/// the rest of the burst.
const BURST_GAP: Duration = Duration::from_micros(100);

/// The state that a member's thread shares with its task and with the senders.
#[derive(Debug, Default)]
pub(crate) struct Lender {
    /// Held for at most a few turns.
    slot: Mutex<Slot>,
    /// Wakes the thread while it stands by.
    standby: Condvar,
}

#[derive(Debug, Default)]
pub(in crate::driver) struct Slot {
    pub(in crate::driver) state: State,
    /// `None` unless the task exists and has been polled.
    pub(in crate::driver) task: Option<Waker>,
}

#[derive(Debug, Default)]
pub(in crate::driver) enum State {
    /// The thread has the member.
    #[default]
    Owned,
    /// The thread has woken the task, to find out whether the runtime is responsive.
    Offered,
    /// The task has run since the offer.
    Accepted,
    Lent(Loan),
    /// The member has ended.
    Ended,
}

/// A member that is lent to the runtime.
#[derive(Debug)]
pub(in crate::driver) struct Loan {
    pub(in crate::driver) member: Box<Member>,
    status: Status,
    /// When the next turn is due.
    deadline: Option<Time>,
    /// When the thread wakes unless it is notified.
    standby_until: Time,
    /// When a turn last took a request of the application.
    last_request: Time,
    /// When a sender last ran a turn, unless the task has run one since.
    last_sender_turn: Option<Time>,
    /// The number of turns that the task has run since the last tick.
    task_turns: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Active,
    /// The thread must take the member back.
    Recalled,
    /// The member has ended or panicked.
    Ended,
}

fn is_heavy(turn: &TurnSummary) -> bool {
    turn.volume > HEAVY_VOLUME
}

/// Returns the time until the next tick. In the `previous` interval, the task has run `task_turns`, and
/// the thread may have found work that the task had left.
fn tick_interval(previous: Duration, task_turns: u32, has_found_work: bool) -> Duration {
    let is_quiet = TICK.saturating_mul(task_turns) < previous;
    if is_quiet && !has_found_work { QUIET_TICK } else { TICK }
}

impl Loan {
    pub(in crate::driver) fn is_active(&self) -> bool {
        self.status == Status::Active
    }

    /// Runs a turn, and returns whether the next one is due immediately.
    fn turn(&mut self, sockets: Sockets, standby: &Condvar) -> bool {
        // A panic must end the member, as it does on the thread, and spare the caller.
        let next = catch_unwind(AssertUnwindSafe(|| self.member.turn_now(sockets)));
        let turn = self.member.last_turn();
        match next {
            Ok(Some(deadline)) => self.deadline = deadline,
            Ok(None) | Err(_) => self.status = Status::Ended,
        }
        if turn.took_requests {
            self.last_request = turn.at;
        }
        if self.is_active() && (is_heavy(&turn) || self.member.is_leaving()) {
            self.status = Status::Recalled;
        }
        let is_due = self.deadline.is_some_and(|at| at <= turn.at);
        if !self.is_active() || !is_due && self.deadline.is_some_and(|at| at < self.standby_until) {
            self.standby_until = Time::ZERO;
            standby.notify_one();
        }
        is_due && self.is_active()
    }
}

impl Lender {
    pub(in crate::driver) fn lock(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a turn for the task, and returns whether the next one is due immediately.
    pub(in crate::driver) fn task_turn(&self, loan: &mut Loan, sockets: Sockets) -> bool {
        loan.task_turns = loan.task_turns.saturating_add(1);
        loan.last_sender_turn = None;
        loan.turn(sockets, &self.standby)
    }

    /// Runs a turn for a request that the caller has just queued. Returns `false` if the task has to
    /// run one.
    pub(in crate::driver) fn sender_turn(&self) -> bool {
        let Ok(mut slot) = self.slot.try_lock() else { return false };
        let State::Lent(loan) = &mut slot.state else { return false };
        let is_burst = |last| loan.member.now().since(last) < BURST_GAP;
        if !loan.is_active() || loan.last_sender_turn.is_some_and(is_burst) {
            return false;
        }
        let is_due = loan.turn(Sockets::Skip, &self.standby);
        loan.last_sender_turn = Some(loan.member.now());
        !is_due
    }

    /// Ends any loan for good, because the task is gone.
    pub(in crate::driver) fn task_ended(&self) {
        let mut slot = self.lock();
        slot.task = None;
        if let State::Lent(loan) = &mut slot.state
            && loan.is_active()
        {
            loan.status = Status::Recalled;
            #[cfg(test)]
            if Mutant::RecallNotSignalled.is_active() {
                return;
            }
            self.standby.notify_one();
        }
    }

    /// Runs the member on this thread until it ends, and lends it out when that is useful.
    pub(in crate::driver) fn run(self: Arc<Self>, mut member: Box<Member>) {
        let _end = EndOnDrop(&self);
        let mut keep_until = Time::ZERO;
        while member.wait_and_turn(None) {
            let turn = member.last_turn();
            if is_heavy(&turn) {
                keep_until = turn.at + HOLD_OFF;
            }
            if !turn.took_requests || turn.at < keep_until || member.is_leaving() {
                continue;
            }
            let mut slot = self.lock();
            match (&slot.state, slot.task.clone()) {
                (State::Owned, Some(task)) => {
                    slot.state = State::Offered;
                    drop(slot);
                    task.wake();
                }
                (State::Accepted, Some(task)) => {
                    let Some(returned) = self.lend(slot, member, &task) else { return };
                    member = returned;
                    keep_until = member.now() + HOLD_OFF;
                }
                _ => {}
            }
        }
    }

    /// Hands the member to the task.
    pub(in crate::driver) fn begin_loan(
        self: &Arc<Self>,
        slot: &mut Slot,
        member: Box<Member>,
        task: &Waker,
    ) {
        let start = member.now();
        member.shared().commands.set_borrower(Some((Arc::clone(self), task.clone())));
        slot.state = State::Lent(Loan {
            member,
            status: Status::Active,
            deadline: Some(start),
            standby_until: Time::ZERO,
            last_request: start,
            last_sender_turn: None,
            task_turns: 0,
        });
        task.wake_by_ref();
    }

    /// Lends the member out and stands by. Returns it afterwards, unless it has ended.
    fn lend(
        self: &Arc<Self>,
        mut slot: MutexGuard<'_, Slot>,
        member: Box<Member>,
        task: &Waker,
    ) -> Option<Box<Member>> {
        let shared = Arc::clone(member.shared());
        let start = shared.clock.now();
        let (mut next_tick, mut stalled_ticks, mut has_found_work) = (start + TICK, 0, false);
        let mut interval = TICK;
        self.begin_loan(&mut slot, member, task);
        while let State::Lent(loan) = &mut slot.state
            && loan.is_active()
        {
            let now = shared.clock.now();
            let is_tick = now >= next_tick;
            // In a long interval, the runtime may have stalled long after the task's last turn.
            let may_be_stalled = loan.task_turns == 0 || interval > TICK;
            if is_tick && may_be_stalled || loan.deadline.is_some_and(|at| at <= now) {
                has_found_work |= !shared.commands.is_asleep();
                loan.standby_until = Time::ZERO;
                loan.turn(Sockets::Poll, &self.standby);
                has_found_work |= loan.member.last_turn().had_input;
            }
            if is_tick {
                interval = tick_interval(interval, loan.task_turns, has_found_work);
                next_tick = now + interval;
                stalled_ticks += u8::from(std::mem::take(&mut has_found_work));
                if std::mem::take(&mut loan.task_turns) > 0 {
                    stalled_ticks = 0;
                }
            }
            let is_idle = now.since(loan.last_request) > IDLE_TIMEOUT;
            if !loan.is_active() || is_idle || stalled_ticks >= STALL_TICKS {
                break;
            }
            loan.standby_until = loan.deadline.map_or(next_tick, |at| at.min(next_tick));
            let timeout = loan.standby_until.since(now);
            slot =
                self.standby.wait_timeout(slot, timeout).unwrap_or_else(PoisonError::into_inner).0;
        }
        let returned = std::mem::take(&mut slot.state);
        shared.commands.set_borrower(None);
        drop(slot);
        // The task stops watching the sockets.
        task.wake_by_ref();
        match returned {
            State::Lent(mut loan) if loan.status != Status::Ended => {
                loan.member.net().unwatch_datagrams();
                Some(loan.member)
            }
            _ => None,
        }
    }
}

/// Ends the task when the thread ends, even by a panic.
struct EndOnDrop<'a>(&'a Lender);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        let mut slot = self.0.lock();
        slot.state = State::Ended;
        let task = slot.task.take();
        drop(slot);
        task.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_rare_only_while_the_member_is_quiet() {
        assert_eq!(tick_interval(TICK, 0, false), QUIET_TICK);
        assert_eq!(tick_interval(QUIET_TICK, 4, false), QUIET_TICK);
        assert_eq!(tick_interval(QUIET_TICK, 5, false), TICK);
        assert_eq!(tick_interval(TICK, 1, false), TICK);
        assert_eq!(tick_interval(QUIET_TICK, 0, true), TICK, "a stall is confirmed quickly");
    }
}
