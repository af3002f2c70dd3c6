//! Bugs that unit tests inject into the driver, to show that the checks and the schedule explorer
//! find them. This module and its uses are compiled only into this crate's unit tests.

use std::cell::Cell;

thread_local! {
    static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// An inbox counts messages as consumed, but does not tell the stack.
    LeakedReceipt,
    /// An inbox reports consumed messages twice.
    DoubleCreditReturn,
    /// An inbox does not wake its reader for a new item.
    ReaderNotWoken,
    /// A reader releases the lock between finding its inbox empty and registering its waker.
    ReaderRegistersLate,
    /// The driver announces its sleep only after it has found the command queue empty.
    SleepAnnouncedLate,
    /// A task that ends during a loan does not wake the member's thread.
    RecallNotSignalled,
}

impl Mutant {
    /// Activates the bug on this thread while `test` runs.
    pub(crate) fn inject(self, test: impl FnOnce()) {
        struct Deactivate;

        impl Drop for Deactivate {
            fn drop(&mut self) {
                ACTIVE.set(None);
            }
        }

        ACTIVE.set(Some(self));
        let _deactivate = Deactivate;
        test();
    }

    pub(super) fn is_active(self) -> bool {
        ACTIVE.get() == Some(self)
    }
}
