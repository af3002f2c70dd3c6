//! The `.list` files of FILE_PING and S3_PING. Each line has a member's name, its UUID, its
//! address, and `T` for a coordinator or else `F`.

use super::item::parse_uuid;
use super::{Entry, Item};

/// The extension of the files that are read.
pub(crate) const SUFFIX: &str = ".list";

/// Maximum size of a file that is read, in bytes.
pub(crate) const MAX_BYTES: u64 = 1_000_000;

/// Formats the content of a file.
pub(crate) fn format(item: &Item) -> String {
    let line = |entry: &Entry| {
        // Readers split at white space, so a name must be exactly one word.
        let name = entry.name.replace(|c: char| c.is_whitespace() || c.is_control(), "_");
        let name = if name.is_empty() { "_" } else { &name };
        let role = if entry.coordinator { 'T' } else { 'F' };
        format!("{name} \t{:?} \t{} \t{role}\n", entry.member, entry.address_text())
    };
    item.entries.iter().map(line).collect()
}

/// Parses the file `key`, and adds a warning if it has malformed lines.
pub(crate) fn parse(key: &str, content: &[u8], warnings: &mut Vec<String>) -> Item {
    let mut entries = Vec::new();
    let mut first_malformed = None;
    for (line, number) in String::from_utf8_lossy(content).lines().zip(1..) {
        match parse_line(line) {
            Some(entry) => entries.push(entry),
            None if line.trim().is_empty() => {}
            None => first_malformed = first_malformed.or(Some(number)),
        }
    }
    warnings.extend(first_malformed.map(|number: usize| {
        format!("skipped line {number} of {key:?}: expected a name, a UUID, an address, and T or F")
    }));
    Item { key: key.to_owned(), entries }
}

/// Returns the item of a file that is not read because of `reason`, and adds a warning.
pub(crate) fn skip(key: &str, reason: &str, warnings: &mut Vec<String>) -> Item {
    warnings.push(format!("skipped {key:?}: {reason}"));
    Item { key: key.to_owned(), entries: Vec::new() }
}

fn parse_line(line: &str) -> Option<Entry> {
    // JGroups writes a name with spaces as it is, so the fields are taken from the end.
    let mut fields = line.split_ascii_whitespace().rev();
    let coordinator = match fields.next()? {
        "T" | "t" => true,
        "F" | "f" => false,
        _ => return None,
    };
    let address = Entry::parse_address(fields.next()?)?;
    let member = parse_uuid(fields.next()?)?;
    Some(Entry { member, name: fields.next_back()?.to_owned(), address, coordinator })
}
