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

#[derive(Default)]
struct Cache {
    names: VecMap<Address, Arc<str>>,
    /// The keys of `names`, oldest first.
    order: VecDeque<Address>,
}

impl Cache {
    fn insert(&mut self, member: Address, name: &Arc<str>) {
        if self.names.insert(member, Arc::clone(name)).is_none() {
            self.order.push_back(member);
        }
        if self.order.len() > CAPACITY
            && let Some(oldest) = self.order.pop_front()
        {
            self.names.remove(&oldest);
        }
    }
}

fn cache() -> MutexGuard<'static, Cache> {
    static CACHE: PerProcess<Mutex<Cache>> = PerProcess::new(Mutex::default);
    CACHE.get().lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(feature = "testing")]
thread_local! {
    /// The names on a thread that runs a simulated network. They take precedence, because networks with
    /// one seed have the same addresses, and tests run them in parallel.
    static SIMULATED: std::cell::RefCell<Option<Cache>> = const { std::cell::RefCell::new(None) };
}

/// Keeps the names that this thread learns apart from those of simulations on other threads.
#[cfg(feature = "testing")]
pub(crate) fn isolate_thread() {
    SIMULATED.with_borrow_mut(|cache| {
        cache.get_or_insert_default();
    });
}

/// Applies `action` to the cache of this thread, if it runs a simulation and is not exiting.
#[cfg(feature = "testing")]
fn with_simulated<T>(action: impl FnOnce(&mut Cache) -> T) -> Option<T> {
    SIMULATED.try_with(|cache| cache.borrow_mut().as_mut().map(action)).ok().flatten()
}

pub(crate) fn remember(member: Address, name: &Arc<str>) {
    cache().insert(member, name);
    #[cfg(feature = "testing")]
    with_simulated(|cache| cache.insert(member, name));
}

fn name_of(member: Address) -> Option<Arc<str>> {
    #[cfg(feature = "testing")]
    if let Some(name) = with_simulated(|cache| cache.names.get(&member).cloned()).flatten() {
        return Some(name);
    }
    cache().names.get(&member).cloned()
}

/// Displays a member's logical name, escaped, or its short address if the name is unknown.
pub(crate) struct Named(pub(crate) Address);

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match name_of(self.0) {
            Some(name) => name.escape_debug().fmt(f),
            None => self.0.fmt(f),
        }
    }
}

/// Lists members by name, separated by commas.
pub(crate) fn list(members: &[Address]) -> String {
    members.iter().map(|member| Named(*member).to_string()).collect::<Vec<_>>().join(", ")
}
