//! The JGroups version that starts every packet.

use crate::{Decode, Decoded, Encode, Reader, Writer};
use alloc::format;
use alloc::string::String;

/// A JGroups version: major 5 bits, minor 5 bits, micro 6 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u16);

impl Version {
    /// The JGroups version that rgroups advertises by default.
    pub const CURRENT: Version = Version::new(5, 5, 6);

    /// The oldest version whose wire format is supported.
    pub const OLDEST: Version = Version::new(5, 3, 8);

    /// The newest supported minor version, as on the development branch of JGroups.
    pub const NEWEST: Version = Version::new(5, 6, 0);

    /// The default release of each supported minor version, newest first.
    pub const SUPPORTED: [Version; 4] =
        [Self::NEWEST, Self::CURRENT, Version::new(5, 4, 12), Version::new(5, 3, 23)];

    /// Creates a version from its components.
    #[must_use]
    pub const fn new(major: u16, minor: u16, micro: u16) -> Self {
        Version((major & 31) << 11 | (minor & 31) << 6 | micro & 63)
    }
    /// Returns the major version.
    #[must_use]
    pub const fn major(self) -> u16 {
        self.0 >> 11
    }
    /// Returns the minor version.
    #[must_use]
    pub const fn minor(self) -> u16 {
        (self.0 >> 6) & 31
    }
    /// Returns the micro version.
    #[must_use]
    pub const fn micro(self) -> u16 {
        self.0 & 63
    }
    /// Returns whether a member can be configured to use the wire format of this version.
    #[must_use]
    pub const fn is_supported(self) -> bool {
        self.0 >= Self::OLDEST.0 && self.0 >> 6 <= Self::NEWEST.0 >> 6
    }
    /// Describes the setting with which a member interoperates with a peer of this version.
    #[must_use]
    pub fn remedy(self) -> String {
        match self.is_supported() {
            true => format!("set the transport's wire_version to {self}"),
            false => format!(
                "rgroups supports only JGroups {} to {}.{}",
                Self::OLDEST,
                Self::NEWEST.major(),
                Self::NEWEST.minor()
            ),
        }
    }
    /// Returns whether the major and minor versions equal those of [`Version::CURRENT`]. The micro
    /// version is ignored.
    #[must_use]
    pub const fn compatible(self) -> bool {
        self.major() == Self::CURRENT.major() && self.minor() == Self::CURRENT.minor()
    }
}

impl core::fmt::Display for Version {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}.{}.{}", self.major(), self.minor(), self.micro())
    }
}

impl Encode for Version {
    fn encode(&self, w: &mut impl Writer) {
        w.u16(self.0);
    }
}

impl Decode for Version {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(Version(r.u16("version")?))
    }
}
