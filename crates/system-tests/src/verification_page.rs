//! Checks the generated parts of `docs/reference/verification.md`.

use std::sync::{Mutex, PoisonError};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/verification.md");

/// Panics unless the page has `expected` between the comments `name` and `end`. With
/// `RGROUPS_REWRITE` set, writes it there instead.
pub fn check(name: &str, expected: &str) {
    // Tests that run in parallel must not overwrite each other's parts.
    static ACCESS: Mutex<()> = Mutex::new(());
    let _access = ACCESS.lock().unwrap_or_else(PoisonError::into_inner);
    let (start, end) = (format!("<!-- {name} -->\n\n"), "\n<!-- end -->");
    let page = std::fs::read_to_string(PAGE).expect("the page exists");
    let (before, rest) = page.split_once(&start).expect("the page has this part");
    let (actual, after) = rest.split_once(end).expect("the part has an end");
    if std::env::var_os("RGROUPS_REWRITE").is_some() {
        let page = [before, &start, expected, end, after].concat();
        std::fs::write(PAGE, page).expect("the page is writable");
    } else {
        assert!(actual == expected, "{PAGE} has stale {name}; run with RGROUPS_REWRITE=1");
    }
}
