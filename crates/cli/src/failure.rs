//! Command errors and their rendering as text and JSON.

use rgroups::{ConfigError, ConfigReport, Diagnose, Diagnostic, Severity};
use serde_json::{Value, json};
use std::io::Write;

/// The error of a failed command, with its exit code.
#[derive(Debug)]
pub struct Failure {
    /// The process exit code.
    code: u8,
    /// The stable rgroups error code, such as `RG0301`.
    rg: Option<&'static str>,
    message: String,
    hint: Option<String>,
    /// All findings about a configuration; printed instead of the message.
    report: Option<ConfigReport>,
}

/// Converts a configuration finding to JSON.
pub(crate) fn finding(f: &Diagnostic) -> Value {
    let place = f.location();
    json!({
        "severity": f.severity().name(), "code": f.code(), "jgrp": f.jgrp(), "message": f.message(),
        "file": place.map(|p| p.file.as_str()), "line": place.map(|p| p.line),
        "column": place.map(|p| p.column), "help": f.help(),
    })
}

/// Converts an error of the library to a runtime failure.
impl<E: Diagnose> From<E> for Failure {
    fn from(e: E) -> Self {
        Self { rg: Some(e.code()), hint: e.hint(), ..Self::run(e.to_string()) }
    }
}

impl Failure {
    /// Creates a runtime failure (exit code 1).
    pub fn run(message: impl Into<String>) -> Self {
        Self { code: 1, rg: None, message: message.into(), hint: None, report: None }
    }

    /// Creates the failure of an `operation` whose channel has closed, naming an eviction if that
    /// is the cause (exit code 1).
    pub(crate) fn closed(ch: &rgroups::Channel, operation: &str) -> Self {
        match ch.evicted() {
            Some(evicted) => evicted.clone().into(),
            None => Self::run(format!("cannot {operation}: the channel closed")),
        }
    }

    /// Creates a usage error (exit code 2).
    pub fn usage(message: impl Into<String>) -> Self {
        Self { code: 2, ..Self::run(message) }
    }

    /// Creates an error for an invalid protocol or attribute (exit code 3).
    pub(crate) fn config(message: impl Into<String>) -> Self {
        Self { code: 3, ..Self::run(message) }
    }

    /// Converts a configuration error (exit code 3).
    pub fn config_error(e: &ConfigError) -> Self {
        let f = Self { code: 3, rg: Some(e.code()), hint: e.hint(), ..Self::run(e.to_string()) };
        match e {
            ConfigError::File(report) => {
                let first = report.findings().first();
                let message = first.map(|f| f.message().to_owned()).unwrap_or_default();
                let hint = first.and_then(|f| f.help().into_iter().next());
                Self { message, hint, report: Some((**report).clone()), ..f }
            }
            _ => f,
        }
    }

    /// Creates a failure to join the cluster (exit code 4).
    pub(crate) fn join(message: impl Into<String>) -> Self {
        Self { code: 4, ..Self::run(message) }
    }

    /// Overrides the exit code.
    pub(crate) fn with_exit_code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// Sets the stable error code of the underlying library error.
    pub(crate) fn coded(mut self, rg: &'static str) -> Self {
        self.rg = Some(rg);
        self
    }

    /// Prefixes the message with the object to which it refers.
    pub(crate) fn context(mut self, object: &str) -> Self {
        self.message = format!("{object}: {}", self.message);
        self
    }

    /// Adds a suggested remedy.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Returns the message without the code and hint.
    pub fn message(&self) -> &str {
        &self.message
    }

    pub(crate) fn exit_code(&self) -> u8 {
        self.code
    }

    /// Prints the failure to standard error and, with `--json`, as an object to standard output.
    pub fn report(&self, json: bool) {
        if json {
            let all = self.report.iter().flat_map(ConfigReport::findings);
            let jgrp = self.rg.and_then(rgroups::codes::find).and_then(|c| c.jgrp);
            let mut e = json!({"schema": 1, "error": {
                "code": self.rg, "jgrp": jgrp, "message": self.message, "hint": self.hint }});
            if self.report.is_some() {
                e["error"]["findings"] = all.map(finding).collect();
            }
            // Ignore a write error: the failure being reported may itself be that standard output
            // cannot be written.
            let _ = writeln!(std::io::stdout(), "{e}");
        }
        if crate::output::logs_diagnostics() {
            return tracing::error!(code = self.rg, hint = self.hint, "{}", self.message);
        }
        if let Some(report) = &self.report {
            // Only `config check` shows notes.
            let shown = report.findings().iter().filter(|f| f.severity() != Severity::Note);
            shown.for_each(|f| anstream::eprint!("{f}"));
            return;
        }
        match self.rg {
            Some(c) => anstream::eprintln!("error[{c}]: {}", self.message),
            None => anstream::eprintln!("error: {}", self.message),
        }
        if let Some(h) = &self.hint {
            anstream::eprintln!("  = {h}");
        }
    }
}
