//! Sending, as far as flow control lets it.

use super::Channel;
use crate::Address;
use crate::Message;
use crate::PrimaryStatus;
use crate::command_queue::Attempt;
use crate::command_queue::CommandQueue;
use crate::command_queue::QueueId;
use crate::command_queue::Request;
use crate::command_queue::cost_of;
use crate::error::SendError;
use crate::error::TrySendError;
use rgroups_core::Command;
use rgroups_core::OpId;
use rgroups_core::OpResult;
use rgroups_core::SendRefusal;
use rgroups_core::stack::app;
use rgroups_core::stack::size::bulk;
use rgroups_core::wire::Flags;
use rgroups_core::wire::{self};
use tokio::sync::oneshot;

/// What [`Channel::try_send`] returns.
pub type TrySend = Result<(), TrySendError>;

/// Withdraws a call when its future is dropped before the answer came.
pub(crate) struct Waiting<'a> {
    commands: &'a CommandQueue,
    op: OpId,
    answered: bool,
}

impl Waiting<'_> {
    pub(crate) async fn answer(
        mut self,
        answer: oneshot::Receiver<OpResult>,
    ) -> Result<OpResult, SendError> {
        let result = answer.await;
        self.answered = true;
        self.commands.replies.help();
        // The driver ended without an answer: it was stopped.
        result.map_err(|_| SendError::Closed)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.commands.push(Request::Command(Command::Cancel(self.op)));
        }
    }
}

/// Which line a message stands in, and what it costs there.
pub(super) fn line_of(message: &Message) -> (QueueId, u64) {
    let line = match message.dest() {
        _ if message.sent_flags().contains(Flags::NO_FC) => QueueId::Free,
        None => QueueId::Multicast,
        Some(to) => QueueId::Unicast(to.0),
    };
    (line, cost_of(message.len()))
}

pub(crate) fn refusal(r: SendRefusal) -> SendError {
    match r {
        SendRefusal::NotMember(m) => SendError::NotMember(Address(m)),
        SendRefusal::TooLarge { size, limit } => SendError::TooLarge { size, limit },
        SendRefusal::NoRsvp => SendError::NoRsvp,
        SendRefusal::NotPrimary => SendError::NotPrimary,
        SendRefusal::NotSent { by } => {
            SendError::SlowMember { by: by.into_iter().map(Address).collect() }
        }
        // The other refusals answer what this crate does not ask for: attempts, and withdrawals of
        // calls that somebody still waits for. They happen when a channel closes.
        _ => SendError::Closed,
    }
}

impl Channel {
    /// Sends: waits until flow control admits the message, which is at once unless a receiver is
    /// slow. `Ok` means accepted, not delivered: the message will be delivered to every member of
    /// the view it is sent in that stays. For "delivered" see [`Channel::send_and_wait`].
    ///
    /// Regular messages leave in the order of these calls (per destination for unicasts, in one
    /// line for multicasts). One with [`Flags::NO_FC`] does not wait for credit, within an allowance of
    /// 2 MB per destination, but never overtakes a message that was accepted before it. One with
    /// [`Flags::NO_RELIABILITY`] never waits for credit.
    ///
    /// With [`Flags::RSVP`] it waits for acknowledgements, as in JGroups, for `RSVP.timeout` at most,
    /// and fails with [`SendError::Unacknowledged`] if a member is missing, failed or left.
    /// A message that was received is sent as one of this member, and without that flag.
    ///
    /// # Cancel safety
    /// All or nothing: if the future is dropped before it resolves, either nothing is sent, or, if
    /// the message was admitted in that very moment, it is sent whole. Never half, never twice.
    pub async fn send(&self, mut message: Message) -> Result<(), SendError> {
        let shared = self.shared();
        if let Some(payload) = message.bare_mut()
            && payload.len() <= shared.largest.of(QueueId::Multicast)
            && !shared.is_outside()
            && shared.commands.attempt_bare(payload)
        {
            return Ok(());
        }
        let commands = &self.shared().commands;
        let (line, cost) = line_of(&message);
        if let Some(stranger) = self.stranger(line, &message) {
            return Err(SendError::NotMember(stranger));
        }
        let mut message = message.into_sent()?;
        // What the stack may refuse for its size, or for its view, is asked about.
        if !message.has(Flags::RSVP)
            && bulk(&message) <= self.shared().largest.of(line)
            && !self.shared().is_outside()
        {
            match commands.attempt(line, message, cost, false) {
                Attempt::Admitted => return Ok(()),
                Attempt::Closed => return Err(SendError::Closed),
                // It waits in the queue, so that nobody who comes later overtakes it.
                Attempt::Crowded(m) | Attempt::NoCredit(m, _) => message = m,
            }
        }
        match self.submit(line, cost, message).await? {
            OpResult::Refused(r) => Err(refusal(r)),
            OpResult::Synced(o) => {
                let by: Vec<Address> =
                    [o.missing, o.failed, o.left].into_iter().flatten().map(Address).collect();
                if by.is_empty() { Ok(()) } else { Err(SendError::Unacknowledged { by }) }
            }
            _ => Ok(()),
        }
    }

