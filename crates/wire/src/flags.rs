//! Message flags, which are transmitted, and hints, which are local to a process.

use bitflags::bitflags;

bitflags! {
    /// Message flags as encoded on the wire (JGroups `Message.Flag`).
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Flags: u16 {
        /// Out of band: delivered on arrival, unordered.
        const OOB = 0x0001;
        /// The receiver dispatches the message individually.
        const DONT_BUNDLE = 0x0002;
        /// Exempt from flow control.
        const NO_FC = 0x0004;
        /// Sent without a sequence number, so the message may be lost.
        const NO_RELIABILITY = 0x0010;
        /// Bypasses total order.
        const NO_TOTAL_ORDER = 0x0020;
        /// Never relayed to other sites.
        const NO_RELAY = 0x0040;
        /// The sender waits for acknowledgements from all receivers.
        const RSVP = 0x0080;
        /// Like `RSVP`, but the send returns immediately.
        const RSVP_NB = 0x0100;
        /// Passes a closed barrier.
        const SKIP_BARRIER = 0x0400;
        /// The payload is a serialised object.
        const SERIALIZED = 0x0800;
        /// Unknown bits are preserved.
        const _ = !0;
    }
}

bitflags! {
    /// Process-local flags of a message. Hints are never encoded.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Hints: u16 {
        /// The out-of-band message was already delivered.
        const OOB_DELIVERED = 1;
        /// The message is not looped back to its sender.
        const DONT_LOOPBACK = 2;
        /// Fail instead of waiting for credit.
        const DONT_BLOCK = 4;
        /// The state that the receiver obtained by state transfer already includes the effect of
        /// this message.
        const IN_STATE = 8;
        /// The message is valid only in the current view, so it stops waiting for credit at the
        /// next view change.
        const IN_THIS_VIEW = 16;
        /// The state that the receiver obtained by state transfer lacks this message, but includes
        /// later messages from the same sender.
        const MISSING_FROM_STATE = 32;
        /// A member that leaves need not wait for a confirmation that the message was delivered,
        /// because its sender waits for a reply, or because it matters only to a running member.
        const AWAITED = 64;
        /// Protocol traffic that never waits for capacity in a send window. The sending protocol
        /// bounds its volume.
        const CONTROL = 128;
        /// The message travels in the sessions of ROUTES. A multicast goes only to the members that want
        /// its route.
        const DIRECT = 256;
    }
}
