//! An XML parser that records source spans and accepts the same dialect as JGroups.
//!
//! Comments may nest and may appear between attributes, `/ >` closes an element, and a backslash
//! escapes the next character. The parser recovers from errors where it can, so that one run
//! reports all of them.

use super::source::{Attribute, Element, Session, Span, Text};
use rgroups_core::types::attributes::nearest;

/// Maximum nesting depth of elements.
const MAX_DEPTH: usize = 32;

/// Parses a source and returns its root element.
pub(super) fn parse(session: &mut Session, source: usize) -> Option<Element> {
    let text = session.sources[source].text.clone();
    let mut reader = Reader {
        text: &text,
        pos: 0,
        source,
        session,
        open: Vec::new(),
        root: None,
        unbalanced: false,
    };
    reader.document();
    reader.root
}

struct Reader<'a> {
    text: &'a str,
    pos: usize,
    source: usize,
    session: &'a mut Session,
    /// Elements that are not closed yet, outermost first.
    open: Vec<Element>,
    root: Option<Element>,
    /// Whether end tags can no longer be matched, because an unterminated comment consumed the rest
    /// of the text or the nesting is too deep. Suppresses follow-up errors.
    unbalanced: bool,
}

/// The terminator of a start tag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// `>`: children follow.
    Open,
    /// `/>`: the element is empty.
    Complete,
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.pos..]
    }

    fn span(&self, start: usize, end: usize) -> Span {
        Span { source: self.source, start, end }
    }

    fn document(&mut self) {
        if self.rest().starts_with('\u{feff}') {
            self.pos += '\u{feff}'.len_utf8();
        }
        while let Some(at) = self.rest().find('<') {
            self.stray_text(at);
            self.pos += at;
            let rest = self.rest();
            if rest.starts_with("<!--") {
                self.comment();
            } else if rest.starts_with("<?") {
                self.skip_past("?>");
            } else if rest.starts_with("<![CDATA[") {
                self.skip_past("]]>");
            } else if rest.starts_with("<!") {
                self.skip_past(">");
            } else if rest.starts_with("</") {
                self.close();
            } else {
                self.start();
            }
        }
        self.stray_text(self.rest().len());
        while let Some(element) = self.open.pop() {
            if !self.unbalanced {
                let at = element.name.at;
                let message = format!("unclosed element <{}>", element.name.text);
                self.session.error("RG0106", at, message).label =
                    format!("add </{}>, or end the tag with />", element.name.text);
            }
            self.add(element);
        }
    }

    /// Warns if the next `len` bytes, which lie between tags, are not all whitespace.
    fn stray_text(&mut self, len: usize) {
        let piece = &self.text[self.pos..self.pos + len];
        let trimmed = piece.trim();
        if trimmed.is_empty() {
            return;
        }
        let start = self.pos + piece.find(trimmed).unwrap_or(0);
        let at = self.span(start, start + trimmed.len());
        self.session.warn("RG0106", at, "text between elements is ignored");
    }

    fn skip_past(&mut self, end: &str) {
        self.pos = self.rest().find(end).map_or(self.text.len(), |i| self.pos + i + end.len());
    }

    /// Skips a comment. Comments nest, as in JGroups.
    fn comment(&mut self) {
        let start = self.pos;
        let mut depth = 0usize;
        loop {
            let rest = self.rest();
            if rest.starts_with("<!--") {
                depth += 1;
                self.pos += 4;
            } else if rest.starts_with("-->") {
                depth -= 1;
                self.pos += 3;
                if depth == 0 {
                    return;
                }
            } else if let Some(c) = rest.chars().next() {
                self.pos += c.len_utf8();
            } else {
                let at = self.span(start, start + 4);
                self.session.error("RG0106", at, "unterminated comment").label =
                    "missing -->".into();
                self.unbalanced = true;
                return;
            }
        }
    }

    /// Skips whitespace and comments.
    fn whitespace(&mut self) {
        loop {
            let rest = self.rest();
            self.pos += rest.len() - rest.trim_start().len();
            if !self.rest().starts_with("<!--") {
                return;
            }
            self.comment();
        }
    }

    /// Parses an end tag.
    fn close(&mut self) {
        let start = self.pos;
        let end = self.rest().find('>').map_or(self.text.len(), |i| self.pos + i);
        let name = self.text[start + 2..end].trim();
        self.pos = (end + 1).min(self.text.len());
        let at = self.span(start, self.pos);
        if self.open.last().is_some_and(|e| e.name.text == name) {
            if let Some(element) = self.open.pop() {
                self.add(element);
            }
            return;
        }
        if self.unbalanced {
            return;
        }
        let message = match self.open.last() {
            Some(inner) => format!("expected </{}>, found </{name}>", inner.name.text),
            None => format!("</{name}> has no matching start tag"),
        };
        let other = self.open.last().map(|e| (e.name.text.clone(), e.name.at));
        let related_location = other.map_or_else(String::new, |(n, o)| {
            self.session.related_location(&format!("<{n}>"), o, at)
        });
        let finding = self.session.error("RG0106", at, message);
        finding.related_location = related_location;
        finding.jgrp = Some("JGRP000004");
        let inner = self.open.last().map(|e| e.name.text.as_str());
        if let Some(intended) = nearest(name, inner.into_iter()) {
            finding.label = format!("did you mean </{intended}>?");
            if let Some(element) = self.open.pop() {
                self.add(element);
            }
            return;
        }
        // If an enclosing element has this name, close all elements up to and including it.
        if self.open.iter().any(|e| e.name.text == name) {
            while let Some(element) = self.open.pop() {
                let found = element.name.text == name;
                self.add(element);
                if found {
                    break;
                }
            }
        }
    }

    /// Parses a start tag and its attributes.
    fn start(&mut self) {
        let tag = self.pos;
        self.pos += 1;
        let name = self.word();
        if name.text.is_empty() {
            let at = self.span(tag, tag + 1);
            self.session.error("RG0106", at, "expected an element name after '<'");
            return;
        }
        let mut element = Element { name, attributes: Vec::new(), children: Vec::new() };
        let end = self.attributes(&mut element);
        let too_deep = self.open.len() >= MAX_DEPTH;
        if too_deep && !self.unbalanced {
            // Deeper elements are flattened to this level, and their end tags are not reported.
            self.unbalanced = true;
            let at = element.name.at;
            self.session.error(
                "RG0106",
                at,
                format!("elements are nested more than {MAX_DEPTH} deep"),
            );
        }
        if end == End::Complete || too_deep {
            self.add(element);
        } else {
            self.open.push(element);
        }
    }

    /// Reads a name, up to whitespace or a delimiter.
    fn word(&mut self) -> Text {
        let start = self.pos;
        let stop = |c: char| c.is_whitespace() || matches!(c, '<' | '>' | '/' | '=' | '"' | '\'');
        let len = self.rest().find(stop).unwrap_or(self.rest().len());
        self.pos += len;
        Text { text: self.text[start..self.pos].to_owned(), at: self.span(start, self.pos) }
    }

    fn attributes(&mut self, element: &mut Element) -> End {
        loop {
            self.whitespace();
            let rest = self.rest();
            if rest.starts_with('>') {
                self.pos += 1;
                return End::Open;
            }
            if let Some(after) = rest.strip_prefix('/') {
                let whitespace = after.len() - after.trim_start().len();
                if after.trim_start().starts_with('>') {
                    self.pos += 1 + whitespace + 1;
                    return End::Complete;
                }
                let at = self.span(self.pos, self.pos + 1);
                self.session.error("RG0106", at, "expected '>' after '/'");
                self.pos += 1;
                continue;
            }
            if rest.is_empty() || rest.starts_with('<') {
                let at = element.name.at;
                let message = format!("unterminated start tag <{}>", element.name.text);
                let finding = self.session.error("RG0106", at, message);
                finding.label = "missing /> or >".into();
                finding.jgrp = Some("JGRP000004");
                return End::Complete;
            }
            if rest.starts_with(['=', '"', '\'']) {
                let at = self.span(self.pos, self.pos + 1);
                self.session.error("RG0106", at, "expected an attribute name");
                let next = self.rest().find([' ', '\n', '\t', '>', '<']);
                self.pos = next.map_or(self.text.len(), |i| self.pos + i);
                continue;
            }
            self.attribute(element);
        }
    }

    fn attribute(&mut self, element: &mut Element) {
        let name = self.word();
        self.whitespace();
        if !self.rest().starts_with('=') {
            // The text is not shown, because it may be the rest of a password.
            if self.text[..name.at.start].ends_with(['"', '\'']) {
                let finding =
                    self.session.error("RG0106", name.at, "unexpected text after a value");
                finding.label = "write a quote inside a value as &quot; or &apos;".into();
                return;
            }
            let message = format!("attribute {} has no value", name.text);
            self.session.error("RG0106", name.at, message).label =
                format!("write {}=\"…\"", name.text);
            return;
        }
        self.pos += 1;
        self.whitespace();
        let Some(value) = self.value(&name) else { return };
        if name.text.starts_with("xmlns") || name.text.starts_with("xsi:") {
            return;
        }
        if let Some(first) = element.attribute(&name.text) {
            let first = first.name.at;
            let related_location =
                self.session.related_location("the first occurrence", first, name.at);
            let message = format!("duplicate attribute {} in <{}>", name.text, element.name.text);
            let finding = self.session.error("RG0106", name.at, message);
            finding.related_location = related_location;
            finding.label = "remove one of them".into();
            return;
        }
        element.attributes.push(Attribute { name, value });
    }

    fn value(&mut self, name: &Text) -> Option<Text> {
        let start = self.pos;
        let Some(quote) = self.rest().chars().next().filter(|c| matches!(c, '"' | '\'')) else {
            let stop = |c: char| c.is_whitespace() || matches!(c, '<' | '>' | '/');
            let len = self.rest().find(stop).unwrap_or(self.rest().len());
            self.pos += len;
            let at = if len == 0 { name.at } else { self.span(start, self.pos) };
            let message = format!("the value of {} must be quoted", name.text);
            let value = super::source::quotable(&name.text, &self.text[start..self.pos]);
            self.session.error("RG0106", at, message).label =
                format!("write {}=\"{value}\"", name.text);
            return None;
        };
        let inside = start + 1;
        let (mut text, mut dropped, mut chars) =
            (String::new(), false, self.text[inside..].char_indices());
        while let Some((i, c)) = chars.next() {
            match c {
                '\\' => {
                    dropped = true;
                    text.extend(chars.next().map(|(_, c)| c));
                }
                '<' => {
                    // A tag has whitespace before its first quote. Anything else is the rest of the
                    // value, which may be a password and must not be reported as an element.
                    let rest = self.text[inside + i..].split_once(quote).map(|(rest, _)| rest);
                    let Some(rest) = rest.filter(|rest| !rest.contains(char::is_whitespace)) else {
                        break;
                    };
                    self.pos = inside + i + rest.len() + 1;
                    let message = format!("the value of {} contains '<'", name.text);
                    self.session.error("RG0106", name.at, message).label =
                        "write it as &lt;".into();
                    return None;
                }
                c if c == quote => {
                    let end = inside + i;
                    let raw = &self.text[inside..end];
                    // The closing quote is missing, and the quote found here opens the value of an
                    // attribute on a later line, as in `a="1` followed by `b="2"`.
                    if raw.contains('\n') && raw.trim_end().ends_with('=') {
                        break;
                    }
                    self.pos = end + 1;
                    let at = self.span(inside, end);
                    if dropped {
                        let finding = self.session.warn(
                            "RG0110",
                            at,
                            "backslashes in XML values are removed, as in JGroups",
                        );
                        finding.help.push("use a TOML file to keep them".into());
                    }
                    return Some(Text { text: unescaped(&text), at });
                }
                c => text.push(c),
            }
        }
        let at = self.span(start, start + 1);
        let message = format!("the value of {} has no closing quote", name.text);
        self.session.error("RG0106", at, message).label = "opened here".into();
        // Resume at a trailing `>` or `/>` on this line, which most likely ends the tag.
        let len = self.text[inside..].find(['\n', '<']).unwrap_or(self.text.len() - inside);
        let line = self.text[inside..inside + len].trim_end();
        let tag_end = ["/>", ">"].iter().find(|e| line.ends_with(**e)).map_or(0, |e| e.len());
        self.pos = if tag_end > 0 { inside + line.len() - tag_end } else { inside + len };
        None
    }

    /// Attaches a finished element to its parent, or makes it the root.
    fn add(&mut self, element: Element) {
        if let Some(parent) = self.open.last_mut() {
            parent.children.push(element);
        } else if self.root.is_none() {
            self.root = Some(element);
        } else {
            let at = element.name.at;
            self.session.error("RG0106", at, "the file has more than one root element");
        }
    }
}

