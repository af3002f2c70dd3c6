//! Simulates how a channel admits multicasts, using the same [`SendWindows`] as a real channel.
//!
//! A multicast is admitted if enough flow control credit is available. Its send then completes at
//! once, before the stack sees the message, and so has no `op` for the stack to report on.
//! Consecutive admitted messages enter the stack as one message run.

use rgroups_core::node::{Node, QueueId, SendWindows, send_cost};
use rgroups_core::types::send;
use rgroups_core::wire::{Hints, Payloads};
use rgroups_core::{Command, MessageBatch, MessageRun, OpId, Time};
use std::collections::{BTreeSet, VecDeque};
use std::mem::take;

/// The sending side of a simulated channel.
#[derive(Debug, Default)]
pub(super) struct Admission {
    windows: SendWindows,
    /// Multicasts that are waiting for their result.
    waiting: BTreeSet<OpId>,
    /// Number of waiting multicasts that completed since the last turn.
    completed: u32,
    /// Whether the application has asked to disconnect.
    closed: bool,
}

impl Admission {
    /// Admits the multicasts in `commands` for which there was enough credit at the end of the last
    /// turn, and returns their operation ids. The ids are removed from the commands, so the stack
    /// reports no result for these sends and the caller must record their completion.
    pub(super) fn admit(&mut self, node: &Node, commands: &mut VecDeque<Command>) -> Vec<OpId> {
        const QUEUE: QueueId = QueueId::Multicast;
        let update =
            node.window_update(None, node.max_send_credit(None), take(&mut self.completed));
        // Without flow control no send is admitted early, so that the application sees each result.
        let has_credit = update.capacity.is_some();
        self.windows.update(update);
        let (mut admitted, mut total) = (Vec::new(), 0);
        for command in commands {
            match command {
                Command::Disconnect => self.closed = true,
                Command::Send(send) if send.message.dest.is_none() && !is_direct(send) => {
                    let cost = send_cost(send.message.length());
                    let eligible = has_credit && !self.closed && has_no_send_options(send);
                    if eligible && self.windows.admit(QUEUE, cost, false).is_ok() {
                        admitted.extend(send.op.take());
                    } else if let Some(op) = send.op {
                        self.windows.enqueue_waiting(QUEUE, cost);
                        self.waiting.insert(op);
                    }
                    total += cost;
                }
                _ => {}
            }
        }
        self.windows.submitted(QUEUE, total);
        admitted
    }

    /// Records that the stack has reported the result of `op`.
    pub(super) fn resolved(&mut self, op: OpId) {
        self.completed += u32::from(self.waiting.remove(&op));
    }
}

fn has_no_send_options(send: &send::SendRequest) -> bool {
    send.sync.is_none() && send.deadline.is_none() && !send.try_only
}

/// Submits commands to the node, batching consecutive admitted messages into one run.
pub(super) fn submit(node: &mut Node, now: Time, commands: VecDeque<Command>) {
    let is_admitted =
        |c: &Command| matches!(c, Command::Send(send) if send.op.is_none() && !is_direct(send));
    let mut commands = commands.into_iter().peekable();
    let mut run = Vec::new();
    while let Some(command) = commands.next() {
        match command {
            Command::Send(send) if send.op.is_none() && is_direct(&send) => {
                let mut payloads = Payloads::from_iter(send.message.body.as_bytes().cloned());
                while let Some(Command::Send(next)) = commands
                    .next_if(|c| matches!(c, Command::Send(s) if s.op.is_none() && is_direct(s)))
                {
                    payloads.extend(next.message.body.as_bytes().cloned());
                }
                let run = MessageRun::sent(node.stack().local(), payloads);
                node.submit_batch(now, MessageBatch::Run(MessageRun { is_direct: true, ..run }));
            }
            Command::Send(send) if send.op.is_none() => {
                run.push(send);
                if !commands.peek().is_some_and(is_admitted) {
                    node.submit_sends(now, run.drain(..));
                }
            }
            other => node.submit(now, other),
        }
    }
}

fn is_direct(send: &send::SendRequest) -> bool {
    send.message.hints.contains(Hints::DIRECT)
}
