//! Configuration source texts, spans within them, and the collection of diagnostics.

use crate::types::config_report::{Diagnostic, Excerpt, Location, Severity};
use regex_lite::Regex;
use rgroups_core::types::secret;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::LazyLock;

/// Maximum number of diagnostics kept.
const MAX_FINDINGS: usize = 500;

/// The format of a source, which determines how units are interpreted. Exact units have their
/// standard meaning (`1KiB` is 1,024 bytes), whereas JGroups reads `1KiB` as 1,000 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceFormat {
    /// XML. Units are interpreted as in JGroups.
    Xml,
    /// TOML. Units are exact.
    Toml,
    /// An override from the command line or the program. Units are exact.
    Define,
}

/// One source text.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) name: String,
    pub(super) text: String,
    pub(super) source_format: SourceFormat,
    /// The directory that is searched first for included files.
    pub(super) folder: Option<PathBuf>,
}

/// A byte range in a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    /// The index of the source in `Session::sources`.
    pub(super) source: usize,
    pub(super) start: usize,
    pub(super) end: usize,
}

/// A string with its source location.
#[derive(Clone, Debug)]
pub(super) struct Text {
    pub(super) text: String,
    pub(super) at: Span,
}

/// One attribute of a protocol.
#[derive(Clone, Debug)]
pub(super) struct Attribute {
    pub(super) name: Text,
    /// The value before property substitution.
    pub(super) value: Text,
}

/// A protocol element, or an element of its nested configuration.
#[derive(Clone, Debug)]
pub(super) struct Element {
    pub(super) name: Text,
    pub(super) attributes: Vec<Attribute>,
    pub(super) children: Vec<Element>,
}

impl Element {
    pub(super) fn attribute(&self, name: &str) -> Option<&Attribute> {
        self.attributes.iter().find(|a| a.name.text == name)
    }
}

/// The state of one load: the sources and the diagnostics reported so far.
#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) sources: Vec<Source>,
    findings: Vec<Diagnostic>,
}

/// The pattern of an attribute value. Text that directly follows the closing quote is part of a
/// value with an unescaped quote.
const VALUE: &str = r#"(?:"{3}(?s:.*?)"{3}|"(?:\\.|[^"])*"?|'[^']*'?)[^\s/>,}]*|[^\s{]\S*"#;
/// The pattern of the end of a name that suggests a secret, up to its value.
const SECRET_NAME: &str =
    r#"(?i)(?:(?:pas[sw]|pwd|secret|credential|auth_value)[\w.]*|key|token|url)"?\s*=\s*"#;

/// Masks the attribute values in `text`, without moving any line or column.
///
/// Any value may be a secret, because its attribute may be misspelled or unknown. Only one that
/// overlaps the bytes `faulty` remains, unless its name or its content suggests a secret. In a
/// `definition`, the value is the rest of the text.
fn masked(text: &str, definition: bool, faulty: Range<usize>) -> String {
    static PATTERNS: LazyLock<[[Regex; 2]; 2]> = LazyLock::new(|| {
        [VALUE, "(?s:.*)"].map(|value| {
            [r"=\s*", SECRET_NAME].map(|name| {
                Regex::new(&format!("{name}({value})")).expect("the pattern should be valid")
            })
        })
    });
    let [any_value, secret_value] = &PATTERNS[usize::from(definition)];
    let mut is_hidden = vec![false; text.len()];
    for value in any_value.captures_iter(text).filter_map(|found| found.get(1)) {
        if value.end() <= faulty.start || faulty.end <= value.start() {
            is_hidden[value.range()].fill(true);
        }
    }
    for value in secret_value.captures_iter(text).filter_map(|found| found.get(1)) {
        is_hidden[value.range()].fill(true);
    }
    // A comment may hold an earlier password.
    for (start, opening) in text.match_indices("<!--") {
        let body = start + opening.len();
        let length = text[body..].find("-->").unwrap_or(0);
        is_hidden[body..body + length].fill(true);
    }
    let mut result = String::new();
    for ((offset, _), c) in text.char_indices().zip(secret::mask(text).chars()) {
        result.push(if is_hidden[offset] && !matches!(c, '\n' | '"') { '*' } else { c });
    }
    result
}

/// Returns a value for a message, masked if it or the name of its attribute suggests a secret.
pub(super) fn quotable(attribute: &str, value: &str) -> String {
    let definition = masked(&format!("{attribute}={value}"), true, 0..usize::MAX);
    definition.chars().skip(attribute.chars().count() + 1).collect()
}

