//! Formats and writes the output of `recv`.

use super::sink::Sink;
use crate::args::RecvArgs;
use crate::output;
use crate::totals::Totals;
use rgroups::topic::Gap;
use rgroups::{Channel, Event, Headers};
use serde_json::{Value, json};
use std::fmt::Write;
use std::io;

/// How messages appear in the output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// Not at all.
    None,
    /// The payloads, concatenated.
    Payload,
    /// Each payload and a newline.
    Raw,
    /// The sender and the escaped payload.
    Text,
    Json,
}

/// Buffers output until [`Printer::flush`].
pub(super) struct Printer {
    format: Format,
    json: bool,
    /// Whether the text output ends with a summary.
    text_summary: bool,
    file: Option<Sink>,
    stdout: Sink,
    stderr: Sink,
}

impl Printer {
    /// Opens the outputs that the arguments select.
    pub(super) fn open(args: &RecvArgs, json: bool) -> io::Result<Self> {
        let format = match args {
            RecvArgs { raw: true, .. } => Format::Raw,
            RecvArgs { out: Some(_), .. } => Format::Payload,
            RecvArgs { summary: true, .. } => Format::None,
            _ if json => Format::Json,
            _ => Format::Text,
        };
        Ok(Self {
            format,
            json,
            text_summary: args.summary || args.out.is_some(),
            file: args.out.as_deref().map(Sink::create).transpose()?,
            stdout: Sink::duplicate("standard output", io::stdout())?,
            stderr: Sink::duplicate("standard error", io::stderr())?,
        })
    }

    /// Adds a message. `from` returns the escaped name of its sender.
    pub(super) fn message(
        &mut self,
        from: impl FnOnce() -> String,
        headers: &Headers,
        payload: &[u8],
    ) {
        let sink = self.file.as_mut().unwrap_or(&mut self.stdout);
        match self.format {
            Format::None => {}
            Format::Payload => sink.buffer.extend_from_slice(payload),
            Format::Raw => {
                sink.buffer.extend_from_slice(payload);
                sink.buffer.push(b'\n');
            }
            Format::Text => {
                sink.push_line(&format!("{} {}", prefix(&from(), headers), escape(payload)))
            }
            Format::Json => {
                let text = std::str::from_utf8(payload).ok();
                let mut fields = json!({"from": from(), "bytes": payload.len(), "text": text});
                if text.is_none() {
                    fields["hex"] = output::hex(payload).into();
                }
                sink.push_line(&message_line(fields, headers));
            }
        }
    }

    /// Adds a topic message of the publisher with the escaped name `from`. The text and JSON formats
    /// show `topic` if it is given.
    pub(super) fn value(
        &mut self,
        from: &str,
        topic: Option<&str>,
        headers: &Headers,
        value: &Value,
    ) {
        let line = match self.format {
            Format::None => return,
            Format::Payload | Format::Raw => output::json_text(value),
            Format::Text => {
                let topic =
                    topic.map_or_else(String::new, |name| format!("{} ", name.escape_debug()));
                format!("{topic}{} {}", prefix(from, headers), output::json_text(value))
            }
            Format::Json => {
                let mut fields = json!({"from": from, "value": value});
                if let Some(topic) = topic {
                    fields["topic"] = topic.into();
                }
                message_line(fields, headers)
            }
        };
        self.file.as_mut().unwrap_or(&mut self.stdout).push_line(&line);
    }

    /// Adds a notice that messages of the topic may be missing at this point.
    pub(super) fn gap(&mut self, ch: &Channel, gap: &Gap) {
        if !self.json {
            self.stderr.push_line(&format!("** gap: {}", output::printable(&gap.to_string())));
            return;
        }
        let caused_by =
            |reason: &str, member| json!({"reason": reason, "member": output::name(ch, member)});
        let mut fields = match gap {
            Gap::Separated => json!({"reason": "separated"}),
            Gap::MemberLost { member } => caused_by("member_lost", *member),
            Gap::Overflow { count } => json!({"reason": "overflow", "count": count}),
            Gap::Dropped { from } => caused_by("dropped", *from),
            Gap::MissingFromState { from } => caused_by("missing_from_state", *from),
            Gap::Decode { from, .. } => caused_by("decode", *from),
            _ => json!({"reason": "other"}),
        };
        fields["message"] = gap.to_string().into();
        self.stdout.push_line(&output::object_line("gap", fields));
    }

    /// Adds an event other than a message, if it is of interest to users.
    pub(super) async fn event(&mut self, ch: &Channel, event: &Event) {
        if let Event::View(view) = event {
            output::await_names(ch, view).await;
            if self.json {
                let fields = output::view_json(ch, view);
                self.stdout.push_line(&output::object_line("view", fields));
            } else {
                self.stderr.push_line(&format!("** view {}", output::view(ch, view)));
            }
        }
    }

    /// Adds the totals of the sender with the escaped name `from`.
    pub(super) fn summary(&mut self, from: &str, totals: &Totals, seconds: f64) {
        let (messages, bytes, hash) = (totals.messages, totals.bytes, totals.sha256());
        if self.json {
            let fields = json!({
                "from": from, "messages": messages, "bytes": bytes, "sha256": hash,
                "seconds": seconds, "peak_memory": output::peak_memory(),
            });
            self.stdout.push_line(&output::object_line("summary", fields));
        } else if self.text_summary {
            self.stdout.push_line(&format!(
                "received {messages} messages, {bytes} bytes of {from} in {seconds:.2} s; \
                 sha256 {hash}"
            ));
        }
    }

    /// Writes everything that was added.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        if let Some(file) = &mut self.file {
            file.flush().await?;
        }
        self.stdout.flush().await?;
        // Standard error carries no data, so a failure to write it loses none.
        let _ = self.stderr.flush().await;
        Ok(())
    }
}

/// Formats the sender and the headers of a message: `[A tenant=acme]`.
fn prefix(from: &str, headers: &Headers) -> String {
    let mut text = format!("[{from}");
    for (name, value) in headers.iter() {
        let _ = write!(text, " {}={}", name.escape_debug(), value.escape_debug());
    }
    text + "]"
}

/// Returns the JSON line of a message with these `fields`, and its headers if it has any.
fn message_line(mut fields: Value, headers: &Headers) -> String {
    for (name, value) in headers.iter() {
        fields["headers"][name] = json!(value);
    }
    output::object_line("message", fields)
}

/// Escapes a payload for a terminal without losing any byte.
fn escape(payload: &[u8]) -> String {
    let mut text = String::with_capacity(payload.len());
    for chunk in payload.utf8_chunks() {
        text.extend(chunk.valid().escape_debug());
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_output_keeps_every_byte_and_cannot_move_the_cursor() {
        assert_eq!(escape(b"a\xff\\x\x1b[2J\r"), r"a\xff\\x\u{1b}[2J\r");
        assert_eq!(escape(&[b'x'; 5000]).len(), 5000);
    }
}
