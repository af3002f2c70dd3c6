//! A lazy static that each process initializes anew.

use super::fork_generation;
use std::marker::PhantomData;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, Ordering};

struct Instance<T> {
    /// The [`fork_generation`] of the process that has created it.
    generation: usize,
    value: OnceLock<T>,
}

/// Like `LazyLock`, but a forked child gets a new value. That of its parent is never dropped.
#[derive(Debug)]
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) struct PerProcess<T: 'static> {
    /// Null, or an instance that is never freed.
    instance: AtomicPtr<Instance<T>>,
    initialize: fn() -> T,
    /// The pointer alone would make this type `Sync` for every `T`.
    shared: PhantomData<&'static Instance<T>>,
}

impl<T> PerProcess<T> {
    /// Creates a static whose first use in each process calls `initialize`.
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) const fn new(initialize: fn() -> T) -> Self {
        Self { instance: AtomicPtr::new(std::ptr::null_mut()), initialize, shared: PhantomData }
    }

    /// Returns the value of this process.
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn get(&self) -> &'static T {
        let generation = fork_generation();
        loop {
            let (pointer, instance) = self.load();
            if let Some(instance) = instance
                && instance.generation == generation
            {
                return instance.value.get_or_init(self.initialize);
            }
            // A thread that loses the race leaks an empty instance, at most once in each process.
            let new = Box::into_raw(Box::new(Instance { generation, value: OnceLock::new() }));
            let _ =
                self.instance.compare_exchange(pointer, new, Ordering::AcqRel, Ordering::Acquire);
        }
    }

    /// Returns the value of an ancestor, unless this process has its own. Never blocks.
    #[cfg(unix)]
    pub(super) fn inherited(&self) -> Option<&'static T> {
        let instance = self.load().1?;
        if instance.generation == fork_generation() { None } else { instance.value.get() }
    }

    #[expect(unsafe_code, reason = "every safe cell can be inherited in a locked state")]
    fn load(&self) -> (*mut Instance<T>, Option<&'static Instance<T>>) {
        let pointer = self.instance.load(Ordering::Acquire);
        // SAFETY: the pointer is null or comes from `Box::into_raw`, and is never freed.
        (pointer, unsafe { pointer.as_ref() })
    }
}
