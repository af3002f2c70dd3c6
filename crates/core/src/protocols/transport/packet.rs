//! A complete [frame] together with its network destination.
//!
//! [frame]: crate::protocols::transport::bundler

use super::bundler::{ClosedFrame, Content, Target};
use super::frame_writer;
use crate::stack::net::{NetOp, OutFrame, OutRun, Route};
use crate::wire::{self, Address, Body, Header};
use crate::{Cx, Message, Priority};
use alloc::vec::Vec;
use bytes::Bytes;

/// A packet that is ready to be sent.
#[derive(Debug)]
pub(super) struct Packet {
    pub(super) route: Route,
    pub(super) frame: ClosedFrame,
}

impl Packet {
    /// Creates a packet that bypasses the bundler and the send queues.
    pub(super) fn single(route: Route, message: wire::Message, cx: &Cx<'_>) -> Self {
        let (dest, src) = (message.dest.clone(), Address::from(cx.local()));
        let size = frame_writer(dest.as_ref(), &src, &cx.group().cluster).single_len(&message);
        let target = match route {
            Route::Peer(at) | Route::PeerUnfragmented(at) => {
                let member = dest.as_ref().and_then(Address::uuid);
                member.map_or(Target::Physical(at), |member| Target::Member(member, at))
            }
            Route::Multicast | Route::Peers(_) | Route::MulticastAndPeers(_) => Target::Group,
        };
        let content = Content::Messages([message.into()].into());
        Self { route, frame: ClosedFrame { target, dest, content, size } }
    }

    /// Passes the packet to the network.
    pub(super) fn emit(self, cx: &mut Cx<'_>) {
        self.emit_padded(None, cx);
    }

    /// Like [`Packet::emit`], with an [`OutFrame::padding_limit`].
    pub(super) fn emit_padded(self, padding_limit: Option<usize>, cx: &mut Cx<'_>) {
        let Packet { route, frame: ClosedFrame { dest, content, .. } } = self;
        cx.net(match content {
            Content::Messages(messages) => {
                let (src, cluster) = (cx.local(), cx.group().cluster.clone());
                NetOp::Frame(OutFrame { route, dest, src, cluster, messages, padding_limit })
            }
            Content::Run(start, payloads) => {
                NetOp::Run(OutRun { route, start, payloads, padding_limit })
            }
        });
    }

    /// Returns whether the packet has data without a seqno, of which a receiver would deliver every
    /// copy.
    pub(super) fn has_unreliable_data(&self) -> bool {
        let mut messages = self.frame.content.individual().iter();
        messages.any(|m| m.priority == Priority::Data && m.has(wire::Flags::NO_RELIABILITY))
    }

    /// Returns whether a receiver can tell the messages from padding. It infers the length of a
    /// [foreign](wire::foreign) header or payload from the end of the packet.
    pub(super) fn can_be_padded(&self) -> bool {
        self.frame.content.individual().iter().all(|m| {
            matches!(m.body, Body::Bytes(_) | Body::Fragment(_) | Body::Empty)
                && !m.headers.iter().any(|(_, header)| matches!(header, Header::Foreign(_)))
        })
    }

    /// Returns the bytes of the datagram.
    pub(super) fn encode(&self, cx: &Cx<'_>) -> Bytes {
        let (src, group) = (Address::from(cx.local()), cx.group());
        let mut writer = frame_writer(self.frame.dest.as_ref(), &src, &group.cluster);
        writer.version = group.wire.version;
        let mut bytes = Vec::with_capacity(self.frame.size);
        match &self.frame.content {
            Content::Run(start, payloads) => start.encode(group.wire, payloads, &mut bytes),
            Content::Messages(messages) => match messages.as_slice() {
                [one] => writer.encode_single(one, &mut bytes),
                many => writer.encode_list(many.iter().map(|m| &m.wire), &mut bytes),
            },
        }
        bytes.into()
    }

    /// Splits the packet into one packet for each priority that its messages have.
    pub(super) fn split_by_priority(
        self,
        cx: &Cx<'_>,
    ) -> impl Iterator<Item = (Priority, Packet)> + use<> {
        const ALL: [Priority; 5] = [
            Priority::Control,
            Priority::Retransmission,
            Priority::Data,
            Priority::Interactive,
            Priority::Bulk,
        ];
        if let Some(only) = ALL.into_iter().find(|p| self.frame.content.only_has(*p)) {
            return Some((only, self)).into_iter().chain(Vec::new());
        }
        let Packet { route, frame: ClosedFrame { target, dest, content, size } } = self;
        let mut rest = content.messages();
        let src = Address::from(cx.local());
        let writer = frame_writer(dest.as_ref(), &src, &cx.group().cluster);
        let length =
            |list: &[Message]| -> usize { list.iter().map(|m| writer.listed_len(m)).sum() };
        let frame_overhead = size.saturating_sub(length(&rest));
        let parts = ALL.into_iter().filter_map(|priority| {
            let messages: Vec<_> = rest.extract_if(.., |m| m.priority == priority).collect();
            let size = (!messages.is_empty()).then(|| frame_overhead + length(&messages))?;
            let content = Content::Messages(messages);
            let frame = ClosedFrame { target, dest: dest.clone(), content, size };
            Some((priority, Packet { route: route.clone(), frame }))
        });
        None.into_iter().chain(parts.collect::<Vec<_>>())
    }
}
