//! Rules for the placement of source files.

use crate::{assert_none, files};

#[test]
fn unit_tests_are_inline_or_in_a_module_named_tests() {
    let misplaced = files("crates", &[".rs"]).into_iter().filter(|f| {
        let in_tests = f.path.contains("/tests/") || f.path.ends_with("/tests.rs");
        let outside = f.text.split("mod tests {").next().unwrap_or_default();
        !in_tests && outside.contains("#[test]")
    });
    assert_none(&misplaced.map(|f| f.path).collect::<Vec<_>>());
}
