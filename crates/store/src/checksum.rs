//! The checksum of log entries and stored records.

use std::convert::Infallible;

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
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.update(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<u32, Infallible> {
        Ok(self.0.finalize())
    }
}
