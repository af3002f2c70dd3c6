//! Parses a stream into a [`Graph`].

use super::{
    ARRAY, BLOCK, CLASS, CLASS_DESCRIPTION, Class, END, ENUM, EXTERNAL_BLOCKS, FIELD, FIRST_HANDLE,
    Field, Graph, HAS_WRITE_METHOD, Handle, LONG_BLOCK, LONG_STRING, MAX_DEPTH, NULL, Node, OBJECT,
    PROXY_DESCRIPTION, Part, REFERENCE, SERIALIZABLE, STREAM, STRING,
};
use crate::{DecodeError, DecodeErrorKind, Decoded, Reader};
use alloc::rc::Rc;
use alloc::vec::Vec;
use bytes::Bytes;

/// Leaves room for the map and its wrappers around an object of [`MAX_DEPTH`] levels, and for
/// the descriptors of its innermost class.
const MAX_STREAM_DEPTH: usize = MAX_DEPTH + 16 + MAX_HIERARCHY;
/// Maximum number of classes in a hierarchy.
const MAX_HIERARCHY: usize = 32;
/// How many times its length a stream may be read again by [`Parser::custom_data`].
const MAX_REREADS: usize = 4;

impl Graph {
    /// Reads a stream header and one object, and leaves the following bytes in `r`.
    pub(crate) fn read(r: &mut Reader) -> Decoded<Self> {
        let start = r.position();
        let max_reread = r.remaining().saturating_mul(MAX_REREADS);
        let mut parser = Parser { r, start, nodes: Vec::new(), reread: 0, max_reread };
        if parser.r.take(STREAM.len(), FIELD)? != STREAM {
            return Err(parser.invalid());
        }
        let root = parser.object(0)?;
        let Parser { nodes, reread, .. } = parser;
        Ok(Self { stream: r.read_since(start), nodes, root, is_standard: reread == 0 })
    }

    /// Parses a stream of exactly one object.
    pub(crate) fn parse(stream: &Bytes) -> Decoded<Self> {
        let mut r = Reader::new(stream.clone());
        let graph = Self::read(&mut r)?;
        r.finish(FIELD)?;
        Ok(graph)
    }
}

struct Parser<'a> {
    r: &'a mut Reader,
    /// The position of the stream header in `r`.
    start: usize,
    nodes: Vec<Node>,
    /// The number of bytes that were read again so far.
    reread: usize,
    max_reread: usize,
}

