//! Output as human-readable text or as JSON lines. Text received from the network is escaped
//! wherever it is displayed.

use rgroups::{Address, Channel, Message, View};
use serde_json::{Value, json};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Writes a line to standard output. A closed pipe ends the program quietly, as it ends `cat`;
/// any other error is reported and ends it with exit code 1.
pub fn line(text: &str) {
    let mut out = anstream::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Ok(()) => {}
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(e) => {
            let _ = writeln!(std::io::stderr(), "error: cannot write to standard output: {e}");
            std::process::exit(1);
        }
    }
}

/// Whether notes, warnings and errors are log records instead of plain lines.
static LOGS_DIAGNOSTICS: AtomicBool = AtomicBool::new(false);

/// Routes notes, warnings and errors through the log, so that standard error has one format.
pub(crate) fn log_diagnostics() {
    LOGS_DIAGNOSTICS.store(true, Ordering::Relaxed);
}

pub(crate) fn logs_diagnostics() -> bool {
    LOGS_DIAGNOSTICS.load(Ordering::Relaxed)
}

/// Writes a remark for the user to standard error.
pub fn note(text: &str) {
    if logs_diagnostics() { tracing::warn!("{text}") } else { anstream::eprintln!("note: {text}") }
}

/// Writes a warning to standard error.
pub(crate) fn warning(text: &str) {
    if logs_diagnostics() {
        tracing::warn!("{text}")
    } else {
        anstream::eprintln!("warning: {text}")
    }
}

/// Writes one JSON line: `fields` plus the schema version, a timestamp and the type `kind`.
pub fn object(kind: &str, fields: Value) {
    line(&object_line(kind, fields));
}

/// Returns the line that [`object`] writes.
pub(crate) fn object_line(kind: &str, fields: Value) -> String {
    let mut o = json!({"schema": 1, "ts": timestamp(), "type": kind});
    if let (Some(o), Value::Object(fields)) = (o.as_object_mut(), fields) {
        o.extend(fields);
    }
    o.to_string()
}

/// Returns `bytes` in lowercase hexadecimal.
pub(crate) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Escapes control and other non-printable characters, so that a peer's text is safe to display.
pub fn escaped(text: &str) -> String {
    text.escape_debug().to_string()
}

/// Like [`escaped`], for a message that contains quoted text: keeps quotes and backslashes.
pub(crate) fn printable(message: &str) -> String {
    let escape = |c: char| match c.is_ascii_graphic() {
        true => c.to_string(),
        false => c.escape_debug().to_string(),
    };
    message.chars().map(escape).collect()
}

/// Formats a value for display: a string as escaped text, anything else like [`json_text`].
pub(crate) fn value(value: &Value) -> String {
    match value {
        Value::String(text) => escaped(text),
        other => json_text(other),
    }
}

/// Formats a value as JSON in which the non-printable characters are escaped.
pub(crate) fn json_text(value: &Value) -> String {
    let escape = |c: char| match c.is_ascii_graphic() || c.escape_debug().len() == 1 {
        true => c.to_string(),
        false => c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect(),
    };
    value.to_string().chars().map(escape).collect()
}

/// Formats a payload for display: UTF-8 of up to 4096 bytes as escaped text, anything else as its
/// length and first bytes.
pub(crate) fn payload(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(t) if bytes.len() <= 4096 => escaped(t),
        Ok(_) | Err(_) => {
            let head = hex(&bytes[..bytes.len().min(16)]);
            format!("<{} bytes: {head}{}>", bytes.len(), if bytes.len() > 16 { "…" } else { "" })
        }
    }
}

/// Formats a message's payload for display: as text if it is text in bytes or in a string object,
/// otherwise as a summary.
pub(crate) fn contents(m: &Message) -> String {
    match (m.text(), m.bytes()) {
        (Some(t), _) => payload(t.as_bytes()),
        (None, Some(b)) => payload(b),
        (None, None) => escaped(&format!("<{:?}>", m.payload())),
    }
}

/// Returns a message's payload as unescaped text for programs, with invalid UTF-8 replaced by
/// U+FFFD.
pub(crate) fn text(m: &Message) -> String {
    match (m.text(), m.bytes()) {
        (Some(t), _) => t.to_owned(),
        (None, Some(b)) => String::from_utf8_lossy(b).into_owned(),
        (None, None) => match m.payload() {
            rgroups::Payload::Object(object @ rgroups::ObjectValue::Streamable(_)) => {
                crate::values::json(object).to_string()
            }
            other => format!("{other:?}"),
        },
    }
}

