//! Serializes a stack as XML or TOML, either from an effective configuration or from a parsed file.

use super::assemble::with_jgroups_defaults;
use super::load::ConfigLoader;
use super::source::{Attribute, Element, Session, SourceFormat};
use super::{Config, ignored_attributes, names, units};
use crate::types::error::ConfigError;
use rgroups_core::Endpoint;
use rgroups_core::plan::{DIAG_PREFIX, DiagConfig, ProtocolConfig};
use rgroups_core::types::attributes::{AttrInfo, AttrValue, Attributes, ByteSize};
use rgroups_core::types::secret::Secret;
use std::fmt::Write as _;
use std::net::SocketAddr;

/// A stack that can be written as [XML](StackFile::to_xml) or [TOML](StackFile::to_toml).
///
/// [`ConfigLoader::read`] creates one from a file, with includes expanded and `${...}` properties
/// left unsubstituted. [`Config::stack`] creates one from a configuration.
#[derive(Clone, Debug)]
pub struct StackFile {
    protocols: Vec<Entry>,
}

/// A protocol, or an element of a nested block.
#[derive(Clone, Debug)]
struct Entry {
    name: String,
    attributes: Vec<Written>,
    children: Vec<Entry>,
}

/// An attribute with its value in both formats.
#[derive(Clone, Debug)]
struct Written {
    name: String,
    xml: String,
    toml: String,
}

impl ConfigLoader {
    /// Parses a file or preset without building or validating a stack, for conversion to another
    /// format.
    pub fn read(&self, name: &str) -> Result<StackFile, ConfigError> {
        let (session, elements) = self.elements(name)?;
        let protocols = elements.iter().map(|e| entry(self, &session, e, true)).collect();
        Ok(StackFile { protocols })
    }
}

/// Converts a parsed element. `is_protocol` is false for the elements of a nested block.
fn entry(loader: &ConfigLoader, session: &Session, e: &Element, is_protocol: bool) -> Entry {
    let protocol = names::strip_package(&e.name.text);
    let written = |a: &Attribute| {
        let name =
            if is_protocol { ignored_attributes::jgroups_name(&a.name.text) } else { &a.name.text };
        let source_format = session.sources[a.value.at.source].source_format;
        let (xml, toml) =
            xml_and_toml_values(loader, kind(protocol, name), source_format, &a.value.text);
        Written { name: name.to_owned(), xml, toml }
    };
    Entry {
        name: if is_protocol { names::jgroups_name(protocol) } else { e.name.text.clone() },
        attributes: e.attributes.iter().map(written).collect(),
        children: e.children.iter().map(|c| entry(loader, session, c, false)).collect(),
    }
}

/// Returns the value kind of an attribute, if rgroups implements the attribute.
fn kind(protocol: &str, attribute: &str) -> Option<&'static str> {
    let config = crate::config::registry().get(protocol)?;
    let attributes = config.list();
    attributes.iter().find(|a| a.name == ignored_attributes::renamed(attribute)).map(|a| a.kind)
}

/// Returns a value as it must be written in XML and in TOML to keep the meaning that `text` has in
/// its `source_format`. The two can differ: `64KiB` is 64,000 bytes in XML, as in JGroups, but
/// 65,536 bytes in TOML.
fn xml_and_toml_values(
    loader: &ConfigLoader,
    kind: Option<&str>,
    source_format: SourceFormat,
    text: &str,
) -> (String, String) {
    let same = (text.to_owned(), text.to_owned());
    let (Some(kind), Some(value)) = (kind, loader.expand(text)) else { return same };
    match source_format {
        SourceFormat::Xml => match units::as_jgroups(kind, &value) {
            Some(m) if m.quirk.is_some() => (text.to_owned(), m.text),
            Some(_) | None => same,
        },
        SourceFormat::Toml | SourceFormat::Define => {
            let exact = ByteSize::parse(&value).filter(|_| kind == <ByteSize as AttrValue>::KIND);
            match (exact, units::as_jgroups(kind, &value)) {
                (Some(exact), Some(m)) if m.text != exact.show() => (exact.show(), text.to_owned()),
                _ => same,
            }
        }
    }
}

impl StackFile {
    /// Returns the stack as XML in the format of JGroups.
    #[must_use]
    pub fn to_xml(&self) -> String {
        let mut out = String::from("<config xmlns=\"urn:org:jgroups\">\n");
        for e in &self.protocols {
            write_xml(&mut out, e, 1);
        }
        out + "</config>\n"
    }

    /// Returns the stack as TOML. Nested blocks cannot be represented and are replaced by a
    /// comment.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut out = String::from("# Protocols are listed from the bottom up.\n");
        for e in &self.protocols {
            let name = names::strip_package(&e.name);
            // Writing to a `String` cannot fail.
            let _ = writeln!(out, "\n[[stack]]\nprotocol = {}", quoted(name));
            for a in &e.attributes {
                let _ = writeln!(out, "{} = {}", toml_key(&a.name), toml_value(&a.toml));
            }
            if let Some(c) = e.children.first() {
                let _ = writeln!(out, "# The block <{}> cannot be represented in TOML.", c.name);
            }
        }
        out
    }
}

