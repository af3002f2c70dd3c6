//! Constants of the Java Object Serialization Stream Protocol.

pub(crate) const STREAM: [u8; 4] = [0xac, 0xed, 0, 5];
pub(crate) const NULL: u8 = 0x70;
pub(crate) const REFERENCE: u8 = 0x71;
pub(crate) const CLASS_DESCRIPTION: u8 = 0x72;
pub(crate) const OBJECT: u8 = 0x73;
pub(crate) const STRING: u8 = 0x74;
pub(crate) const ARRAY: u8 = 0x75;
pub(crate) const END: u8 = 0x78;
/// The handle assigned to the first object in a stream.
pub(crate) const FIRST_HANDLE: u32 = 0x007e_0000;
/// Class descriptor flags: `Serializable`, and `Serializable` with a custom `writeObject` method.
pub(crate) const SERIALIZABLE: u8 = 2;
pub(crate) const HAS_WRITE_METHOD: u8 = 3;
