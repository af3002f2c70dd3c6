//! How much a driver may accept of its application before the stack has seen it. Nobody hears of a refusal
//! of that, so there must be no reason for one.

use super::Node;
use crate::Pool;
use crate::Query;
use crate::Uuid;
use crate::protocols::sequencer::MOST_WAITING_BYTES;
use crate::stack::query::SendCapacity;

impl Node {
    /// The room of the line to `dest` (`None`: to all): messages that cost its `credit` together may be
    /// submitted without a call. `None`: nothing limits it.
    #[must_use]
    pub fn room(&self, dest: Option<Uuid>) -> Option<SendCapacity> {
        let stack = self.stack();
        let mut room = match stack.ask(|reply| Query::SendCapacity { dest, oob: false, bytes: 0, reply }) {
            Some(room) => Some(room),
            _ => None,
        };
        if stack.ask(|reply| Query::WaitsAbove(dest, reply)).is_some() {
            return Some(SendCapacity { credit: 0, line_open: false, ..room.unwrap_or_default() });
        }
        if let (None, Some(room)) = (dest, &mut room)
            && self.way_of_ordered().is_some()
        {
            // SEQUENCER has room for more than flow control below it may ever take at once.
            room.credit = room.credit.min(self.most_room(None));
        }
        room
    }

    /// The most credit that [`Node::room`] can show for this line in this view.
    #[must_use]
    pub fn most_room(&self, dest: Option<Uuid>) -> u64 {
        let most = |to: Option<Uuid>| {
            let pool = if to.is_some() { Pool::Unicast } else { Pool::Multicast };
            let accounts = self.stack().ask(|reply| Query::Credits(pool, reply))?;
            accounts.iter().filter(|a| to.is_none_or(|to| a.peer == to)).map(|a| a.max).min()
        };
        match self.way_of_ordered().filter(|_| dest.is_none()) {
            Some(next) => most(next).map_or(u64::MAX, unwrapped).min(MOST_WAITING_BYTES),
            None => most(dest).unwrap_or(u64::MAX),
        }
    }

    /// In total order, where a multicast goes first: to the sequencer, or from there to all.
    fn way_of_ordered(&self) -> Option<Option<Uuid>> {
        let sequencer = self.stack().ask(|reply| Query::Sequencer(reply))?;
        Some(sequencer.filter(|s| *s != self.stack().local()))
    }
}

/// Wrapped for total order, a small message costs up to half as much again.
fn unwrapped(credit: u64) -> u64 {
    credit / 3 * 2
}
