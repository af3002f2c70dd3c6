//! What a channel does for a multicast that has credit: its `send` ends at once, before the stack has seen
//! the message, and those that follow each other enter the stack as one row.

use rgroups_core::Command;
use rgroups_core::OpId;
use rgroups_core::Time;
use rgroups_core::node::Node;
use rgroups_core::stack::app;
use std::collections::BTreeSet;
use std::collections::VecDeque;

/// What an empty message costs.
const LEAST_COST: u64 = 128;

/// What a channel knows of its multicasts.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// Those that wait for their answer. Nothing is admitted past them.
    waiting: BTreeSet<OpId>,
    closed: bool,
}

impl Admission {
    /// Admits what the credit at the end of the last turn allows. The stack will not answer these calls.
    pub(super) fn admit(&mut self, node: &Node, commands: &mut VecDeque<Command>) -> Vec<OpId> {
        let (mut credit, mut admitted) = (credit(node), Vec::new());
        for command in commands {
            match command {
                Command::Disconnect => self.closed = true,
                Command::Send(send) if send.message.dest.is_none() => {
                    let cost = (send.message.length() as u64).max(LEAST_COST);
                    let free = !self.closed && self.waiting.is_empty();
                    if free && is_plain(send) && cost <= credit {
                        credit -= cost;
                        admitted.extend(send.op.take());
                    } else {
                        self.waiting.extend(send.op);
                    }
                }
                _ => {}
            }
        }
        admitted
    }

    pub(super) fn answered(&mut self, op: OpId) {
        self.waiting.remove(&op);
    }
}

fn credit(node: &Node) -> u64 {
    node.stack().group().view.as_ref().and(node.room(None)).map_or(0, |room| room.credit)
}

fn is_plain(send: &app::SendRequest) -> bool {
    send.sync.is_none() && send.deadline.is_none() && !send.try_only
}

/// Gives the node its commands, and admitted messages that follow each other together.
pub(super) fn submit(node: &mut Node, now: Time, commands: VecDeque<Command>) {
    let is_admitted = |c: &Command| matches!(c, Command::Send(send) if send.op.is_none());
    let mut commands = commands.into_iter().peekable();
    let mut row = Vec::new();
    while let Some(command) = commands.next() {
        match command {
            Command::Send(send) if send.op.is_none() => {
                row.push(send);
                if !commands.peek().is_some_and(is_admitted) {
                    node.submit_sends(now, row.drain(..));
                }
            }
            other => node.submit(now, other),
        }
    }
}
