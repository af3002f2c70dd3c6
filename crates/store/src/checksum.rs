//! The checksum of log entries and stored records.

use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// Returns the CRC-32 of the postcard encoding of `value`, without allocating it.
pub(crate) fn checksum<T: Serialize>(value: &T) -> u32 {
    postcard::serialize_with_flavor(value, Crc::default())
        .expect("all sequences have a known length")
}

#[derive(Default)]
struct Crc(crc32fast::Hasher);

impl Flavor for Crc {
    type Output = u32;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.update(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<u32> {
        Ok(self.0.finalize())
    }
}
