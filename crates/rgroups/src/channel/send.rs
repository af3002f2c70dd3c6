//! Sending under flow control.

use super::Channel;
use crate::driver::command_queue::{Attempt, Charge, Effort, Path, Verdict};
use crate::types::cursor::Cursor;
use crate::types::error::{SendError, TrySendError, refusal};
use crate::{Address, Message, coop};
use bytes::Bytes;
use rgroups_core::node::{QueueId, send_cost};
use rgroups_core::stack::size::framed_payload_len;
use rgroups_core::types::send;
use rgroups_core::wire::route::{RAW, Route};
use rgroups_core::wire::{self, Flags, Hints};
use rgroups_core::{Command, OpResult, Time};

/// Returns the send queue of a message and its cost in bytes. `QueueId::Free` is the queue of
/// messages that bypass MFC and UFC.
pub(super) fn charge_of(message: &wire::Message) -> Charge {
    let queue = match dest_of(message) {
        _ if message.has(Flags::NO_FC) || is_direct(message) => QueueId::Free,
        None => QueueId::Multicast,
        Some(to) => QueueId::Unicast(to.0),
    };
    (queue, send_cost(message.length()))
}

pub(super) fn is_direct(message: &wire::Message) -> bool {
    message.hints.contains(Hints::DIRECT)
}

