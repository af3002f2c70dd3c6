//! The application headers of a message or an RPC request. JGroups has no equivalent.
//!
//! A block is a sequence of names and values, with the names in strictly ascending byte order. Each
//! string is a big-endian u32 length followed by UTF-8. Equal headers therefore have equal blocks.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Encodes headers. Of several with the same name, the last is kept.
pub fn encode<'a>(headers: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    let mut sorted = BTreeMap::new();
    sorted.extend(headers);
    let mut block = Vec::new();
    for (name, value) in sorted {
        for text in [name, value] {
            // No message can hold a string whose length overflows.
            block.extend_from_slice(&(text.len() as u32).to_be_bytes());
            block.extend_from_slice(text.as_bytes());
        }
    }
    block
}

/// Returns whether `block` is well formed. Does not allocate.
pub fn is_valid(mut block: &[u8]) -> bool {
    let mut previous = None;
    while !block.is_empty() {
        let Some((name, _)) = read_entry(&mut block) else { return false };
        if previous >= Some(name) {
            return false;
        }
        previous = Some(name);
    }
    true
}

/// Returns the names and values of a [valid](is_valid) block. Does not allocate.
pub fn entries(mut block: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    core::iter::from_fn(move || read_entry(&mut block))
}

fn read_entry<'a>(block: &mut &'a [u8]) -> Option<(&'a str, &'a str)> {
    Some((read_string(block)?, read_string(block)?))
}

fn read_string<'a>(block: &mut &'a [u8]) -> Option<&'a str> {
    let (length, rest) = block.split_first_chunk()?;
    let (text, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *block = rest;
    core::str::from_utf8(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = b"\0\0\0\x01a\0\0\0\0\0\0\0\x02id\0\0\0\x02\xc3\xa9";

    #[test]
    fn golden_vector() {
        assert_eq!(encode([("id", "replaced"), ("a", ""), ("id", "\u{e9}")]), GOLDEN);
        assert!(entries(GOLDEN).eq([("a", ""), ("id", "\u{e9}")]));
    }

    #[test]
    fn malformed_blocks_are_rejected() {
        let (first, second) = GOLDEN.split_at(9);
        for end in 0..=GOLDEN.len() {
            assert_eq!(is_valid(&GOLDEN[..end]), [0, first.len(), GOLDEN.len()].contains(&end));
        }
        assert!(!is_valid(&[second, first].concat()), "unsorted");
        assert!(!is_valid(&[first, first].concat()), "duplicate");
        assert!(!is_valid(b"\0\0\0\x01\xff\0\0\0\0"), "not UTF-8");
        assert!(!is_valid(b"\xff\xff\xff\xffa"), "excessive length");
    }
}
