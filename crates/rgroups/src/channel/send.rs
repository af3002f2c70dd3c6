//! Sending under flow control.

use super::Channel;
use crate::driver::command_queue::Attempt;
use crate::types::error::{SendError, TrySendError, refusal};
use crate::{Address, Message};
use rgroups_core::node::{QueueId, send_cost};
use rgroups_core::stack::size::framed_payload_len;
use rgroups_core::types::send;
use rgroups_core::wire::Flags;
use rgroups_core::{Command, OpResult};

/// The result of [`Channel::try_send`].
pub type TrySend = Result<(), TrySendError>;

/// Returns the send queue of a message and its cost in bytes. `QueueId::Free` is the queue of
/// messages that bypass flow control.
pub(super) fn queue_of(message: &Message) -> (QueueId, u64) {
    let queue = match message.dest() {
        _ if message.sent_flags().contains(Flags::NO_FC) => QueueId::Free,
        None => QueueId::Multicast,
        Some(to) => QueueId::Unicast(to.0),
    };
    (queue, send_cost(message.len()))
}

impl Channel {
    /// Sends a message, waiting until flow control admits it. This is immediate unless a receiver
    /// is slow.
    ///
    /// `Ok` means that the message was accepted, not that it was delivered. It will be delivered to
    /// every surviving member of the view in which it is sent. To wait for delivery, use
    /// [`Channel::send_and_wait`].
    ///
    /// Regular messages are sent in call order: there is one queue for multicasts and one per
    /// unicast destination. Flags change the behaviour as follows:
    ///
    /// - [`Flags::NO_FC`]: the message does not wait for credit, up to an allowance of 2 MB per
    ///   destination. It never overtakes a message that was accepted earlier.
    /// - [`Flags::NO_RELIABILITY`]: the message never waits for credit.
    /// - [`Flags::RSVP`]: the send waits for acknowledgements for up to `RSVP.timeout`, as in
    ///   JGroups.
    ///
    /// Sending a received message forwards it with this member as the sender and without the RSVP
    /// flag.
    ///
    /// # Errors
    /// With [`Flags::RSVP`], returns [`SendError::Unacknowledged`] if a member is missing, failed
    /// or left. Any other [`SendError`] means that nothing was sent.
    ///
    /// # Cancel safety
    /// The send is atomic. If the future is dropped, the message is either not sent or, if it had
    /// just been admitted, sent in full. It is never sent partially or twice.
    pub async fn send(&self, mut message: Message) -> Result<(), SendError> {
        let shared = self.shared();
        if let Some(payload) = message.plain_payload_mut()
            && payload.len() <= shared.size_limits.of(QueueId::Multicast)
            && shared.commands.attempt_plain(payload)
        {
            return Ok(());
        }
        let (message, charge) = self.prepare(message)?;
        self.send_wire(message, charge).await
    }

    /// Validates a message, and returns the arguments of [`Channel::send_wire`] for it.
    pub(crate) fn prepare(
        &self,
        message: Message,
    ) -> Result<(rgroups_core::wire::Message, (QueueId, u64)), SendError> {
        let (queue, cost) = queue_of(&message);
        if let Some(non_member) = self.non_member(queue, &message) {
            return Err(SendError::NotMember(non_member));
        }
        Ok((message.into_sent()?, (queue, cost)))
    }

    /// Sends a wire message, which is charged `cost` bytes in `queue`.
    pub(crate) async fn send_wire(
        &self,
        mut message: rgroups_core::wire::Message,
        (queue, cost): (QueueId, u64),
    ) -> Result<(), SendError> {
        let commands = &self.shared().commands;
        // The fast path returns `Ok` without waiting for the stack's reply. Skip it if the reply
        // matters: the message needs acknowledgements or may be too large.
        if !message.has(Flags::RSVP)
            && framed_payload_len(&message) <= self.shared().size_limits.of(queue)
        {
            match commands.attempt((queue, cost), message, false) {
                Attempt::Admitted => return Ok(()),
                Attempt::Closed => return Err(SendError::Closed),
                // Not admitted yet. Submit the message below as an operation that waits in its send
                // queue, so that later sends cannot overtake it.
                Attempt::Congested(m) | Attempt::NoCredit(m, _) => message = m,
            }
        }
        let op = commands.next_op();
        let send = send::SendRequest { op: Some(op), ..message.into() };
        match commands.call(op, Command::Send(send), None, Some((queue, cost))).await {
            OpResult::Refused(r) => Err(refusal(r)),
            OpResult::Synced(o) => {
                let by: Vec<Address> =
                    [o.missing, o.failed, o.left].into_iter().flatten().map(Address).collect();
                if by.is_empty() { Ok(()) } else { Err(SendError::Unacknowledged { by }) }
            }
            _ => Ok(()),
        }
    }

    /// Returns the destination of a `NO_FC` message if it is not in the view. Such a message is
    /// admitted without a reply from the stack, so a refusal would otherwise go unnoticed.
    fn non_member(&self, queue: QueueId, message: &Message) -> Option<Address> {
        let to = message.dest().filter(|_| queue == QueueId::Free)?;
        (self.is_open() && !self.view().contains(to)).then_some(to)
    }

    /// Sends a message if that is possible without waiting.
    ///
    /// A message that is larger than the maximum credit is accepted when no other message is
    /// waiting. The first unicast to a member may be refused although credit is available; send
    /// that one with [`Channel::send`]. This method never waits for acknowledgements, even with
    /// [`Flags::RSVP`].
    ///
    /// # Errors
    /// Returns [`TrySendError::NoCredits`], with the message and the limiting member, if the send
    /// would have to wait. Returns [`TrySendError::Other`] if the message is refused.
    pub fn try_send(&self, message: Message) -> TrySend {
        let (queue, cost) = queue_of(&message);
        if let Some(non_member) = self.non_member(queue, &message) {
            return Err(SendError::NotMember(non_member).into());
        }
        let original = message.clone();
        let message = message.into_sent()?;
        let (size, limit) =
            (framed_payload_len(&message) as u64, self.shared().size_limits.of(queue) as u64);
        if size > limit {
            return Err(SendError::TooLarge { size, limit }.into());
        }
        match self.shared().commands.attempt((queue, cost), message, true) {
            Attempt::Admitted => Ok(()),
            Attempt::Closed => Err(SendError::Closed.into()),
            Attempt::NoCredit(_, blocked_on) => {
                if let Some(to) = original.dest().filter(|to| !self.view().contains(*to)) {
                    return Err(SendError::NotMember(to).into());
                }
                Err(TrySendError::NoCredits { blocked_on, message: Box::new(original) })
            }
            Attempt::Congested(_) => Err(TrySendError::NoCredits {
                blocked_on: Some(self.address()),
                message: Box::new(original),
            }),
        }
    }
}
