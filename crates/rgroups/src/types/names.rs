//! The logical names of members, for error messages (JGroups `NameCache`).
//!
//! Errors outlive their channel and hold only addresses, so the cache belongs to the process.

use rgroups_core::VecMap;
use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::Address;
use crate::process::PerProcess;

/// The number of names that are kept. Beyond it, the oldest is evicted.
const CAPACITY: usize = 4_096;

struct Cache {
    names: VecMap<Address, Arc<str>>,
    /// The keys of `names`, oldest first.
    order: VecDeque<Address>,
}

fn cache() -> MutexGuard<'static, Cache> {
    static CACHE: PerProcess<Mutex<Cache>> =
        PerProcess::new(|| Mutex::new(Cache { names: VecMap::new(), order: VecDeque::new() }));
    CACHE.get().lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn remember(member: Address, name: &Arc<str>) {
    let mut cache = cache();
    if cache.names.insert(member, Arc::clone(name)).is_none() {
        cache.order.push_back(member);
    }
    if cache.order.len() > CAPACITY
        && let Some(oldest) = cache.order.pop_front()
    {
        cache.names.remove(&oldest);
    }
}

/// Displays a member's logical name, escaped, or its short address if the name is unknown.
pub(crate) struct Named(pub(crate) Address);

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = cache().names.get(&self.0).cloned();
        match name {
            Some(name) => name.escape_debug().fmt(f),
            None => self.0.fmt(f),
        }
    }
}

/// Lists members by name, separated by commas.
pub(crate) fn list(members: &[Address]) -> String {
    members.iter().map(|member| Named(*member).to_string()).collect::<Vec<_>>().join(", ")
}
