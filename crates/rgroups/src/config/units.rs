//! Interpretation of attribute values.
//!
//! Values in XML files are parsed exactly as JGroups parses them, including its quirks, with a
//! warning where the result is probably unintended. For example, JGroups reads `1KiB` as 1,000
//! bytes. In all other sources, units have their standard meaning.

use rgroups_core::Endpoint;
use rgroups_core::types::attributes::{AttrValue, ByteSize};
use std::net::IpAddr;
use std::time::Duration;

/// A value normalized for the protocol's attribute parser, with an optional warning.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ParsedValue {
    pub(super) text: String,
    pub(super) quirk: Option<Quirk>,
}

/// A warning about a value that JGroups parses in a surprising way.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Quirk {
    pub(super) message: String,
    pub(super) help: String,
}

/// Parses an XML attribute value of the given kind. Returns `None` if JGroups would reject it.
pub(super) fn as_jgroups(kind: &str, value: &str) -> Option<ParsedValue> {
    if kind == <bool as AttrValue>::KIND {
        return Some(boolean(value));
    }
    if kind == <Duration as AttrValue>::KIND {
        return time(value);
    }
    if kind == <ByteSize as AttrValue>::KIND
        || kind == <u64 as AttrValue>::KIND
        || kind == <u16 as AttrValue>::KIND
    {
        return number(value);
    }
    Some(ParsedValue { text: value.to_owned(), quirk: None })
}

/// Parses a boolean. Every value other than "true" is false.
fn boolean(value: &str) -> ParsedValue {
    let parsed = value.eq_ignore_ascii_case("true");
    let plain = parsed || value.eq_ignore_ascii_case("false");
    let quirk = (!plain).then(|| Quirk {
        message: format!("{value:?} is parsed as false, as in JGroups"),
        help: "write true or false".into(),
    });
    ParsedValue { text: parsed.to_string(), quirk }
}

/// Parses a number with an optional size unit. Only the unit's first letter is significant.
fn number(value: &str) -> Option<ParsedValue> {
    let t = value.trim().to_ascii_lowercase();
    let units = [('k', 1e3, 1024u64), ('m', 1e6, 1 << 20), ('g', 1e9, 1 << 30)];
    let unit = units.into_iter().find_map(|(c, factor, exact)| Some((t.find(c)?, factor, exact)));
    let (digits, factor) = unit.map_or((t.as_str(), 1.0), |(i, factor, _)| (&t[..i], factor));
    let n: f64 = digits.trim().parse().ok().filter(|n: &f64| n.is_finite() && *n >= 0.0)?;
    let bytes = (n * factor) as u64;
    let quirk = unit.and_then(|(i, _, exact)| {
        let (letter, after) = (&t[i..=i], &t[i + 1..]);
        match after {
            "" | "b" => None,
            "ib" => Some(Quirk {
                message: format!(
                    "{value:?} is parsed as {} bytes, as in JGroups, which reads {letter}ib as \
                     {letter}",
                    grouped(bytes)
                ),
                help: format!(
                    "in a TOML file it is {} bytes; in XML, write {}{} to avoid the ambiguity",
                    grouped((n * exact as f64) as u64),
                    digits.trim(),
                    letter.to_ascii_uppercase()
                ),
            }),
            _ => Some(Quirk {
                message: format!(
                    "{value:?} is parsed as {}, as in JGroups: the suffix {after:?} is ignored",
                    grouped(bytes)
                ),
                help: format!("write {}{}", digits.trim(), letter.to_ascii_uppercase()),
            }),
        }
    });
    Some(ParsedValue { text: bytes.to_string(), quirk })
}

