//! Window updates, with which the requester of a streamed state limits how much the provider sends.
//!
//! Only rgroups members exchange them. They are unreliable, and repeated while no data arrives.

use crate::wire::{self, Extension, Flags};
use crate::{Message, Uuid};

/// The requester's instruction to the provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WindowAction {
    /// Send chunks up to this byte offset from the start of the state.
    SendUpTo(u64),
    /// Stop sending.
    Stop,
}

/// A window update. `attempt` increases with each state request of the requester.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WindowUpdate {
    pub(super) attempt: u64,
    pub(super) action: WindowAction,
}

impl WindowUpdate {
    /// Builds the message that carries this update to `to`.
    pub(super) fn message(&self, to: Uuid) -> Message {
        let attempt = self.attempt;
        let extension = match self.action {
            WindowAction::SendUpTo(limit) => Extension::StateWindow { attempt, limit },
            WindowAction::Stop => Extension::StateStop { attempt },
        };
        wire::Message::of_extension(to, extension).with_flags(Flags::DONT_BUNDLE).into()
    }

    /// Returns the update in `extension`, if it is one.
    pub(super) fn read(extension: &Extension) -> Option<Self> {
        match *extension {
            Extension::StateWindow { attempt, limit } => {
                Some(Self { attempt, action: WindowAction::SendUpTo(limit) })
            }
            Extension::StateStop { attempt } => Some(Self { attempt, action: WindowAction::Stop }),
            _ => None,
        }
    }
}
