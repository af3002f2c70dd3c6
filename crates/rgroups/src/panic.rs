//! Contains panics in the application's code.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Calls `f`, and returns `None` if it panics.
///
/// The panic's payload belongs to the application too, so a panic in its destructor is also
/// contained. The payload of that second panic is leaked.
pub(crate) fn contain<T>(f: impl FnOnce() -> T) -> Option<T> {
    let discard = |payload| {
        catch_unwind(AssertUnwindSafe(|| drop(payload))).unwrap_or_else(std::mem::forget);
    };
    catch_unwind(AssertUnwindSafe(f)).map_err(discard).ok()
}