pub(super) fn dest_of(message: &wire::Message) -> Option<Address> {
    message.dest.as_ref().and_then(wire::Address::uuid).map(Address)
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
    /// A receive loop may send one reply per message, no larger than the message, without risking a
    /// deadlock. Loops that send more can wait for each other. Their members then log `RG0446`, and treat
    /// them as [stuck](crate::ChannelBuilder::stuck_reader_timeout).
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
        self.cursor.note_send();
        if !message.plain_payload_mut().is_some_and(|payload| self.send_plain(&RAW, payload)) {
            let message = coop::charge_error(self.prepare(message)).await?;
            return self.send_flagged(message, &RAW, &self.cursor).await;
        }
        // Yielding first could reorder the concurrent sends of one task.
        coop::consume_budget().await;
        Ok(())
    }

    /// Sends a message with the application's flags. With [`Flags::RSVP`], it is a confirmation.
    pub(crate) async fn send_flagged(
        &self,
        message: wire::Message,
        route: &Route,
        cursor: &Cursor,
    ) -> Result<(), SendError> {
        let result = self.submit(message, route, None).await;
        coop::consume_budget().await;
        match result? {
            OpResult::Sent => Ok(()),
            result => self.outcome(result, route, cursor)?.require_all().map(drop),
        }
    }

    /// Multicasts and takes `payload` if flow control admits it at once.
    #[inline]
    pub(crate) fn send_plain(&self, route: &Route, payload: &mut Bytes) -> bool {
        let shared = self.shared();
        payload.len() <= shared.size_limits.of(QueueId::Multicast)
            && shared.check_quorum().is_ok()
            && shared.commands.attempt_plain(route, payload)
    }

    /// Like [`Channel::send_plain`], for a direct topic.
    #[inline]
    pub(crate) fn send_direct(&self, route: &Route, frame: &mut Bytes) -> bool {
        let shared = self.shared();
        frame.len() <= shared.size_limits.of(QueueId::Free)
            && shared.check_quorum().is_ok()
            && shared.commands.attempt_direct(route, None, frame, Effort::Send).is_ok()
    }

    /// Validates and converts a message of the application.
    pub(crate) fn prepare(&self, message: Message) -> Result<wire::Message, SendError> {
        if !message.headers().is_empty() {
            let receiver = message.dest().or_else(|| self.shared().jgroups_member());
            if let Some(member) = receiver.filter(|member| !member.is_rgroups()) {
                let name = self.shared().label(member);
                let reason = format!("it has headers, which the JGroups member {name} cannot read");
                return Err(SendError::Encode { reason });
            }
        }
        message.into_sent()
    }

    /// Sends a message without [`Flags::RSVP`] on `route`, waiting for flow control until `deadline` at
    /// most.
    pub(crate) async fn send_wire(
        &self,
        message: wire::Message,
        route: &Route,
        deadline: Option<Time>,
    ) -> Result<(), SendError> {
        self.submit(message, route, deadline).await.map(drop)
    }

    /// Like [`Channel::send_wire`], for any message. Returns `Sent` or `Synced`.
    async fn submit(
        &self,
        mut message: wire::Message,
        route: &Route,
        deadline: Option<Time>,
    ) -> Result<OpResult, SendError> {
        let commands = &self.shared().commands;
        let charge @ (queue, cost) = self.check_destination(&message)?;
        // Without an operation, the stack cannot report acknowledgements, or refuse a large message.
        let is_one_way = !message.has(Flags::RSVP)
            && framed_payload_len(&message) <= self.shared().size_limits.of(queue);
        let mut effort = Effort::Send;
        let is_direct = is_direct(&message);
        let mut skips_gate = queue == QueueId::Free && !is_direct;
        loop {
            if is_one_way {
                match commands.attempt(charge, message, route, effort) {
                    Attempt::Admitted => return Ok(OpResult::Sent),
                    Attempt::Closed => return Err(SendError::Closed),
                    Attempt::Blocked(unsent, _) => message = unsent,
                }
            }
            // The operation waits in its send queue, so that later sends cannot overtake it.
            let op = commands.next_op();
            let dest = dest_of(&message).map(|to| to.0);
            let path =
                Path { is_one_way, skips_gate, is_direct, ..Path::new(route.clone(), dest, cost) };
            let send = send::SendRequest { op: Some(op), deadline, ..message.clone().into() };
            let wait = self.shared().routes.blocked_sends.begin(op);
            let result =
                commands.call(op, Command::Send(send), deadline, Some(charge), Some(path)).await;
            wait.complete();
            match result {
                OpResult::Sent | OpResult::Synced(_) => return Ok(result),
                OpResult::Refused(reason) => return Err(refusal(reason)),
                OpResult::Service(verdict) => match verdict.take() {
                    Some(Verdict::UseReserve) => effort = Effort::Reserve,
                    Some(Verdict::SkipGate) | None => skips_gate = true,
                },
            }
        }
    }

    /// Returns the charge of a message. One without flow control is admitted without a reply from the
    /// stack, so its destination is checked here.
    fn check_destination(&self, message: &wire::Message) -> Result<Charge, SendError> {
        self.shared().check_quorum()?;
        let charge = charge_of(message);
        if let (QueueId::Free, Some(to)) = (charge.0, dest_of(message))
            && self.is_open()
            && !self.shared().installed_view().contains(to)
        {
            return Err(SendError::NotMember(to));
        }
        Ok(charge)
    }

    /// Sends a message if that is possible without waiting.
    ///
    /// A large message for which the credit might never suffice is accepted when no other message is
    /// waiting: one beyond the maximum credit, or beyond a balance that is too high for receivers to
    /// replenish. This method never waits for acknowledgements, even with
    /// [`Flags::RSVP`].
    ///
    /// # Errors
    /// Returns [`TrySendError::Full`], with the message and the limiting member, if the send
    /// would have to wait. Returns [`TrySendError::Other`] if the message is refused.
    pub fn try_send(&self, message: Message) -> Result<(), TrySendError> {
        self.cursor.note_send();
        self.try_send_wire(self.prepare(message.clone())?, &RAW, |blocked_on| TrySendError::Full {
            blocked_on,
            message: Box::new(message),
        })
    }

    /// Sends a message on `route`, or returns the error `blocked` if it would have to wait.
    pub(crate) fn try_send_wire<E: From<SendError>>(
        &self,
        message: wire::Message,
        route: &Route,
        blocked: impl FnOnce(Option<Address>) -> E,
    ) -> Result<(), E> {
        let shared = self.shared();
        let charge = self.check_destination(&message)?;
        let size = framed_payload_len(&message) as u64;
        let limit = shared.size_limits.of(charge.0) as u64;
        if size > limit {
            return Err(SendError::TooLarge { size, limit }.into());
        }
        match shared.commands.attempt(charge, message, route, Effort::Try) {
            Attempt::Admitted => Ok(()),
            Attempt::Closed => Err(SendError::Closed.into()),
            Attempt::Blocked(message, by) => match dest_of(&message) {
                Some(to) if !shared.installed_view().contains(to) => {
                    Err(SendError::NotMember(to).into())
                }
                _ => Err(blocked(by)),
            },
        }
    }
}
