//! One-way calls among rgroups members. They need no correlation, so they are sent like the
//! messages of a topic.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use rgroups_core::services::rpc::{self, Failure, MemberResponse, Status, Unreachable};
use rgroups_core::wire;
use rgroups_core::wire::route::{OneWayCall, Route, RouteFrame};

use super::targets::Plan;
use super::{CallOptions, RpcError};
use crate::{Address, Channel, Flags, Message, SendError};

/// Sends a call, waiting until flow control accepts it for each target or its timeout expires.
pub(super) async fn send(
    channel: &Channel,
    plan: &Plan,
    route: &Route,
    args: &[u8],
    options: &CallOptions,
) -> Result<Vec<MemberResponse>, RpcError> {
    let deadline = Some(channel.shared().clock.now() + options.timeout);
    let headers = options.headers.with_trace_context().encode();
    let echo = plan.members.contains(&channel.address().0);
    let draining = Arc::clone(&channel.shared().view.borrow().draining);
    let mut frame = Vec::with_capacity(32 + route.key().len() + headers.len() + args.len());
    RouteFrame { route: route.key(), echo, headers: &headers, body: &[] }.write(&mut frame);
    OneWayCall::write(&draining, args, &mut frame);
    let frame = bytes::Bytes::from(frame);
    let flags = options.flags - Flags::RSVP - Flags::RSVP_NB - Flags::SERIALIZED;
    let send = async |message: Message| {
        let is_direct =
            message.dest().is_some_and(|to| rpc::is_direct(channel.address().0, to.0, flags));
        let mut message = message.with_flags(flags).into_framed();
        if is_direct {
            // The remaining flags concern only the layers below ROUTES.
            message.flags = wire::Flags::empty();
            message.hints |= wire::Hints::DIRECT;
        }
        channel.send_wire(message, route, deadline).await
    };
    let response = |(&member, status)| MemberResponse { member, status };

    // A call to all is a multicast even in a group of one, so that a flush covers it.
    if plan.is_multicast || plan.is_all && channel.shared().jgroups_member().is_none() {
        send(Message::multicast(frame)).await?;
        let status = |member| {
            if draining.contains(member) {
                Status::Failed(Failure::ShuttingDown)
            } else {
                Status::NotAwaited
            }
        };
        return Ok(plan.members.iter().map(|member| response((member, status(member)))).collect());
    }
    if let Some(first) = plan.members.first()
        && plan.members.iter().all(|member| draining.contains(member))
    {
        return Err(RpcError::ShuttingDown(Address(*first)));
    }
    let send_to = async |member: Address| {
        if draining.contains(&member.0) {
            return Ok(Status::Failed(Failure::ShuttingDown));
        }
        if !member.is_rgroups() && channel.shared().installed_view().contains(member) {
            return Ok(Status::Unreachable(Unreachable::OnlyValues));
        }
        match send(Message::unicast(member, frame.clone())).await {
            Ok(()) => Ok(Status::NotAwaited),
            Err(SendError::NotMember(_)) => Ok(Status::Unreachable(Unreachable::NotMember)),
            Err(why) => Err(why),
        }
    };
    let sends: Vec<_> = plan.members.iter().map(|member| send_to(Address(*member))).collect();
    let results = join_all(sends).await;
    if !results.contains(&Ok(Status::NotAwaited))
        && let Some(Err(why)) = results.iter().find(|result| result.is_err())
    {
        return Err(why.clone().into());
    }
    let statuses = results.into_iter().map(|sent| sent.unwrap_or(Status::TimedOut { sent: false }));
    Ok(plan.members.iter().zip(statuses).map(response).collect())
}

/// Runs the futures concurrently, so that a slow target delays no other.
async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut slots: Vec<_> = futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    poll_fn(|cx| {
        let mut progress = Poll::Ready(());
        for (future, output) in slots.iter_mut().filter(|(_, output)| output.is_none()) {
            match future.as_mut().poll(cx) {
                Poll::Ready(result) => *output = Some(result),
                Poll::Pending => progress = Poll::Pending,
            }
        }
        progress
    })
    .await;
    slots.into_iter().filter_map(|(_, output)| output).collect()
}
