//! Finds the elements of the `java.util` collections in their documented serialized forms.

use super::{Graph, Handle, Node, OBJECT, Part};
use alloc::vec::Vec;

/// Maximum number of wrappers, such as `Collections.unmodifiableMap`, around a collection.
const MAX_WRAPPERS: usize = 8;

/// The interface that a collection implements, which defines its equality.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interface {
    List,
    Set,
    Map,
}

pub(crate) struct Collection {
    pub(crate) interface: Interface,
    /// The elements. Those of a map are its keys and values in alternation.
    pub(crate) elements: Vec<Option<Handle>>,
    /// The number of parts that were examined, so that callers can bound their work.
    pub(super) scanned: usize,
}

impl Graph {
    /// Returns the contents of `object` if it is a known collection or extends one.
    pub(crate) fn collection(&self, object: Handle) -> Option<Collection> {
        self.unwrap_collection(object, MAX_WRAPPERS)
    }

    fn unwrap_collection(&self, object: Handle, wrappers_left: usize) -> Option<Collection> {
        use Interface::{List, Map, Set};

        let Node::Instance { tag: OBJECT, class, parts } = &self.nodes[object] else { return None };
        // The topmost serializable class holds the elements, and its data comes first.
        let base = class.hierarchy().last()?;
        let (fields, annotations) = parts.split_at_checked(base.fields.len())?;
        let field = |name: &str| match fields[base.fields.iter().position(|f| f.name == name)?] {
            Part::Object(object) => object,
            Part::Raw(_) | Part::End => None,
        };
        let wrapped = |name| self.unwrap_collection(field(name)?, wrappers_left.checked_sub(1)?);
        let (interface, parts) = match &base.name[..] {
            b"java.util.HashMap"
            | b"java.util.Hashtable"
            | b"java.util.IdentityHashMap"
            | b"java.util.EnumMap"
            | b"java.util.TreeMap" => (Map, annotations),
            b"java.util.concurrent.ConcurrentHashMap"
            | b"java.util.concurrent.ConcurrentSkipListMap" => {
                let end = annotations.iter().position(|p| matches!(p, Part::Object(None)))?;
                (Map, &annotations[..end])
            }
            b"java.util.ArrayList" | b"java.util.LinkedList" => (List, annotations),
            b"java.util.HashSet" => (Set, annotations),
            // The comparator precedes the elements.
            b"java.util.TreeSet" => (Set, annotations.get(1..)?),
            // The serial proxy of `List.of`, `Set.of` and `Map.of`.
            b"java.util.CollSer" => {
                let [Part::Raw(tag)] = fields else { return None };
                match self.stream[tag.clone()].last()? {
                    1 | 4 => (List, annotations),
                    2 => (Set, annotations),
                    3 => (Map, annotations),
                    _ => return None,
                }
            }
            b"java.util.Arrays$ArrayList" => {
                let Node::Instance { parts, .. } = &self.nodes[field("a")?] else { return None };
                (List, &parts[..])
            }
            other => match other.strip_prefix(b"java.util.Collections$")? {
                b"EmptyMap" | b"SingletonMap" => (Map, fields),
                b"EmptySet" | b"SingletonSet" => (Set, fields),
                b"EmptyList" | b"SingletonList" => (List, fields),
                b"UnmodifiableMap" | b"SynchronizedMap" | b"CheckedMap" => return wrapped("m"),
                b"UnmodifiableCollection" | b"SynchronizedCollection" | b"CheckedCollection" => {
                    return wrapped("c");
                }
                _ => return None,
            },
        };
        let mut elements = Vec::new();
        for part in parts {
            match part {
                Part::Object(element) => elements.push(*element),
                Part::Raw(_) => {}
                Part::End => break,
            }
        }
        if interface == Map && elements.len() % 2 == 1 {
            return None;
        }
        Some(Collection { interface, elements, scanned: fields.len() + parts.len() })
    }
}