    async fn submit(
        &self,
        line: QueueId,
        cost: u64,
        message: wire::Message,
    ) -> Result<OpResult, SendError> {
        let commands = &self.shared().commands;
        let make = |op| app::SendRequest {
            op: Some(op),
            message,
            try_only: false,
            deadline: None,
            sync: None,
        };
        let (op, answer) = commands.call(line, cost, make).ok_or(SendError::Closed)?;
        Waiting { commands, op, answered: false }.answer(answer).await
    }

    /// The destination of a message that enters without an answer, if it is no member: nobody
    /// would hear that the stack refused it.
    fn stranger(&self, line: QueueId, message: &Message) -> Option<Address> {
        let to = message.dest().filter(|_| line == QueueId::Free)?;
        (self.is_open() && !self.view().contains(to)).then_some(to)
    }

    pub(crate) fn waiting(&self, op: OpId) -> Waiting<'_> {
        Waiting { commands: &self.shared().commands, op, answered: false }
    }

    /// Sends if that is possible without waiting; otherwise gives the message back and says who
    /// limits. A message larger than all credit there can be is taken when nothing else waits.
    /// The first unicast to a member may be refused although there is credit: [`Channel::send`]
    /// opens the way. It never waits for acknowledgements, even with the flag `RSVP`.
    pub fn try_send(&self, message: Message) -> TrySend {
        let (line, cost) = line_of(&message);
        if let Some(stranger) = self.stranger(line, &message) {
            return Err(SendError::NotMember(stranger).into());
        }
        if self.shared().is_outside() {
            return Err(match self.primary_status() {
                Some(PrimaryStatus::No) => SendError::NotPrimary.into(),
                Some(PrimaryStatus::Unknown | PrimaryStatus::Yes) | None => {
                    TrySendError::NoCredits { blocked_on: None, message: Box::new(message) }
                }
            });
        }
        let back = message.clone();
        let message = message.into_sent()?;
        let (size, limit) = (bulk(&message) as u64, self.shared().largest.of(line) as u64);
        if size > limit {
            return Err(SendError::TooLarge { size, limit }.into());
        }
        match self.shared().commands.attempt(line, message, cost, true) {
            Attempt::Admitted => Ok(()),
            Attempt::Closed => Err(SendError::Closed.into()),
            Attempt::NoCredit(_, blocked_on) => {
                if let Some(to) = back.dest().filter(|to| !self.view().contains(*to)) {
                    return Err(SendError::NotMember(to).into());
                }
                Err(TrySendError::NoCredits { blocked_on, message: Box::new(back) })
            }
            Attempt::Crowded(_) => Err(TrySendError::NoCredits {
                blocked_on: Some(self.address()),
                message: Box::new(back),
            }),
        }
    }
}
