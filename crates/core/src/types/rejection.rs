//! The reasons for which security and resource limits reject the traffic of a peer.

use strum::{IntoStaticStr, VariantArray};

/// The reason for rejecting a datagram, a connection or a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[non_exhaustive]
#[strum(serialize_all = "snake_case")]
pub enum Rejection {
    /// The peer sends plain text, but this member requires encryption.
    PlainText,
    /// The peer requires encryption, but this member sends plain text.
    Encrypted,
    /// The peer uses a key that this member does not have, or lacks the key of this member.
    WrongKey,
    /// The data was damaged or forged.
    Forged,
    /// The datagram was received before, or its sender has not confirmed that it is recent.
    Replayed,
    /// A TLS handshake failed for another reason, such as an untrusted or expired certificate.
    Handshake,
    /// AUTH did not accept the peer's token.
    Unauthorized,
    /// The message is encrypted with a group key of ASYM_ENCRYPT that has not arrived yet, or
    /// is ambiguous.
    GroupKeyMissing,
    /// A connection of a non-member exceeded a deadline or the budget of its listener.
    NonMemberLimit,
    /// A message exceeded a configured size limit.
    SizeLimit,
    /// Unauthenticated connections have used up their share of the event loop's time, so reading
    /// one of them was postponed.
    Throttled,
    /// An address repeats the sealed datagrams of another host, or keeps sending sealed datagrams
    /// without responding to challenges.
    UnconfirmedSource,
    /// A connection carries neither TLS nor the protocol of members, as that of a health probe.
    UnknownProtocol,
}

impl Rejection {
    /// All reasons.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the name of the metric that counts this reason.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
