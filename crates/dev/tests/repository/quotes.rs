//! Quotations of the examples match their source.

use crate::{assert_none, files, root};

const GUIDE: &str = "docs/guide";
const EXAMPLE: &str = "crates/rgroups/examples/shop";

/// Removes all whitespace, so that indentation and line breaks may differ.
fn compact(code: &str) -> String {
    code.split_whitespace().collect()
}

/// Blocks that are not doctests are quotations. The line `// ...` marks an omission.
#[test]
fn the_guide_quotes_the_shop_example_verbatim() {
    let text: String = files(GUIDE, &[".md"]).into_iter().map(|page| page.text).collect();
    let sources: Vec<String> = files(EXAMPLE, &[".rs"]).iter().map(|f| compact(&f.text)).collect();
    let blocks = text.split("```rust,ignore").skip(1).filter_map(|rest| rest.split("```").next());
    let quotes: Vec<&str> = blocks.flat_map(|block| block.split("// ...")).collect();
    assert!(!quotes.is_empty(), "{GUIDE} has no quotation");

    let is_found = |quote: &str| sources.iter().any(|source| source.contains(&compact(quote)));
    let outdated = quotes.into_iter().filter(|quote| !is_found(quote));
    let describe = |quote| format!("{GUIDE} quotes code that is not in {EXAMPLE}:{quote}");
    assert_none(&outdated.map(describe).collect::<Vec<_>>());
}

#[test]
fn the_first_readme_example_is_the_quickstart() {
    let read = |path| std::fs::read_to_string(root().join(path)).expect("the file exists");
    let readme = read("README.md");
    let (_, rest) = readme.split_once("```rust,no_run").expect("the README has an example");
    let (quote, _) = rest.split_once("```").expect("the block ends");
    let source = read("crates/rgroups/examples/quickstart.rs");
    assert!(source.contains(quote), "the README differs from the quickstart:{quote}");
}
