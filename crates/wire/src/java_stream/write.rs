//! Writes a stream, and copies objects into it from other streams.

use super::{
    Class, END, ENUM, FIRST_HANDLE, Graph, Handle, LONG_STRING, MAX_DEPTH, NULL, Node, Part,
    REFERENCE, STREAM, STRING,
};
use crate::Writer;
use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;
use bytes::Bytes;

/// A stream under construction. As in Java, each class descriptor is written only once.
pub(crate) struct StreamWriter {
    pub(crate) out: Vec<u8>,
    next_handle: u32,
    classes: BTreeMap<Rc<Class>, u32>,
    signatures: BTreeMap<Bytes, u32>,
}

/// The new handles of what has been copied from one graph.
#[derive(Default)]
struct Copied {
    nodes: BTreeMap<Handle, u32>,
    /// Keyed by address, which saves comparing a large descriptor for each of its instances.
    classes: BTreeMap<*const Class, u32>,
}

impl StreamWriter {
    pub(crate) fn new() -> Self {
        Self {
            out: STREAM.to_vec(),
            next_handle: FIRST_HANDLE,
            classes: BTreeMap::new(),
            signatures: BTreeMap::new(),
        }
    }

    fn assign_handle(&mut self) -> u32 {
        self.next_handle += 1;
        self.next_handle - 1
    }

    fn reference(&mut self, handle: u32) {
        self.out.u8(REFERENCE);
        self.out.u32(handle);
    }

    /// Writes a string that is given in modified UTF-8, and returns its handle.
    pub(crate) fn string(&mut self, text: &[u8]) -> u32 {
        if let Ok(length) = u16::try_from(text.len()) {
            self.out.u8(STRING);
            self.out.u16(length);
        } else {
            self.out.u8(LONG_STRING);
            self.out.u64(text.len() as u64);
        }
        self.out.put(text);
        self.assign_handle()
    }

    /// Starts an instance of `class`. The caller appends its data.
    pub(crate) fn begin(&mut self, tag: u8, class: &Rc<Class>) {
        self.out.u8(tag);
        self.class(class);
        self.assign_handle();
    }

    fn class(&mut self, class: &Rc<Class>) -> u32 {
        if let Some(&handle) = self.classes.get(class) {
            self.reference(handle);
            return handle;
        }
        let handle = self.assign_handle();
        self.classes.insert(Rc::clone(class), handle);
        self.out.put(&class.header);
        for field in &class.fields {
            self.out.u8(field.code);
            self.out.u16(field.name.len() as u16);
            self.out.put(&field.name);
            let Some(signature) = &field.signature else { continue };
            if let Some(&handle) = self.signatures.get(signature) {
                self.reference(handle);
            } else {
                let handle = self.string(signature);
                self.signatures.insert(signature.clone(), handle);
            }
        }
        self.out.u8(END);
        if let Some(superclass) = &class.superclass {
            self.class(superclass);
        } else {
            self.out.u8(NULL);
        }
        handle
    }

    /// Copies `object` and all that it refers to, preserving shared objects and cycles. Returns
    /// `None`, and leaves the stream unusable, if that takes more than [`MAX_DEPTH`] levels.
    pub(crate) fn copy(&mut self, graph: &Graph, object: Handle) -> Option<()> {
        self.copy_object(graph, Some(object), &mut Copied::default(), 1)
    }

    fn copy_class(&mut self, class: &Rc<Class>, copied: &mut Copied) {
        if let Some(&handle) = copied.classes.get(&Rc::as_ptr(class)) {
            return self.reference(handle);
        }
        copied.classes.insert(Rc::as_ptr(class), self.class(class));
    }

    fn copy_object(
        &mut self,
        graph: &Graph,
        object: Option<Handle>,
        copied: &mut Copied,
        depth: usize,
    ) -> Option<()> {
        let Some(object) = object else {
            self.out.u8(NULL);
            return Some(());
        };
        if let Some(&handle) = copied.nodes.get(&object) {
            self.reference(handle);
            return Some(());
        }
        if depth > MAX_DEPTH {
            return None;
        }
        match &graph.nodes[object] {
            Node::Incomplete => return None,
            Node::String(text) => {
                copied.nodes.insert(object, self.string(text));
            }
            Node::Descriptor(class) => self.copy_class(class, copied),
            Node::Instance { tag, class, parts } => {
                self.out.u8(*tag);
                self.copy_class(class, copied);
                copied.nodes.insert(object, self.assign_handle());
                // Java rejects a back reference as the name of an enum constant.
                if let (ENUM, [Part::Object(Some(name))]) = (*tag, &parts[..]) {
                    copied.nodes.remove(name);
                }
                for part in parts {
                    match part {
                        Part::Raw(range) => self.out.put(&graph.stream[range.clone()]),
                        Part::Object(child) => {
                            self.copy_object(graph, *child, copied, depth + 1)?
                        }
                        Part::End => self.out.u8(END),
                    }
                }
            }
        }
        Some(())
    }
}
