//! Sending, as far as flow control lets it.

use super::Channel;
use crate::driver::command_queue::Attempt;
use crate::types::error::{SendError, TrySendError, refusal};
use crate::{Address, Message, PrimaryStatus};
use rgroups_core::node::{QueueId, send_cost};
use rgroups_core::stack::size::bulk;
use rgroups_core::types::send;
use rgroups_core::wire::Flags;
use rgroups_core::{Command, OpResult};

/// What [`Channel::try_send`] returns.
pub type TrySend = Result<(), TrySendError>;

/// Which line a message stands in, and what it costs there.
pub(super) fn line_of(message: &Message) -> (QueueId, u64) {
    let line = match message.dest() {
        _ if message.sent_flags().contains(Flags::NO_FC) => QueueId::Free,
        None => QueueId::Multicast,
        Some(to) => QueueId::Unicast(to.0),
    };
    (line, send_cost(message.len()))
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
            match commands.attempt((line, cost), message, false) {
                Attempt::Admitted => return Ok(()),
                Attempt::Closed => return Err(SendError::Closed),
                // It waits in the queue, so that nobody who comes later overtakes it.
                Attempt::Crowded(m) | Attempt::NoCredit(m, _) => message = m,
            }
        }
        let op = commands.next_op();
        let send = send::SendRequest { op: Some(op), ..message.into() };
        match commands.call(op, Command::Send(send), None, Some((line, cost))).await {
            OpResult::Refused(r) => Err(refusal(r)),
            OpResult::Synced(o) => {
                let by: Vec<Address> =
                    [o.missing, o.failed, o.left].into_iter().flatten().map(Address).collect();
                if by.is_empty() { Ok(()) } else { Err(SendError::Unacknowledged { by }) }
            }
            _ => Ok(()),
        }
    }

    /// The destination of a message that enters without an answer, if it is no member: nobody
    /// would hear that the stack refused it.
    fn stranger(&self, line: QueueId, message: &Message) -> Option<Address> {
        let to = message.dest().filter(|_| line == QueueId::Free)?;
        (self.is_open() && !self.view().contains(to)).then_some(to)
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
        match self.shared().commands.attempt((line, cost), message, true) {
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
