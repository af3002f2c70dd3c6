//! Settings that the codecs of one member share.

use crate::Version;

/// Selects the wire format that a member writes and accepts.
///
/// Decoders reach it through [`Reader::context`](crate::Reader::context). The layouts in this crate
/// are those of JGroups 5.5, which are valid for all [supported](Version::is_supported) versions.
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
    /// Returns whether a peer's version is supported and has the same major and minor number as ours.
    #[must_use]
    pub const fn accepts(self, peer: Version) -> bool {
        peer.is_supported()
            && peer.major() == self.version.major()
            && peer.minor() == self.version.minor()
    }

    /// Returns whether the deliberate close of a connection is announced with
    /// [`GRACEFUL_CLOSE`](crate::tcp::GRACEFUL_CLOSE), which JGroups introduced in 5.5.3.
    #[must_use]
    pub const fn announces_close(self) -> bool {
        self.version.0 >= Version::new(5, 5, 3).0
    }
}
