//! Direct topics, whose messages go only to the members that subscribe (docs/internals/routing.md).

use crate::driver::command_queue::Effort;
use crate::types::error::refusal;
use crate::{Channel, SendError};
use bytes::Bytes;
use rgroups_core::node::{QueueId, send_cost};
use rgroups_core::stack::size::MAX_PAYLOAD_LEN;
use rgroups_core::types::send::SendRequest;
use rgroups_core::wire::Hints;
use rgroups_core::wire::route::Route;
use rgroups_core::{Command, OpResult};

#[cfg(feature = "unstable")]
impl crate::Config {
    /// Lets this member receive [direct](super::Topic::direct) topics, and publish to them. A member without
    /// this setting receives none.
    ///
    /// The member tells the others which topics it subscribes to. `join` waits until they have confirmed the
    /// builder's subscriptions, as [`Subscription::confirmed`](super::Subscription::confirmed) does. The
    /// routes to one member share the credit that `MFC.max_credits` has at this call.
    #[must_use]
    pub fn with_direct_topics(mut self) -> Self {
        let plan = self.plan_mut();
        *plan = std::mem::take(plan).with_routes();
        self
    }
}

#[cfg(feature = "unstable")]
impl<T, C> super::Topic<T, C> {
    /// Makes this handle send its messages only to the members that subscribe. Other members, including
    /// JGroups members, never delay it. Its messages have no order relative to those of other topics, or of
    /// handles that are not direct.
    ///
    /// Publishing fails with [`SendError::NoService`] unless the member has
    /// [`Config::with_direct_topics`](crate::Config::with_direct_topics).
    ///
    /// Direct topics are incomplete. `publish_and_wait` fails with [`SendError::NoRsvp`], neither a flush nor
    /// a fetched state covers their messages, and readers that publish in a cycle can block each other.
    #[must_use]
    pub fn direct(self) -> Self {
        Self { carrier: super::Carrier::Direct, ..self }
    }
}

#[cfg(feature = "unstable")]
impl<T, C> super::Subscription<T, C> {
    /// Waits until the members of the view know this subscription. It then receives every
    /// [direct](super::Topic::direct) message whose publish starts later, or a [`Gap`](super::Gap).
    ///
    /// A silent member delays this by at most 1 s, and not again while it stays silent. The subscription gets
    /// a gap when that member responds or is removed.
    ///
    /// # Errors
    /// Returns [`SendError::Closed`] if the channel is closed, or has not joined yet.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait. Messages may then be missed without a gap.
    pub fn confirmed(&self) -> impl Future<Output = Result<(), SendError>> + Send + use<T, C> {
        let channel = self.channel.get().cloned();
        let route = self.reader.inbox().route.clone();
        async move { channel.ok_or(SendError::Closed)?.shared().await_interest(Some(route)).await }
    }
}

/// Returns why `frame` cannot be sent at all.
#[inline]
fn check(channel: &Channel, frame: &Bytes) -> Result<(), SendError> {
    if !channel.shared().has_direct_routes {
        return Err(SendError::NoService(rgroups_core::protocols::routes::SERVICE.0));
    }
    let size = frame.len() as u64;
    if size > MAX_PAYLOAD_LEN {
        return Err(SendError::TooLarge { size, limit: MAX_PAYLOAD_LEN });
    }
    channel.shared().check_quorum()
}

/// Takes and queues `frame` if it fits the window of its route.
#[inline]
pub(super) fn send_at_once(channel: &Channel, route: &Route, frame: &mut Bytes) -> bool {
    check(channel, frame).is_ok()
        && channel.shared().commands.attempt_direct(route, frame, Effort::Send)
}

/// Sends `frame` unless it would have to wait, and returns whether it did.
pub(super) fn try_send(
    channel: &Channel,
    route: &Route,
    mut frame: Bytes,
) -> Result<bool, SendError> {
    check(channel, &frame)?;
    let is_sent = channel.shared().commands.attempt_direct(route, &mut frame, Effort::Try);
    if is_sent || channel.is_open() { Ok(is_sent) } else { Err(SendError::Closed) }
}

/// Sends `frame`, and waits until ROUTES has admitted it.
pub(super) async fn send(channel: &Channel, frame: Bytes) -> Result<(), SendError> {
    check(channel, &frame)?;
    let commands = &channel.shared().commands;
    let charge = Some((QueueId::Free, send_cost(frame.len())));
    let mut message = super::message(frame);
    message.hints |= Hints::DIRECT;
    let op = commands.next_op();
    let command = Command::Send(SendRequest { op: Some(op), ..message.into() });
    match commands.call(op, command, None, charge, None).await {
        OpResult::Refused(reason) => Err(refusal(reason)),
        _ => Ok(()),
    }
}