impl Session {
    /// Adds a source and returns its index.
    pub(super) fn add(&mut self, source: Source) -> usize {
        self.sources.push(source);
        self.sources.len() - 1
    }

    pub(super) fn error(
        &mut self,
        code: &'static str,
        at: Span,
        message: impl Into<String>,
    ) -> &mut Diagnostic {
        self.report(Severity::Error, code, Some(at), message.into())
    }

    pub(super) fn warn(
        &mut self,
        code: &'static str,
        at: Span,
        message: impl Into<String>,
    ) -> &mut Diagnostic {
        self.report(Severity::Warning, code, Some(at), message.into())
    }

    pub(super) fn note(
        &mut self,
        code: &'static str,
        at: Span,
        message: impl Into<String>,
    ) -> &mut Diagnostic {
        self.report(Severity::Note, code, Some(at), message.into())
    }

    /// Adds a diagnostic, and returns it so that the caller can attach a label or help text.
    pub(super) fn report(
        &mut self,
        severity: Severity,
        code: &'static str,
        at: Option<Span>,
        message: String,
    ) -> &mut Diagnostic {
        // The sort key: diagnostics without a location come last.
        let sort_key = at.map_or((usize::MAX, 0), |s| (s.source, s.start));
        let (location, excerpt) = at.map_or((None, None), |s| self.locate(s));
        // At the limit, keep the earliest diagnostics and overwrite the last one.
        self.findings.truncate(MAX_FINDINGS - 1);
        self.findings.push(Diagnostic {
            severity,
            code,
            jgrp: None,
            message,
            location,
            excerpt,
            label: String::new(),
            related_location: String::new(),
            help: Vec::new(),
            sort_key,
        });
        let last = self.findings.len() - 1;
        &mut self.findings[last]
    }

    pub(super) fn findings(&self) -> &[Diagnostic] {
        &self.findings
    }

    pub(super) fn into_findings(self) -> Vec<Diagnostic> {
        self.findings
    }

    /// Returns the 1-based line on which a span starts.
    pub(super) fn line(&self, at: Span) -> usize {
        let text = &self.sources[at.source].text;
        text.as_bytes()[..at.start].iter().filter(|b| **b == b'\n').count() + 1
    }

    /// Formats the origin of a span, such as `udp.xml:9`.
    pub(super) fn origin(&self, at: Span) -> String {
        let source = &self.sources[at.source];
        match source.source_format {
            SourceFormat::Xml | SourceFormat::Toml => format!("{}:{}", source.name, self.line(at)),
            SourceFormat::Define => {
                format!("{} {}", source.name, masked(&source.text, true, 0..usize::MAX))
            }
        }
    }

    /// Formats a reference to a related location, such as `(GMS is on line 18)`.
    ///
    /// Includes the file name if `other` is in a different source than `at`. Returns an empty
    /// string if both are on the same line.
    pub(super) fn related_location(&self, subject: &str, other: Span, at: Span) -> String {
        let line = self.line(other);
        if other.source == at.source && line == self.line(at) {
            String::new()
        } else if other.source == at.source {
            format!("   ({subject} is on line {line})")
        } else {
            format!("   ({subject} is in {}:{line})", self.sources[other.source].name)
        }
    }

    fn locate(&self, at: Span) -> (Option<Location>, Option<Excerpt>) {
        let source = &self.sources[at.source];
        let before = &source.text[..at.start];
        let line_start = before.rfind('\n').map_or(0, |i| i + 1);
        let rest = &source.text[line_start..];
        let line = rest.split('\n').next().unwrap_or(rest).trim_end_matches('\r');
        let column = source.text[line_start..at.start].chars().count() + 1;
        let end = at.end.clamp(at.start, line_start + line.len().max(at.start - line_start));
        let width = source.text[at.start..end].chars().count();
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        // A value may begin on an earlier line than it ends.
        let context =
            source.text[..line_start].rmatch_indices('\n').nth(4).map_or(0, |(i, _)| i + 1);
        let lines = &source.text[context..line_start + line.len()];
        let faulty = at.start - context..end - context;
        let lines = masked(lines, source.source_format == SourceFormat::Define, faulty);
        let line = lines.rsplit('\n').next().unwrap_or_default();
        let excerpt = Excerpt { line: line.chars().map(printable).collect(), width };
        let location = Location { file: source.name.clone(), line: self.line(at), column };
        (Some(location), Some(excerpt))
    }
}
