//! The Java Object Serialization Stream Protocol (docs/internals/wire.md).
//!
//! An object in a stream has no length, and refers to earlier objects and class descriptors by
//! their position. Finding its end or moving it to another stream therefore requires parsing its
//! structure. Field values remain uninterpreted, and nothing is instantiated.

mod canonical;
mod collections;
mod parse;
mod write;

pub(crate) use collections::{Collection, Interface};
pub(crate) use write::StreamWriter;

use crate::{WriteExt, Writer};
use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

pub(crate) const STREAM: [u8; 4] = [0xac, 0xed, 0, 5];
pub(crate) const NULL: u8 = 0x70;
pub(crate) const REFERENCE: u8 = 0x71;
pub(crate) const CLASS_DESCRIPTION: u8 = 0x72;
pub(crate) const OBJECT: u8 = 0x73;
pub(crate) const STRING: u8 = 0x74;
pub(crate) const ARRAY: u8 = 0x75;
pub(crate) const CLASS: u8 = 0x76;
pub(crate) const BLOCK: u8 = 0x77;
pub(crate) const END: u8 = 0x78;
const LONG_BLOCK: u8 = 0x7a;
const LONG_STRING: u8 = 0x7c;
const PROXY_DESCRIPTION: u8 = 0x7d;
const ENUM: u8 = 0x7e;
/// The handle assigned to the first object in a stream.
pub(crate) const FIRST_HANDLE: u32 = 0x007e_0000;
/// Class descriptor flags: `Serializable`, and `Serializable` with a custom `writeObject` method.
pub(crate) const SERIALIZABLE: u8 = 2;
pub(crate) const HAS_WRITE_METHOD: u8 = 3;
/// Class descriptor flags: `Externalizable`, with its data in blocks.
const EXTERNAL_BLOCKS: u8 = 12;

/// Maximum nesting depth of an object, which bounds recursion.
pub(crate) const MAX_DEPTH: usize = 128;
/// The name of a stream in decoding errors.
pub(crate) const FIELD: &str = "serialized Java object";

/// An index into [`Graph::nodes`]. In an `Option`, `None` stands for null.
pub(crate) type Handle = usize;

/// The objects of one stream.
pub(crate) struct Graph {
    pub(crate) stream: Bytes,
    pub(crate) nodes: Vec<Node>,
    pub(crate) root: Option<Handle>,
    /// Whether the output of every `writeObject` method starts with the fields of its class.
    pub(crate) is_standard: bool,
}

/// Anything that a back reference can refer to.
pub(crate) enum Node {
    /// A node that the parser has not finished reading.
    Incomplete,
    /// A string in modified UTF-8.
    String(Bytes),
    Descriptor(Rc<Class>),
    /// An ordinary object, an array, an enum constant or a `Class`, according to `tag`.
    Instance {
        tag: u8,
        class: Rc<Class>,
        parts: Box<[Part]>,
    },
}

/// A piece of the data of an instance. Each field is one part.
pub(crate) enum Part {
    /// A range of [`Graph::stream`] without references: primitives, or a data block with its header.
    Raw(Range<usize>),
    Object(Option<Handle>),
    /// The end of the output of a `writeObject` or `writeExternal` method.
    End,
}

/// A class descriptor.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Class {
    /// The encoding from the tag up to the first field.
    header: Bytes,
    /// The name, which is empty for a proxy class.
    pub(crate) name: Bytes,
    flags: u8,
    fields: Vec<Field>,
    superclass: Option<Rc<Class>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Field {
    /// The type code, such as `I` for `int`.
    code: u8,
    name: Bytes,
    /// The type of a field that is not primitive.
    signature: Option<Bytes>,
}

impl Class {
    /// Creates a descriptor. `fields` are the type codes and names of primitive fields.
    pub(crate) fn new(
        name: &'static str,
        serial_version: u64,
        flags: u8,
        fields: &[(u8, &'static str)],
        superclass: Option<Rc<Class>>,
    ) -> Rc<Self> {
        let mut header = Vec::new();
        header.u8(CLASS_DESCRIPTION);
        header.utf(name);
        header.u64(serial_version);
        header.u8(flags);
        header.u16(fields.len() as u16);
        let fields =
            fields.iter().map(|&(code, name)| Field { code, name: name.into(), signature: None });
        let fields = fields.collect();
        Rc::new(Self { header: header.into(), name: name.into(), flags, fields, superclass })
    }

    /// Returns this class, followed by its serializable superclasses.
    fn hierarchy(&self) -> impl Iterator<Item = &Class> {
        core::iter::successors(Some(self), |class| class.superclass.as_deref())
    }
}
