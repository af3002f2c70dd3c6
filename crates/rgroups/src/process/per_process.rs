//! A lazy static that each process initializes anew.

use std::marker::PhantomData;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};

/// The id of the process that has last called [`note_fork`], here or in an ancestor.
static LAST_CHILD: AtomicU32 = AtomicU32::new(0);
/// The number of forks between the first ancestor and that process.
static DEPTH: AtomicU32 = AtomicU32::new(0);
/// The id of the process that has last initialized a value, here or in an ancestor.
static LAST_OWNER: AtomicU32 = AtomicU32::new(0);

/// Records that this process may be a new child. A later descendant may be given the id of a dead
/// ancestor, and must not mistake that ancestor's values for its own.
pub(super) fn note_fork() {
    let id = std::process::id();
    if LAST_OWNER.load(Ordering::Relaxed) != id && LAST_CHILD.swap(id, Ordering::Relaxed) != id {
        DEPTH.fetch_add(1, Ordering::Relaxed);
    }
}

/// The identity of a process among its ancestors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Owner {
    id: u32,
    depth: u32,
}

impl Owner {
    fn current() -> Self {
        Self { id: std::process::id(), depth: DEPTH.load(Ordering::Relaxed) }
    }
}

struct Instance<T> {
    owner: Owner,
    value: OnceLock<T>,
}

/// Like `LazyLock`, but a forked child gets a new value. That of its parent is never dropped.
pub(crate) struct PerProcess<T: 'static> {
    /// Null, or an instance that is never freed.
    instance: AtomicPtr<Instance<T>>,
    initialize: fn() -> T,
    /// The pointer alone would make this type `Sync` for every `T`.
    shared: PhantomData<&'static Instance<T>>,
}

impl<T> PerProcess<T> {
    pub(crate) const fn new(initialize: fn() -> T) -> Self {
        Self { instance: AtomicPtr::new(std::ptr::null_mut()), initialize, shared: PhantomData }
    }

    /// Returns the value of this process.
    pub(crate) fn get(&self) -> &'static T {
        let owner = Owner::current();
        loop {
            let (pointer, instance) = self.load();
            if let Some(instance) = instance.filter(|instance| instance.owner == owner) {
                return instance.value.get_or_init(self.initialize);
            }
            LAST_OWNER.store(owner.id, Ordering::Relaxed);
            // A thread that loses the race leaks an empty instance, at most once in each process.
            let new = Box::into_raw(Box::new(Instance { owner, value: OnceLock::new() }));
            let _ =
                self.instance.compare_exchange(pointer, new, Ordering::AcqRel, Ordering::Acquire);
        }
    }

    /// Returns the value of an ancestor, unless this process has its own. Never blocks.
    #[cfg(unix)]
    pub(super) fn inherited(&self) -> Option<&'static T> {
        let instance = self.load().1?;
        if instance.owner == Owner::current() { None } else { instance.value.get() }
    }

    #[expect(unsafe_code, reason = "every safe cell can be inherited in a locked state")]
    fn load(&self) -> (*mut Instance<T>, Option<&'static Instance<T>>) {
        let pointer = self.instance.load(Ordering::Acquire);
        // SAFETY: the pointer is null or comes from `Box::into_raw`, and is never freed.
        (pointer, unsafe { pointer.as_ref() })
    }
}
