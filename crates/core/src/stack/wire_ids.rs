//! Applies the attribute `id` to the messages that leave or enter a stack.
//!
//! Layers always use the default id of their protocol. Only the network sees the configured one.

use super::net::{NetEvent, NetOp};
use crate::wire::{FrameBody, Message, ProtId};
use alloc::vec::Vec;

/// The default id and the configured id of each protocol for which they differ.
///
/// The two are exchanged in both directions. A header that a peer has sent under the default id
/// thus belongs to no layer, as in JGroups.
#[derive(Debug, Default)]
pub(crate) struct WireIds(pub(crate) Vec<(ProtId, ProtId)>);

impl WireIds {
    #[cold]
    pub(super) fn apply_to_output(&self, op: &mut NetOp) {
        match op {
            NetOp::Frame(frame) => frame.messages.iter_mut().for_each(|m| self.exchange(m)),
            NetOp::Discovery(request) => self.exchange(request),
            _ => {}
        }
    }

    #[cold]
    pub(super) fn apply_to_input(&self, ev: &mut NetEvent) {
        match ev {
            NetEvent::Frame { frame, .. } => self.apply_to_frame(frame),
            NetEvent::Discovery(request) => self.exchange(request),
            _ => {}
        }
    }

    pub(crate) fn apply_to_frame(&self, frame: &mut crate::wire::Frame) {
        match &mut frame.body {
            FrameBody::Single(m) => self.exchange(m),
            FrameBody::List { messages, .. } => messages.iter_mut().for_each(|m| self.exchange(m)),
        }
    }

    fn exchange(&self, m: &mut Message) {
        self.0.iter().for_each(|(default, id)| m.headers.exchange_ids(*default, *id));
    }
}
