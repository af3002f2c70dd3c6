//! Calls that a layer below carries out for the application: it also keeps their time.

use super::Admission;
use super::State;
use crate::Cx;
use crate::Dir;
use crate::Event;
use crate::Facility;
use crate::OpId;
use crate::OpResult;
use crate::Query;
use crate::services::counter::CounterCall;
use crate::services::counter::CounterFailure;
use crate::services::lock::LockCall;
use crate::services::lock::LockFailure;

impl Admission {
    pub(super) fn counter(&mut self, call: CounterCall, cx: &mut Cx<'_>) {
        let why = match self.state {
            State::Joining | State::Lingering(_) | State::Closed => CounterFailure::Closed,
            State::Open if cx.ask_below(|reply| Query::Offers(Facility::Counters, reply)).is_none() => {
                CounterFailure::NotInStack
            }
            State::Open => {
                self.calls.insert(call.op, None);
                return cx.raise(Dir::Down, Event::Counter(call));
            }
        };
        self.refuse_service(call.op, OpResult::Counted(Err(why)), cx);
    }

    pub(super) fn lock(&mut self, call: LockCall, cx: &mut Cx<'_>) {
        let why = match self.state {
            State::Joining | State::Lingering(_) | State::Closed => LockFailure::Closed,
            State::Open if cx.ask_below(|reply| Query::Offers(Facility::Locks, reply)).is_none() => {
                LockFailure::NotInStack
            }
            State::Open => {
                match call {
                    LockCall::Acquire { op, .. }
                    | LockCall::Release { op: Some(op), .. }
                    | LockCall::Ask { op, .. } => {
                        self.calls.insert(op, None);
                    }
                    LockCall::Release { op: None, .. } => {}
                }
                return cx.raise(Dir::Down, Event::Lock(call));
            }
        };
        match call {
            LockCall::Acquire { op, .. } => {
                self.refuse_service(op, OpResult::Locked(Err(why)), cx);
            }
            LockCall::Release { op: Some(op), .. } => {
                self.refuse_service(op, OpResult::Unlocked(Err(why)), cx);
            }
            LockCall::Ask { op, .. } => {
                self.refuse_service(op, OpResult::LockStatus(Err(why)), cx);
            }
            LockCall::Release { op: None, .. } => {}
        }
    }

    fn refuse_service(&mut self, op: OpId, result: OpResult, cx: &mut Cx<'_>) {
        self.calls.insert(op, None);
        let token = cx.app_token(op);
        cx.resolve_service(token, result);
    }
}
