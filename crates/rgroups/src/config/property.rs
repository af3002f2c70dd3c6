//! Property substitution in attribute values.
//!
//! `${first,second:default}` expands to the value of the first name that is set, or else to the
//! default. Explicit definitions take precedence over environment variables.

use std::collections::BTreeMap;

/// Maximum nesting depth of properties inside defaults.
const MAX_DEPTH: usize = 16;

/// The sources of property values: explicit definitions and, optionally, the environment.
#[derive(Clone, Debug, Default)]
pub(super) struct Properties {
    defined: BTreeMap<String, String>,
    environment: bool,
}

/// The result of property substitution.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Expanded {
    pub(super) text: String,
    /// The origins of the substituted values, such as `-D jgroups.bind_addr`.
    pub(super) from: Vec<String>,
    /// Properties that have neither a value nor a default.
    pub(super) missing: Vec<String>,
}

/// The error for a `${` without a matching `}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unclosed;

impl Properties {
    pub(super) fn new(environment: bool) -> Self {
        Self { defined: BTreeMap::new(), environment }
    }

    pub(super) fn ignore_environment(&mut self) {
        self.environment = false;
    }

    pub(super) fn define(&mut self, name: &str, value: &str) {
        self.defined.insert(name.to_owned(), value.to_owned());
    }

    /// Returns the names of the explicitly defined properties.
    pub(super) fn defined(&self) -> impl Iterator<Item = &str> {
        self.defined.keys().map(String::as_str)
    }

    /// Returns the value of a property and a description of its origin.
    pub(super) fn get(&self, name: &str) -> Option<(String, String)> {
        if let Some(v) = self.defined.get(name) {
            return Some((v.clone(), format!("-D {name}")));
        }
        // An environment variable name cannot be empty or contain `=` or NUL.
        let use_environment = self.environment && !name.is_empty() && !name.contains(['=', '\0']);
        let value = use_environment.then(|| std::env::var(name).ok()).flatten()?;
        Some((value, format!("the environment variable {name}")))
    }

    /// Substitutes the properties in `text`.
    pub(super) fn expand(&self, text: &str) -> Result<Expanded, Unclosed> {
        let mut out = Expanded::default();
        self.expand_into(text, &mut out, 0)?;
        Ok(out)
    }

    fn expand_into(&self, text: &str, out: &mut Expanded, depth: usize) -> Result<(), Unclosed> {
        let mut rest = text;
        while let Some(at) = rest.find("${") {
            out.text.push_str(&rest[..at]);
            let inner = &rest[at + 2..];
            let end = closing(inner).ok_or(Unclosed)?;
            self.property(&inner[..end], out, depth)?;
            rest = &inner[end + 1..];
        }
        out.text.push_str(rest);
        Ok(())
    }

    /// Expands one property. `inner` is the text between its `${` and `}`.
    fn property(&self, inner: &str, out: &mut Expanded, depth: usize) -> Result<(), Unclosed> {
        let (names, default) = match inner.split_once(':') {
            Some((names, default)) => (names, Some(default.trim())),
            None => (inner, None),
        };
        let found = names.split(',').find_map(|n| self.get(n.trim()));
        match (found, default) {
            (Some((value, from)), _) => {
                out.text.push_str(&value);
                out.from.push(from);
            }
            (None, Some(default)) if depth < MAX_DEPTH => {
                self.expand_into(default, out, depth + 1)?;
            }
            (None, Some(default)) => out.text.push_str(default),
            (None, None) => out.missing.push(names.trim().to_owned()),
        }
        Ok(())
    }
}

/// Returns the names of all properties in `text`, including those nested in defaults.
pub(super) fn names(text: &str) -> Vec<String> {
    let mut all = Vec::new();
    for piece in text.split("${").skip(1) {
        let end = piece.find([':', '}']).unwrap_or(piece.len());
        all.extend(piece[..end].split(',').map(|n| n.trim().to_owned()));
    }
    all
}

/// Returns the offset of the `}` that closes a property. `inner` is the text after its `${`.
fn closing(inner: &str) -> Option<usize> {
    let (mut depth, mut dollar) = (0usize, false);
    for (i, c) in inner.char_indices() {
        match c {
            '{' if dollar => depth += 1,
            '}' if depth == 0 => return Some(i),
            '}' => depth -= 1,
            _ => {}
        }
        dollar = c == '$';
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Expanded {
        let mut p = Properties::new(false);
        p.define("a", "1");
        p.define("b", "2");
        p.expand(text).expect("closed")
    }

    #[test]
    fn first_defined_name_wins_over_default() {
        assert_eq!(expand("${x,b,a:9}").text, "2");
        assert_eq!(expand("${x,y: 9 }").text, "9");
        assert_eq!(expand("<${a}-${b}>").text, "<1-2>");
        assert_eq!(expand("$a {b} 5$").text, "$a {b} 5$");
    }

    #[test]
    fn defaults_may_contain_properties_and_colons() {
        assert_eq!(expand("${x:${y:${b:3}}}").text, "2");
        assert_eq!(
            expand("${x:match-interface:eth0,fd00::1}").text,
            "match-interface:eth0,fd00::1"
        );
    }

    #[test]
    fn undefined_properties_are_reported() {
        let e = expand("${x,y}");
        assert_eq!((e.text.as_str(), e.missing), ("", vec!["x,y".to_owned()]));
        assert_eq!(expand("${x:}"), Expanded::default());
    }

    #[test]
    fn property_origin_is_recorded() {
        assert_eq!(expand("${b}").from, ["-D b"]);
    }

    #[test]
    fn unclosed_property_is_an_error() {
        assert_eq!(Properties::default().expand("${a"), Err(Unclosed));
        assert_eq!(Properties::default().expand("${a:${b}"), Err(Unclosed));
    }

    #[test]
    fn names_include_nested_properties() {
        assert_eq!(names("${a,b:${c}}${d:1}"), ["a", "b", "c", "d"]);
    }
}
