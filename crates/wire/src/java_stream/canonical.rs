//! Computes the [canonical form](crate::java_map::canonical_form) of an object.

use super::{
    BLOCK, CLASS_DESCRIPTION, Collection, END, Graph, Handle, Interface, MAX_DEPTH, NULL, Node,
    Part, REFERENCE, STRING,
};
use crate::Writer;
use alloc::vec::Vec;

/// Maximum size of a canonical form per byte of its stream. The form repeats shared objects, so it
/// could otherwise grow exponentially.
const MAX_EXPANSION: usize = 32;

impl Graph {
    /// Appends the canonical form of the root object. Returns `None` if it exceeds a limit.
    pub(crate) fn write_canonical(&self, out: &mut Vec<u8>) -> Option<()> {
        let budget = self.stream.len().saturating_mul(MAX_EXPANSION);
        Canonicalizer { graph: self, path: Vec::new(), budget }.object(self.root, out)
    }
}

struct Canonicalizer<'a> {
    graph: &'a Graph,
    /// The objects that enclose the current one.
    path: Vec<Handle>,
    /// The number of bytes that may still be written.
    budget: usize,
}

impl Canonicalizer<'_> {
    fn token(&mut self, tag: u8, bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
        self.budget = self.budget.checked_sub(5 + bytes.len())?;
        out.u8(tag);
        out.u32(u32::try_from(bytes.len()).ok()?);
        out.put(bytes);
        Some(())
    }

    fn object(&mut self, object: Option<Handle>, out: &mut Vec<u8>) -> Option<()> {
        let graph = self.graph;
        let Some(object) = object else { return self.token(NULL, &[], out) };
        if let Some(level) = self.path.iter().position(|enclosing| *enclosing == object) {
            return self.token(REFERENCE, &(level as u16).to_be_bytes(), out);
        }
        let (tag, class, parts) = match &graph.nodes[object] {
            Node::Incomplete => return None,
            Node::String(text) => return self.token(STRING, text, out),
            Node::Descriptor(class) => return self.token(CLASS_DESCRIPTION, &class.header, out),
            Node::Instance { tag, class, parts } => (*tag, class, parts),
        };
        if self.path.len() == MAX_DEPTH {
            return None;
        }
        self.path.push(object);
        // An application's subclass of a collection may have significant fields of its own.
        if class.name.starts_with(b"java.util.")
            && let Some(collection) = graph.collection(object)
        {
            self.collection(&collection, out)?;
        } else {
            self.token(tag, &class.header, out)?;
            for part in parts {
                match part {
                    Part::Raw(range) => self.token(BLOCK, &graph.stream[range.clone()], out)?,
                    Part::Object(child) => self.object(*child, out)?,
                    Part::End => self.token(BLOCK, &[], out)?,
                }
            }
        }
        self.path.pop();
        self.token(END, &[], out)
    }

    fn collection(&mut self, collection: &Collection, out: &mut Vec<u8>) -> Option<()> {
        self.budget = self.budget.checked_sub(collection.scanned)?;
        self.token(collection.interface as u8, &[], out)?;
        let entry_size = if collection.interface == Interface::Map { 2 } else { 1 };
        let mut forms = Vec::new();
        for entry in collection.elements.chunks(entry_size) {
            let mut form = Vec::new();
            for element in entry {
                self.object(*element, &mut form)?;
            }
            forms.push(form);
        }
        if collection.interface != Interface::List {
            forms.sort_unstable();
        }
        for form in forms {
            out.put(&form);
        }
        Some(())
    }
}
