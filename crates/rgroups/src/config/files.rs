//! Locates and reads configuration files and their includes.

use super::property::{Properties, Unclosed};
use super::source::{Attribute, Element, Session, Source, SourceFormat, Span, Text};
use super::{nested, presets, toml, xml};
use rgroups_core::types::secret;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum size of a configuration file, in bytes.
const MAX_BYTES: u64 = 1 << 20;

/// Maximum nesting depth of includes.
const MAX_INCLUDES: usize = 8;

/// A reader that returns the protocol elements of a stack in order, with includes expanded.
pub(super) struct Files<'a> {
    pub(super) session: &'a mut Session,
    pub(super) properties: &'a Properties,
    /// The properties referenced so far.
    pub(super) referenced: BTreeSet<String>,
    /// The chain of files being read, outermost first.
    open: Vec<String>,
}

impl<'a> Files<'a> {
    pub(super) fn new(session: &'a mut Session, properties: &'a Properties) -> Self {
        Self { session, properties, referenced: BTreeSet::new(), open: Vec::new() }
    }

    /// Adds a file or preset to the sources, and returns its index.
    pub(super) fn open_named(&mut self, name: &str) -> Option<usize> {
        match find(name, None) {
            Ok(source) => Some(self.session.add(source)),
            Err(why) => {
                let finding = self.session.report(
                    crate::types::config_report::Severity::Error,
                    "RG0108",
                    None,
                    format!("cannot read configuration file {:?}: {why}", secret::mask(name)),
                );
                finding.jgrp = Some("JGRP000003");
                finding.help.push(format!("available presets: {}", presets::names().join(", ")));
                None
            }
        }
    }

    /// Returns the protocol elements of a source.
    pub(super) fn source(&mut self, source: usize) -> Option<Vec<Element>> {
        self.open.push(self.session.sources[source].name.clone());
        let root = match self.session.sources[source].source_format {
            SourceFormat::Toml => toml::parse(self.session, source),
            SourceFormat::Xml | SourceFormat::Define => xml::parse(self.session, source),
        };
        let all = match root {
            Some(root) if root.name.text.trim().eq_ignore_ascii_case("config") => {
                Some(self.expand_includes(root.children))
            }
            Some(root) => self.handle_other_root(root),
            None => {
                if !self.session.findings().iter().any(|f| f.sort_key.0 == source) {
                    let at = Span { source, start: 0, end: 0 };
                    let finding = self.session.error("RG0106", at, "missing <config> root element");
                    finding.jgrp = Some("JGRP000004");
                }
                None
            }
        };
        self.open.pop();
        all
    }

    /// Handles a file whose root element is not `<config>`.
    fn handle_other_root(&mut self, root: Element) -> Option<Vec<Element>> {
        if let Some(description) = nested::root(self.session, &root) {
            let message = format!("<{}> is not a protocol stack: {description}", root.name.text);
            self.session.error("RG0115", root.name.at, message);
            return None;
        }
        // An included file may consist of a single protocol element.
        if self.open.len() > 1 {
            return Some(vec![root]);
        }
        let message = format!("expected the root element <config>, found <{}>", root.name.text);
        self.session.error("RG0106", root.name.at, message).jgrp = Some("JGRP000004");
        None
    }

    /// Replaces each `<include>` element with the elements of the file that it names.
    fn expand_includes(&mut self, elements: Vec<Element>) -> Vec<Element> {
        let mut all = Vec::new();
        for e in elements {
            if e.name.text == "include" {
                all.extend(self.include(&e).unwrap_or_default());
            } else {
                all.push(e);
            }
        }
        all
    }

    fn include(&mut self, e: &Element) -> Option<Vec<Element>> {
        let Some(file) = e.attribute("file") else {
            let finding =
                self.session.error("RG0108", e.name.at, "<include> has no file attribute");
            finding.label = "write <include file=\"…\"/>".into();
            return None;
        };
        let at = file.value.at;
        self.referenced.extend(super::property::names(&file.value.text));
        let name = match self.properties.expand(&file.value.text) {
            Ok(expanded) => expanded.text,
            Err(Unclosed) => {
                self.session.error("RG0107", at, "unclosed \"${\" in the name of an included file");
                return None;
            }
        };
        let folder = self.session.sources[at.source].folder.clone();
        let source = match find(&name, folder.as_deref()) {
            Ok(source) => source,
            Err(why) => {
                let finding =
                    self.session.error("RG0108", at, format!("cannot include {name:?}: {why}"));
                finding.jgrp = Some("JGRP000003");
                finding.help.push(format!(
                    "searched this file's directory, the working directory and the presets ({})",
                    presets::names().join(", ")
                ));
                return None;
            }
        };
        if self.open.contains(&source.name) || self.open.len() > MAX_INCLUDES {
            let message = format!(
                "cannot include {}: includes are cyclic or nested too deeply: {}",
                source.name,
                self.open.join(" > ")
            );
            self.session.error("RG0108", at, message);
            return None;
        }
        let source = self.session.add(source);
        let mut elements = self.source(source)?;
        for attribute in e.attributes.iter().filter(|a| a.name.text != "file") {
            apply_include_attribute(&mut elements, attribute);
        }
        Some(elements)
    }
}

