//! Catches panics in simulated stacks.
//!
//! Such a panic is a violation and must not abort the simulator. Its message and location are
//! captured for the report instead of being printed.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    static LOCATION: RefCell<Option<String>> = const { RefCell::new(None) };
    static IN_STACK: Cell<bool> = const { Cell::new(false) };
}

/// Installs a panic hook that records panics in simulated stacks instead of printing them, because
/// many seeds of a swarm may hit the same one. Other panics go to the previous hook.
pub(crate) fn silence() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = take_hook();
        set_hook(Box::new(move |info| {
            if IN_STACK.get() {
                let location = info.location().map(ToString::to_string);
                LOCATION.with(|p| *p.borrow_mut() = location);
            } else {
                before(info);
            }
        }));
    });
}

/// Runs stack code and catches a panic. The error is the panic message, with its location if
/// [`silence`] has been called.
pub(crate) fn catch_panic(f: impl FnOnce()) -> Result<(), String> {
    IN_STACK.set(true);
    let result = catch_unwind(AssertUnwindSafe(f));
    IN_STACK.set(false);
    result.map_err(|panic| text_of(panic.as_ref()))
}

fn text_of(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|s| (*s).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "non-string panic payload".to_owned());
    match LOCATION.with(|p| p.borrow_mut().take()) {
        Some(location) => format!("{text} ({location})"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stack_panics_are_recorded() {
        silence();
        let text = catch_panic(|| panic!("wrong")).expect_err("closure should panic");
        assert!(text.starts_with("wrong (") && text.contains("panics.rs"), "{text}");
        let outside = catch_unwind(|| panic!("a failing test")).expect_err("closure should panic");
        assert_eq!(text_of(outside.as_ref()), "a failing test");
    }
}
