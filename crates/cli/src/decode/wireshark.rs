//! `decode --wireshark`: generates a Lua dissector from the tables in `rgroups-wire` (protocol ids,
//! header classes and layouts, message types, flags), so that none of them is duplicated here.

use rgroups_wire::header::class;
use rgroups_wire::layout::{Field, FieldEncoding, LAYOUTS, Presence, ValueNames};
use rgroups_wire::{Body, Flags, ProtId, Version};
use std::fmt::Write;

/// The table-independent part of the dissector: its parsing and display code.
const TEMPLATE: &str = include_str!("jgroups.lua");
const PLACEHOLDER: &str = "--@TABLES@\n";

/// Returns the dissector's source code.
pub(crate) fn script() -> String {
    TEMPLATE.replacen(PLACEHOLDER, &tables(), 1)
}

fn tables() -> String {
    let mut t = format!("local VERSION = 0x{:04x}\n", Version::CURRENT.0);
    let protocols = ProtId::ALL.iter().map(|p| (i64::from(p.0), p.name().unwrap_or("?")));
    table(&mut t, "PROTOCOLS", protocols);
    table(&mut t, "CLASSES", class::ALL.iter().map(|(n, name)| (i64::from(*n), *name)));
    table(&mut t, "TYPES", Body::TYPES.iter().copied());
    t.push_str("local FLAGS = {\n");
    for (name, flag) in Flags::all().iter_names() {
        line(&mut t, format_args!("  {{ 0x{:04x}, \"{name}\" }},", flag.bits()));
    }
    t.push_str("}\nlocal LAYOUTS = {\n");
    for layout in LAYOUTS {
        line(&mut t, format_args!("  [{}] = {{", layout.magic));
        for f in layout.fields {
            line(&mut t, format_args!("    {{ {} }},", field(f)));
        }
        t.push_str("  },\n");
    }
    t.push_str("}\n");
    t
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a String cannot fail.
    let _ = writeln!(out, "{text}");
}

fn table<'a>(out: &mut String, name: &str, entries: impl Iterator<Item = (i64, &'a str)>) {
    line(out, format_args!("local {name} = {{"));
    for (n, text) in entries {
        line(out, format_args!("  [{n}] = \"{text}\","));
    }
    out.push_str("}\n");
}

fn field(f: &Field) -> String {
    let mut text = format!("name = \"{}\", form = \"{}\"", f.name, form(&f.form));
    match &f.form {
        FieldEncoding::U8(names) | FieldEncoding::U16(names) if !names.is_empty() => {
            text += &format!(", names = {{ {} }}", entries(names));
        }
        FieldEncoding::Opt(inner) => text += &format!(", of = \"{}\"", form(inner)),
        FieldEncoding::List(inner) => {
            let inner: Vec<String> = inner.iter().map(|i| format!("\"{}\"", form(i))).collect();
            text += &format!(", of = {{ {} }}", inner.join(", "));
        }
        _ => {}
    }
    match f.when {
        Presence::Always => {}
        Presence::Kind(kinds) => {
            let kinds: Vec<String> = kinds.iter().map(|k| format!("[{k}] = true")).collect();
            text += &format!(", kinds = {{ {} }}", kinds.join(", "));
        }
        Presence::Bit(bit) => text += &format!(", bit = {bit}"),
    }
    text
}

fn entries(names: ValueNames) -> String {
    names.iter().map(|(n, name)| format!("[{n}] = \"{name}\"")).collect::<Vec<_>>().join(", ")
}

/// Returns the name of the Lua function that reads a field with this encoding.
///
/// The abbreviated names are JGroups encodings: `Cint` and `Clong` are variable-length
/// ("compressed") 32-bit and 64-bit integers, `Astr` is a byte string with a 16-bit length
/// prefix, and `Counted` is a byte array with a 32-bit length prefix. `Str` and `Buf` are a
/// nullable string and a nullable byte array.
fn form(f: &FieldEncoding) -> &'static str {
    match f {
        FieldEncoding::U8(_) => "u8",
        FieldEncoding::U16(_) => "u16",
        FieldEncoding::I32 => "i32",
        FieldEncoding::I64 => "i64",
        FieldEncoding::Bool => "bool",
        FieldEncoding::Cint => "cint",
        FieldEncoding::Clong => "clong",
        FieldEncoding::Str => "str",
        FieldEncoding::Astr => "astr",
        FieldEncoding::Buf => "buf",
        FieldEncoding::Counted => "counted",
        FieldEncoding::Addr => "addr",
        FieldEncoding::Addrs => "addrs",
        FieldEncoding::IpBody => "ip",
        FieldEncoding::ViewId => "viewid",
        FieldEncoding::MergeId => "mergeid",
        FieldEncoding::Digest => "digest",
        FieldEncoding::Token => "token",
        FieldEncoding::Headers => "headers",
        FieldEncoding::Opt(_) => "opt",
        FieldEncoding::List(_) => "list",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_contains_every_wire_id() {
        let script = script();
        for p in ProtId::ALL {
            let name = p.name().expect("it has a name");
            assert!(script.contains(&format!("  [{}] = \"{name}\",\n", p.0)), "{name}");
        }
        for (magic, name) in class::ALL {
            assert!(script.contains(&format!("  [{magic}] = \"{name}\",\n")), "{name}");
            assert!(script.contains(&format!("  [{magic}] = {{\n")), "layout of {name}");
        }
        assert!(!script.contains("@TABLES@"));
    }

    #[test]
    fn every_form_has_a_reader() {
        let script = script();
        let forms = LAYOUTS.iter().flat_map(|l| l.fields).map(|f| form(&f.form));
        for name in forms.filter(|f| !["opt", "list"].contains(f)) {
            assert!(script.contains(&format!("function read.{name}(r)")), "{name}");
        }
    }
}