/// Parses a duration and truncates it to milliseconds, as JGroups does.
fn time(value: &str) -> Option<ParsedValue> {
    let t = value.trim().to_ascii_lowercase();
    let units = [("ms", 1.0), ("s", 1e3), ("m", 60e3), ("h", 3.6e6), ("d", 86.4e6)];
    let unit = units.into_iter().find_map(|(u, factor)| Some((t.find(u)?, u.len(), factor)));
    let (digits, factor, after) =
        unit.map_or((t.as_str(), 1.0, ""), |(i, len, factor)| (&t[..i], factor, &t[i + len..]));
    let n: f64 = digits.trim().parse().ok().filter(|n: &f64| n.is_finite() && *n >= 0.0)?;
    let exact = n * factor;
    let ms = exact as u64;
    let quirk = if exact - exact.floor() > 1e-6 && exact < 1e12 {
        Some(Quirk {
            message: format!("{value:?} is truncated to {ms} ms, as in JGroups"),
            help: "use a TOML file for fractions of a millisecond".into(),
        })
    } else if after.is_empty() {
        None
    } else {
        Some(Quirk {
            message: format!(
                "{value:?} is parsed as {} ms, as in JGroups: the suffix {after:?} is ignored",
                grouped(ms)
            ),
            help: "valid units are ms, s, m, h and d".into(),
        })
    };
    Some(ParsedValue { text: format!("{ms}ms"), quirk })
}

/// Formats a number with thousands separators, as in `64 000`.
fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::new();
    for (i, c) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(' ');
        }
        out.push(c);
    }
    out
}

/// If the attribute holds one IP address and `value` is a resolvable host name, returns the
/// address. Blocks on the lookup.
pub(super) fn resolved(kind: &str, value: &str) -> Option<String> {
    if kind != <IpAddr as AttrValue>::KIND || IpAddr::parse(value).is_some() {
        return None;
    }
    match format!("{}:0", value.trim()).parse().ok()? {
        Endpoint::Addr(addr) => Some(addr.ip().to_string()),
        Endpoint::Name(host, _) => {
            crate::discovery::resolve(&host).ok()?.first().map(IpAddr::to_string)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(value: &str) -> Option<(String, bool)> {
        let m = as_jgroups(<ByteSize as AttrValue>::KIND, value)?;
        Some((m.text, m.quirk.is_some()))
    }

    fn ms(value: &str) -> Option<(String, bool)> {
        let m = as_jgroups(<Duration as AttrValue>::KIND, value)?;
        Some((m.text, m.quirk.is_some()))
    }

    #[test]
    fn xml_size_units_are_always_decimal() {
        let cases = [
            ("64000", "64000", false),
            ("64K", "64000", false),
            ("10kb", "10000", false),
            ("10kib", "10000", true),
            ("1mib", "1000000", true),
            ("1GiB", "1000000000", true),
            ("0.5m", "500000", false),
            ("4Megs", "4000000", true),
        ];
        for (given, parsed, has_quirk) in cases {
            assert_eq!(bytes(given), Some((parsed.to_owned(), has_quirk)), "{given}");
        }
        for wrong in ["", "k", "-1", "4X", "1.2.3M", "NaN"] {
            assert_eq!(bytes(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn xml_durations_truncate_to_milliseconds() {
        let cases = [
            ("500", "500ms", false),
            ("1.5s", "1500ms", false),
            ("2m", "120000ms", false),
            ("1d", "86400000ms", false),
            ("0.5ms", "0ms", true),
            ("5min", "300000ms", true),
        ];
        for (given, parsed, has_quirk) in cases {
            assert_eq!(ms(given), Some((parsed.to_owned(), has_quirk)), "{given}");
        }
        for wrong in ["", "soon", "1m30s", "-5s"] {
            assert_eq!(ms(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn xml_booleans_other_than_true_are_false() {
        let boolean = |v| as_jgroups(<bool as AttrValue>::KIND, v).expect("read");
        assert_eq!(boolean("TRUE").text, "true");
        let yes = boolean("yes");
        assert_eq!((yes.text.as_str(), yes.quirk.is_some()), ("false", true));
    }
}