/// Returns a member's logical name, or its short address if the name is not known yet.
pub(crate) fn name(ch: &Channel, a: Address) -> String {
    ch.name_of(a).unwrap_or_else(|| a.to_string())
}

/// Returns a member's name, escaped.
pub(crate) fn member(ch: &Channel, a: Address) -> String {
    escaped(&name(ch, a))
}

/// Maximum time to wait for the names of a new view's members before displaying it without them.
const NAMES_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the names of the view's members are known, for at most one second.
pub(crate) async fn await_names(ch: &Channel, v: &View) {
    let _ = tokio::time::timeout(NAMES_TIMEOUT, ch.names_known(v)).await;
}

/// Prints a view once its members' names are known: `** view [A|2] (3) [A, B, C]`.
pub(crate) async fn print_view(ch: &Channel, v: &View, json: bool) {
    await_names(ch, v).await;
    if json {
        object("view", view_json(ch, v));
    } else {
        line(&format!("** view {}", view(ch, v)));
    }
}

/// Formats a view as `[A|2] (3) [A, B, C]`; merge views have the prefix `MergeView::`.
pub(crate) fn view(ch: &Channel, v: &View) -> String {
    let names: Vec<String> = v.members().iter().map(|m| member(ch, *m)).collect();
    format!(
        "{}[{}|{}] ({}) [{}]",
        if v.is_merge() { "MergeView::" } else { "" },
        member(ch, v.id().creator),
        v.id().id,
        names.len(),
        names.join(", ")
    )
}

/// Returns a view as JSON fields.
pub(crate) fn view_json(ch: &Channel, v: &View) -> Value {
    let names: Vec<String> = v.members().iter().map(|m| name(ch, *m)).collect();
    json!({
        "creator": name(ch, v.id().creator), "id": v.id().id, "members": names,
        "merge": v.is_merge(), "coordinator": name(ch, v.coordinator()),
    })
}

/// Returns the current time in RFC 3339 format, in UTC with millisecond precision.
pub(crate) fn timestamp() -> String {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    rfc3339(since.as_secs(), since.subsec_millis())
}

/// Formats a Unix time as RFC 3339, in UTC with millisecond precision.
pub(crate) fn rfc3339(secs: u64, ms: u32) -> String {
    // RFC 3339 ends with the year 9999, but a capture can contain any time.
    const LATEST: Duration = Duration::from_secs(253_402_300_799);
    let since = Duration::from_secs(secs).saturating_add(Duration::from_millis(ms.into()));
    humantime::format_rfc3339_millis(UNIX_EPOCH + since.min(LATEST)).to_string()
}

/// Returns the peak resident memory of this process in bytes, if the OS reports it. Mapped files,
/// such as the program's code, are excluded.
pub(crate) fn peak_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kilobytes = |field: &str| {
        let value = status.lines().find_map(|l| l.strip_prefix(field))?;
        value.split_whitespace().next()?.parse::<u64>().ok()
    };
    Some(kilobytes("VmHWM:")?.saturating_sub(kilobytes("RssFile:")?) * 1024)
}

/// Runs the `version` command.
pub(crate) fn version(json: bool) {
    let (own_version, wire) =
        (env!("CARGO_PKG_VERSION"), rgroups_wire::Version::CURRENT.to_string());
    if json {
        line(&json!({"schema": 1, "version": own_version, "jgroups_wire": wire}).to_string());
    } else {
        line(&format!("rgroups {own_version} (speaks JGroups {wire})"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_match_the_calendar() {
        assert_eq!(rfc3339(0, 0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(11_016 * 86_400, 7), "2000-02-29T00:00:00.007Z");
        assert_eq!(rfc3339(u64::MAX, 999), "9999-12-31T23:59:59.000Z");
    }

    #[test]
    fn terminal_escapes_are_escaped() {
        assert_eq!(payload(b"a\x1b[2Jb"), "a\\u{1b}[2Jb");
    }

    #[test]
    fn structured_values_stay_json_when_escaped() {
        let structured = json!({"a b": ["\u{9b}2J\"é"]});
        assert_eq!(value(&structured), r#"{"a b":["\u009b2J\"é"]}"#);
    }

    #[test]
    fn binary_payloads_are_summarized() {
        assert_eq!(payload(&[0xff, 0x00]), "<2 bytes: ff00>");
    }
}