impl Parser<'_> {
    fn invalid(&self) -> DecodeError {
        self.r.error(FIELD, DecodeErrorKind::BadValue)
    }

    fn peek(&self) -> Option<u8> {
        self.r.unread().first().copied()
    }

    fn offset(&self) -> usize {
        self.r.position() - self.start
    }

    fn add(&mut self, node: Node) -> Handle {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Reads an object of any kind, or null.
    fn object(&mut self, depth: usize) -> Decoded<Option<Handle>> {
        if depth > MAX_STREAM_DEPTH {
            return Err(self.r.error(FIELD, DecodeErrorKind::TooDeep));
        }
        let handle = match self.r.u8(FIELD)? {
            NULL => return Ok(None),
            REFERENCE => self.reference(),
            tag @ (STRING | LONG_STRING) => self.string(tag).map(|s| self.add(Node::String(s))),
            tag @ (CLASS_DESCRIPTION | PROXY_DESCRIPTION) => self.descriptor(tag, depth),
            tag @ (OBJECT | ARRAY | ENUM | CLASS) => self.instance(tag, depth),
            tag => Err(self.r.error(FIELD, DecodeErrorKind::BadTag(tag.into()))),
        };
        handle.map(Some)
    }

    fn reference(&mut self) -> Decoded<Handle> {
        let handle = self.r.u32(FIELD)?.wrapping_sub(FIRST_HANDLE) as usize;
        if handle < self.nodes.len() { Ok(handle) } else { Err(self.invalid()) }
    }

    fn string(&mut self, tag: u8) -> Decoded<Bytes> {
        let length = if tag == STRING { self.r.u16(FIELD)?.into() } else { self.r.i64(FIELD)? };
        let length = self.r.count(length, 1, FIELD)?;
        self.r.slice(length, FIELD)
    }

    /// Reads an object that must be a string.
    fn name(&mut self, depth: usize) -> Decoded<Bytes> {
        match self.object(depth + 1)?.map(|handle| &self.nodes[handle]) {
            Some(Node::String(name)) => Ok(name.clone()),
            _ => Err(self.invalid()),
        }
    }

    /// Reads an object that must be null or a complete descriptor, so a hierarchy has no cycle.
    fn class(&mut self, depth: usize) -> Decoded<Option<Rc<Class>>> {
        match self.object(depth + 1)?.map(|handle| &self.nodes[handle]) {
            None => Ok(None),
            Some(Node::Descriptor(class)) => Ok(Some(Rc::clone(class))),
            Some(_) => Err(self.invalid()),
        }
    }

    fn descriptor(&mut self, tag: u8, depth: usize) -> Decoded<Handle> {
        let start = self.r.position() - 1;
        let handle = self.add(Node::Incomplete);
        let mut class = Class { flags: SERIALIZABLE, ..Class::default() };
        let mut fields = 0;
        if tag == PROXY_DESCRIPTION {
            for _ in 0..self.r.u32("interfaces")? {
                self.string(STRING)?;
            }
        } else {
            class.name = self.string(STRING)?;
            self.r.u64("serial version")?;
            class.flags = self.r.u8("class flags")?;
            fields = self.r.u16("fields")?;
        }
        class.header = self.r.read_since(start);
        for _ in 0..fields {
            class.fields.push(self.field(depth)?);
        }
        // Only subclasses of `ObjectOutputStream` annotate classes, and JGroups uses none.
        if self.r.u8("class annotations")? != END {
            return Err(self.invalid());
        }
        class.superclass = self.class(depth)?;
        if class.hierarchy().count() > MAX_HIERARCHY {
            return Err(self.r.error(FIELD, DecodeErrorKind::TooDeep));
        }
        self.nodes[handle] = Node::Descriptor(Rc::new(class));
        Ok(handle)
    }

    fn field(&mut self, depth: usize) -> Decoded<Field> {
        let code = self.r.u8("field type")?;
        let name = self.string(STRING)?;
        let signature = match code {
            b'L' | b'[' => Some(self.name(depth)?),
            _ if primitive_size(code).is_some() => None,
            _ => return Err(self.invalid()),
        };
        Ok(Field { code, name, signature })
    }

    fn instance(&mut self, tag: u8, depth: usize) -> Decoded<Handle> {
        let class = self.class(depth)?.ok_or_else(|| self.invalid())?;
        let handle = self.add(Node::Incomplete);
        let mut parts = Vec::new();
        match tag {
            OBJECT => self.object_data(&class, &mut parts, depth + 1)?,
            ARRAY => self.elements(&class, &mut parts, depth + 1)?,
            ENUM => {
                let tag = self.r.u8(FIELD)?;
                if tag != STRING {
                    return Err(self.invalid());
                }
                let name = self.string(tag)?;
                parts.push(Part::Object(Some(self.add(Node::String(name)))));
            }
            _ => {}
        }
        self.nodes[handle] = Node::Instance { tag, class, parts: parts.into() };
        Ok(handle)
    }

    /// Skips `length` bytes, and returns everything from the offset `from` as one part.
    fn raw(&mut self, from: usize, length: usize) -> Decoded<Part> {
        self.r.take(length, FIELD)?;
        Ok(Part::Raw(from..self.offset()))
    }

    fn elements(&mut self, class: &Class, parts: &mut Vec<Part>, depth: usize) -> Decoded<()> {
        let [b'[', code, ..] = class.name[..] else { return Err(self.invalid()) };
        let size = primitive_size(code);
        let from = self.offset();
        let length = self.r.i32("array length")?;
        let length = self.r.count(length.into(), size.unwrap_or(1), "array length")?;
        parts.push(self.raw(from, length * size.unwrap_or(0))?);
        if size.is_none() {
            for _ in 0..length {
                parts.push(Part::Object(self.object(depth)?));
            }
        }
        Ok(())
    }

    fn object_data(&mut self, class: &Class, parts: &mut Vec<Part>, depth: usize) -> Decoded<()> {
        if class.flags == EXTERNAL_BLOCKS {
            return self.annotations(parts, depth);
        }
        let hierarchy: Vec<&Class> = class.hierarchy().collect();
        for class in hierarchy.into_iter().rev() {
            match class.flags {
                SERIALIZABLE => self.field_values(class, parts, depth)?,
                HAS_WRITE_METHOD => self.custom_data(class, parts, depth)?,
                _ => return Err(self.invalid()),
            }
        }
        Ok(())
    }

    fn field_values(&mut self, class: &Class, parts: &mut Vec<Part>, depth: usize) -> Decoded<()> {
        for field in &class.fields {
            parts.push(match primitive_size(field.code) {
                Some(size) => self.raw(self.offset(), size)?,
                None => Part::Object(self.object(depth)?),
            });
        }
        Ok(())
    }

    /// Reads the output of a `writeObject` method. The specification requires it to start with the
    /// fields, but Java does not enforce that and the stream does not show it. Data that is
    /// malformed with fields is therefore read again without them.
    fn custom_data(&mut self, class: &Class, parts: &mut Vec<Part>, depth: usize) -> Decoded<()> {
        let may_lack_fields = !class.fields.is_empty() && matches!(self.peek(), Some(NULL..=ENUM));
        let checkpoint = self.r.clone();
        let node_count = self.nodes.len();
        let part_count = parts.len();
        let result =
            self.field_values(class, parts, depth).and_then(|()| self.annotations(parts, depth));
        if result.is_ok() || !may_lack_fields {
            return result;
        }
        self.reread = self.reread.saturating_add(1 + self.r.position() - checkpoint.position());
        if self.reread > self.max_reread {
            return result;
        }
        *self.r = checkpoint;
        self.nodes.truncate(node_count);
        parts.truncate(part_count);
        self.annotations(parts, depth)
    }

    /// Reads data blocks and objects, up to and including the end marker.
    fn annotations(&mut self, parts: &mut Vec<Part>, depth: usize) -> Decoded<()> {
        loop {
            if !matches!(self.peek(), Some(BLOCK | LONG_BLOCK | END)) {
                parts.push(Part::Object(self.object(depth)?));
                continue;
            }
            let from = self.offset();
            let length = match self.r.u8(FIELD)? {
                BLOCK => usize::from(self.r.u8(FIELD)?),
                LONG_BLOCK => self.r.u32(FIELD)? as usize,
                _ => break,
            };
            parts.push(self.raw(from, length)?);
        }
        parts.push(Part::End);
        Ok(())
    }
}

/// Returns the size in bytes of the primitive type with this type code.
fn primitive_size(code: u8) -> Option<usize> {
    match code {
        b'B' | b'Z' => Some(1),
        b'C' | b'S' => Some(2),
        b'F' | b'I' => Some(4),
        b'D' | b'J' => Some(8),
        _ => None,
    }
}