/// Applies an attribute of `<include>` to every included protocol that has this attribute. If none
/// has it, adds it to the first protocol, where it is later reported as unknown.
fn apply_include_attribute(elements: &mut [Element], attribute: &Attribute) {
    let name = &attribute.name.text;
    let has_attribute = |e: &Element| {
        e.attribute(name).is_some() || {
            let protocol = super::names::strip_package(&e.name.text);
            let local_name = super::ignored_attributes::renamed(name);
            let read = crate::config::registry()
                .get(protocol)
                .is_some_and(|c| c.show(local_name).is_some());
            read || super::ignored_attributes::find(protocol, name).is_some()
        }
    };
    let mut known: Vec<usize> =
        (0..elements.len()).filter(|i| has_attribute(&elements[*i])).collect();
    if known.is_empty() && !elements.is_empty() {
        known.push(0);
    }
    for i in known {
        let attributes = &mut elements[i].attributes;
        match attributes.iter_mut().find(|a| a.name.text == *name) {
            Some(old) => *old = attribute.clone(),
            None => attributes.push(attribute.clone()),
        }
    }
}

/// Looks for `name` next to the including file, then as given, then among the presets.
pub(super) fn find(name: &str, folder: Option<&Path>) -> Result<Source, String> {
    let path = Path::new(name);
    let sibling_path = folder.map(|f| f.join(path));
    let candidates = sibling_path.into_iter().chain([path.to_path_buf()]);
    let mut why = None;
    // A directory of the same name does not shadow a preset.
    for path in candidates.filter(|p| !p.is_dir()) {
        match read(&path) {
            Ok(text) => {
                let folder = path.parent().map(Path::to_path_buf);
                return Ok(source(path.display().to_string(), text, folder));
            }
            Err(e) => why = why.or(Some((e, path.exists()))),
        }
    }
    match presets::text(name) {
        // Do not fall back to a preset if the file exists but is unreadable.
        Some((file, text)) if !matches!(why, Some((_, true))) => {
            Ok(source(file.to_owned(), text.to_owned(), None))
        }
        Some(_) | None => Err(why.map_or_else(|| "no such file".to_owned(), |(e, _)| e)),
    }
}

fn source(name: String, text: String, folder: Option<PathBuf>) -> Source {
    let source_format = if name.to_ascii_lowercase().ends_with(".toml") {
        SourceFormat::Toml
    } else {
        SourceFormat::Xml
    };
    Source { name, text, source_format, folder }
}

fn read(path: &Path) -> Result<String, String> {
    let file = std::fs::File::open(path).map_err(|e| e.to_string())?;
    let mut bytes = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(|e| e.to_string())?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(format!("the file is larger than {MAX_BYTES} bytes"));
    }
    String::from_utf8(bytes)
        .map_err(|e| format!("the file is not valid UTF-8 ({})", e.utf8_error()))
}

/// Creates a source from in-memory text.
pub(super) fn inline(text: &str, source_format: SourceFormat) -> Source {
    let name = match source_format {
        SourceFormat::Toml => "<toml>",
        SourceFormat::Xml | SourceFormat::Define => "<xml>",
    };
    Source { name: name.to_owned(), text: text.to_owned(), source_format, folder: None }
}

/// Adds a command-line override as a source. Returns its name and value with their spans.
pub(super) fn definition(session: &mut Session, name: &str, value: &str) -> (Text, Text) {
    let text = format!("{name}={value}");
    let end = text.len();
    let split = name.len();
    let source = session.add(Source {
        name: "-D".to_owned(),
        text,
        source_format: SourceFormat::Define,
        folder: None,
    });
    let piece = |t: &str, start, end| Text { text: t.to_owned(), at: Span { source, start, end } };
    (piece(name, 0, split), piece(value, split + 1, end))
}