fn write_xml(out: &mut String, e: &Entry, depth: usize) {
    let indent = "    ".repeat(depth);
    let _ = write!(out, "{indent}<{}", e.name);
    // Multiple attributes are aligned, one per line.
    let between = match e.attributes.len() {
        0 | 1 => " ".to_owned(),
        _ => format!("\n{indent} {}", " ".repeat(e.name.len() + 1)),
    };
    for (i, a) in e.attributes.iter().enumerate() {
        let space = if i == 0 { " " } else { &between };
        let _ = write!(out, "{space}{}=\"{}\"", a.name, xml_escaped(&a.xml));
    }
    if e.children.is_empty() {
        out.push_str("/>\n");
        return;
    }
    out.push_str(">\n");
    e.children.iter().for_each(|c| write_xml(out, c, depth + 1));
    let _ = writeln!(out, "{indent}</{}>", e.name);
}

fn xml_escaped(text: &str) -> String {
    let text = text.replace('\\', "\\\\").replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}

fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            c if c.is_control() => {
                let _ = write!(out, "\\u{:04x}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out + "\""
}

fn toml_key(name: &str) -> String {
    let bare = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if name.chars().all(bare) { name.to_owned() } else { quoted(name) }
}

/// Formats a TOML value. Numbers and booleans are not quoted.
fn toml_value(text: &str) -> String {
    let number = |t: &str| {
        let digits = |d: &str| !d.is_empty() && d.bytes().all(|b| b.is_ascii_digit());
        let whole = |d: &str| digits(d) && (d == "0" || !d.starts_with('0')) && d.len() < 18;
        match t.split_once('.') {
            Some((a, b)) => whole(a) && digits(b),
            None => whole(t),
        }
    };
    if matches!(text, "true" | "false") || number(text) { text.to_owned() } else { quoted(text) }
}

impl Config {
    /// Returns the effective stack: the protocols, and the attributes that differ from their
    /// defaults and are not derived from other attributes.
    #[must_use]
    ///
    /// Passwords and other secrets are omitted.
    pub fn stack(&self) -> StackFile {
        let protocols = self.plan.protocols.iter().map(|p| self.entry(p)).collect();
        StackFile { protocols }
    }

    fn entry(&self, config: &ProtocolConfig) -> Entry {
        let name = config.name();
        let default = crate::config::registry().get(name).map(with_jgroups_defaults);
        let mut attributes = Vec::new();
        for info in config.list() {
            let value = |c: &ProtocolConfig| c.show(info.name);
            let key = (name.to_owned(), info.name.to_owned());
            let derived = self.origins.get(&key).is_some_and(|o| o == "derived");
            if derived
                || info.kind == Secret::KIND
                || value(config) == default.as_ref().and_then(value)
            {
                continue;
            }
            let shown = value(config).unwrap_or_default();
            let xml = if info.kind == <Vec<Endpoint> as AttrValue>::KIND {
                bracketed(&shown)
            } else {
                shown.clone()
            };
            let written = ignored_attributes::jgroups_name(info.name).to_owned();
            attributes.push(Written { name: written, xml, toml: shown });
        }
        if let Some(id) = config.id().map(|id| id.0.to_string()) {
            attributes.push(Written { name: "id".to_owned(), xml: id.clone(), toml: id });
        }
        if config.transport().is_some() {
            attributes.extend(self.diagnostics());
        }
        Entry { name: names::jgroups_name(name), attributes, children: Vec::new() }
    }
}

impl Config {
    /// Returns the non-default `diag.*` attributes of the transport, except the passcode.
    fn diagnostics(&self) -> Vec<Written> {
        let (diag, default) = (&self.plan.diag, DiagConfig::default());
        let shown = |info: &AttrInfo| {
            let value =
                diag.show(info.name).filter(|v| Some(v) != default.show(info.name).as_ref());
            let value = value.filter(|_| info.kind != Secret::KIND)?;
            let name = format!("{DIAG_PREFIX}{}", info.name);
            Some(Written { name, xml: value.clone(), toml: value })
        };
        diag.list().iter().filter_map(shown).collect()
    }
}

/// Converts `10.0.0.1:7800` to the JGroups notation `10.0.0.1[7800]`.
fn bracketed(hosts: &str) -> String {
    let one = |h: &str| match h.parse::<SocketAddr>() {
        Ok(a) => format!("{}[{}]", a.ip(), a.port()),
        Err(_) => h
            .rsplit_once(':')
            .map_or_else(|| h.to_owned(), |(host, port)| format!("{host}[{port}]")),
    };
    hosts.split(',').map(one).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_preserves_unit_values() {
        let loader = ConfigLoader::new().without_environment();
        let size = Some(<ByteSize as AttrValue>::KIND);
        let both = |source_format, text| xml_and_toml_values(&loader, size, source_format, text);
        assert_eq!(both(SourceFormat::Xml, "64KiB"), ("64KiB".into(), "64000".into()));
        assert_eq!(both(SourceFormat::Xml, "64K"), ("64K".into(), "64K".into()));
        assert_eq!(both(SourceFormat::Xml, "${a:64K}"), ("${a:64K}".into(), "${a:64K}".into()));
        assert_eq!(both(SourceFormat::Toml, "64KiB"), ("65536".into(), "64KiB".into()));
    }

    #[test]
    fn toml_numbers_and_booleans_are_unquoted() {
        for (text, value) in [
            ("true", "true"),
            ("0.40", "0.40"),
            ("7800", "7800"),
            ("010", "\"010\""),
            ("4M", "\"4M\""),
            ("a\"b\\", "\"a\\\"b\\\\\""),
        ] {
            assert_eq!(toml_value(text), value);
        }
    }
}