/// Expands the five predefined XML entities and numeric character references.
fn unescaped(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('&') {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let end = rest.find(';').filter(|e| *e <= 10);
        let known = end.and_then(|e| Some((e, entity(&rest[1..e])?)));
        if let Some((e, c)) = known {
            out.push(c);
            rest = &rest[e + 1..];
        } else {
            out.push('&');
            rest = &rest[1..];
        }
    }
    out + rest
}

fn entity(name: &str) -> Option<char> {
    match name {
        "lt" => Some('<'),
        "gt" => Some('>'),
        "amp" => Some('&'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => {
            let number = name.strip_prefix('#')?;
            let code = match number.strip_prefix('x') {
                Some(hex) => u32::from_str_radix(hex, 16).ok()?,
                None => number.parse().ok()?,
            };
            char::from_u32(code)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::source::{Source, SourceFormat};
    use super::*;

    fn read(text: &str) -> (Option<Element>, Vec<String>) {
        let mut session = Session::default();
        let source = session.add(Source {
            name: "x.xml".into(),
            text: text.into(),
            source_format: SourceFormat::Xml,
            folder: None,
        });
        let root = parse(&mut session, source);
        let findings = session.into_findings();
        let line = |f: &crate::Diagnostic| {
            let p = f.location().expect("placed");
            format!("{}:{} {}", p.line, p.column, f.message())
        };
        (root, findings.iter().map(line).collect())
    }

    fn shape(e: &Element) -> String {
        let attributes: Vec<String> =
            e.attributes.iter().map(|a| format!(" {}={}", a.name.text, a.value.text)).collect();
        let children: Vec<String> = e.children.iter().map(shape).collect();
        format!("({}{}{})", e.name.text, attributes.concat(), children.concat())
    }

    #[test]
    fn parses_elements_attributes_and_children() {
        let (root, diagnostics) = read(
            "<?xml version='1.0'?><!DOCTYPE x>\n<a xmlns=\"u\" b='1' c = \"x&lt;y\"><d/>< /a></a>",
        );
        assert_eq!(
            diagnostics,
            ["2:37 expected an element name after '<'", "2:39 text between elements is ignored"]
        );
        assert_eq!(shape(&root.expect("read")), "(a b=1 c=x<y(d))");
    }

    #[test]
    fn comments_nest_and_may_separate_attributes() {
        let (root, diagnostics) =
            read("<!-- one <!-- inner --> still -->\n<a <!--x=\"1\"--> y=\"2\" <!-- z --> / >");
        assert_eq!(diagnostics, [""; 0]);
        assert_eq!(shape(&root.expect("read")), "(a y=2)");
    }

    #[test]
    fn parser_recovers_after_errors() {
        let (root, diagnostics) =
            read("<config>\n <b x=1 y=\"2\" z/>\n <c\n <d e=\"5\n  f=\"6\"/>\n</b>\n</config>");
        assert_eq!(
            diagnostics,
            [
                "2:7 the value of x must be quoted",
                "2:15 attribute z has no value",
                "3:3 unterminated start tag <c>",
                "4:7 the value of e has no closing quote",
                "6:1 expected </config>, found </b>",
            ]
        );
        assert_eq!(shape(&root.expect("read")), "(config(b y=2)(c)(d f=6))");
    }

    #[test]
    fn malformed_xml_does_not_panic() {
        let whole = "<a b=\"${x:1}\"><!-- c --><d e='f&#65;'/></a>é";
        for end in whole.char_indices().map(|(i, _)| i) {
            for start in whole[..end].char_indices().map(|(i, _)| i) {
                let _ = read(&whole[start..end]);
            }
        }
        let _ = read(&"<a>".repeat(10_000));
    }
}
