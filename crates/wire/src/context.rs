//! Settings that the codecs of one member share.

use crate::Version;

/// Selects the wire format that a member writes and accepts.
///
/// Decoders reach it through [`Reader::context`](crate::Reader::context). All layouts in this crate
/// are those of JGroups 5.5; a layout that differs between versions branches on the context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    /// The version written in packets and handshakes. Default [`Version::CURRENT`].
    pub version: Version,
}

impl Default for Context {
    #[inline]
    fn default() -> Self {
        Self { version: Version::CURRENT }
    }
}

impl Context {
    /// Returns whether a peer's version has the same major and minor number as ours.
    #[must_use]
    pub const fn accepts(self, peer: Version) -> bool {
        peer.major() == self.version.major() && peer.minor() == self.version.minor()
    }
}
