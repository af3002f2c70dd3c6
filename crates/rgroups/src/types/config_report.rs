//! Diagnostics from loading a configuration. All problems are reported together, each with its
//! location and a suggested fix.

use std::fmt;

/// The severity of a [`Diagnostic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// The configuration cannot be used.
    Error,
    /// The configuration is usable, but probably does not behave as intended.
    Warning,
    /// An informational message.
    Note,
}

impl Severity {
    /// Returns `error`, `warning` or `note`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }
}

/// A position in a configuration source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The file name as given, or `-D` for a definition on the command line.
    pub file: String,
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// The source line that a diagnostic refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Excerpt {
    /// The text of the line, safe to print.
    pub(crate) line: String,
    /// The number of underlined characters.
    pub(crate) width: usize,
}

/// An error, warning or note about a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    pub(crate) severity: Severity,
    pub(crate) code: &'static str,
    /// The equivalent JGroups message code.
    pub(crate) jgrp: Option<&'static str>,
    pub(crate) message: String,
    pub(crate) location: Option<Location>,
    pub(crate) excerpt: Option<Excerpt>,
    /// The text printed after the underlined part of the excerpt.
    pub(crate) label: String,
    /// The text printed after the location.
    pub(crate) related_location: String,
    pub(crate) help: Vec<String>,
    /// The sort key among diagnostics of the same severity.
    pub(crate) sort_key: (usize, usize),
}

impl Diagnostic {
    /// Returns the severity.
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.severity
    }

    /// Returns the stable [code](crate::codes), such as `RG0101`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        self.code
    }

    /// Returns the equivalent JGroups message code, if there is one.
    #[must_use]
    #[cfg(feature = "unstable")]
    pub fn jgrp(&self) -> Option<&'static str> {
        self.jgrp
    }

    /// Returns a one-sentence description.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the source location, if there is one.
    #[must_use]
    #[cfg(feature = "unstable")]
    pub fn location(&self) -> Option<&Location> {
        self.location.as_ref()
    }

    /// Returns suggested fixes and pointers to further information.
    #[must_use]
    #[cfg(feature = "unstable")]
    pub fn help(&self) -> Vec<String> {
        let label = Some(self.label.clone()).filter(|l| !l.is_empty());
        label.into_iter().chain(self.help.iter().cloned()).collect()
    }

    /// Formats the message and its location on one line, for logging.
    #[must_use]
    pub fn one_line(&self) -> String {
        match &self.location {
            Some(location) => format!("{} ({location})", self.message),
            None => self.message.clone(),
        }
    }

    /// Writes an error or warning with its source line, or a note on a single line.
    fn write(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = format!("{}[{}]: {}", self.severity.name(), self.code, self.message);
        let Some(location) = &self.location else {
            writeln!(f, "{head}")?;
            return self.write_help(f, 2);
        };
        if self.severity == Severity::Note {
            return writeln!(f, "{head} ({location})");
        }
        writeln!(f, "{head}")?;
        let number = location.line.to_string();
        let w = number.len().max(2);
        writeln!(f, "{:w$}--> {location}{}", "", self.related_location)?;
        if let Some(e) = &self.excerpt {
            let (indent, marks) = (" ".repeat(location.column - 1), "^".repeat(e.width.max(1)));
            writeln!(f, "{:w$} |", "")?;
            writeln!(f, "{number:>w$} | {}", e.line)?;
            writeln!(f, "{:w$} | {}", "", format!("{indent}{marks} {}", self.label).trim_end())?;
        }
        self.write_help(f, w)
    }

    fn write_help(&self, f: &mut fmt::Formatter<'_>, w: usize) -> fmt::Result {
        let without_excerpt =
            (self.excerpt.is_none() && !self.label.is_empty()).then(|| self.label.clone());
        let mut lines: Vec<String> =
            without_excerpt.into_iter().chain(self.help.iter().cloned()).collect();
        if let Some(jgrp) = self.jgrp {
            match lines.last_mut() {
                Some(last) => *last = format!("{last}  [{jgrp}]"),
                None => lines.push(format!("[{jgrp}]")),
            }
        }
        lines.iter().try_for_each(|l| writeln!(f, "{:w$} = {l}", ""))
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f)
    }
}

/// All diagnostics for a configuration, sorted by severity (errors first) and then by source order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigReport {
    findings: Vec<Diagnostic>,
}

impl ConfigReport {
    pub(crate) fn new(mut findings: Vec<Diagnostic>) -> Self {
        findings.sort_by_key(|f| (f.severity, f.sort_key));
        findings.dedup();
        Self { findings }
    }

    /// Returns all diagnostics.
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn findings(&self) -> &[Diagnostic] {
        &self.findings
    }

    /// Returns the number of diagnostics with the given severity.
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn count(&self, severity: Severity) -> usize {
        self.findings.iter().filter(|f| f.severity == severity).count()
    }

    /// Returns `true` if the report contains an error, which makes the configuration unusable.
    #[must_use]
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) fn is_refused(&self) -> bool {
        self.count(Severity::Error) > 0
    }
}

impl fmt::Display for ConfigReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.findings.iter().try_for_each(|x| write!(f, "{x}"))
    }
}
