//! `chat`: multicasts lines from standard input and prints received messages. Lines are sent as
//! string objects, for compatibility with JGroups' Chat demo. Plain byte payloads are also
//! displayed.

use crate::args::ChatArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{confirmation, join, output};
use rgroups::{Channel, Event, Message, ObjectValue};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

/// Runs the command.
pub(crate) async fn run(a: &ChatArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let joining = join::join(&a.cluster, &a.join);
    let (ch, mut events) = signals.interruptible(joining).await?;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let code = loop {
        tokio::select! {
            ev = events.next() => match ev {
                Some(ev) => show(&ch, &ev, json).await,
                None => return Err(Failure::closed(&ch, "receive messages")),
            },
            typed = lines.next_line() => match typed {
                Ok(Some(text)) if text.is_empty() => {}
                Ok(Some(text)) => {
                    // Sending may block on slow members, so keep consuming their messages
                    // meanwhile.
                    let line = Message::multicast(ObjectValue::Str(text));
                    let mut sending = Box::pin(ch.send(line));
                    loop {
                        tokio::select! {
                            sent = &mut sending => {
                                sent.map_err(|e| Failure::run(format!("cannot send the message: {e}")))?;
                                break;
                            }
                            ev = events.next() => if let Some(ev) = ev { show(&ch, &ev, json).await },
                        }
                    }
                }
                Ok(None) => break 0,
                Err(e) => return Err(Failure::run(format!("cannot read standard input: {e}"))),
            },
            code = signals.next() => break code,
        }
    };
    leave(ch, &mut signals).await;
    Ok(code)
}

async fn show(ch: &Channel, ev: &Event, json: bool) {
    match ev {
        Event::View(v) => output::print_view(ch, v, json).await,
        Event::Message(m) if !confirmation::is_request(m) => {
            let from = m.source().map(|s| output::member(ch, s)).unwrap_or_default();
            if json {
                output::object("message", json!({"from": from, "text": output::text(m)}));
            } else {
                output::line(&format!("[{from}] {}", output::contents(m)));
            }
        }
        _ => {}
    }
}
