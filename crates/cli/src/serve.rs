//! `serve`: implements an RPC method by running a program. The RPC's arguments are appended to the
//! program's, and its standard output is the response. If the program fails, its standard error
//! becomes the error message. The program is run directly, not through a shell.

use crate::args::ServeArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, output};
use rgroups::rpc::Caller;
use rgroups::{Address, Channel, Event, ObjectValue};
use serde_json::json;
use std::process::Stdio;
use std::sync::Arc;
use tokio::process::Command;
use tokio::sync::mpsc;

/// The caller and outcome of a completed RPC.
struct CompletedRpc {
    from: Address,
    outcome: Result<ObjectValue, String>,
}

/// Runs the command.
pub(crate) async fn run(a: &ServeArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let (served_tx, mut served) = mpsc::unbounded_channel();
    let command: Arc<[String]> = a.command.clone().into();
    let handler = move |caller: Caller, args: Vec<ObjectValue>| {
        let (command, served_tx) = (Arc::clone(&command), served_tx.clone());
        async move {
            let outcome = execute(&command, &args).await;
            // The receiver is dropped only when the command is exiting.
            let _ = served_tx.send(CompletedRpc { from: caller.source, outcome: outcome.clone() });
            outcome
        }
    };
    let builder = join::builder(&a.join)?.serve_values(a.method.as_str(), handler);
    let joining = join::within_timeout(&a.cluster, &a.join, builder.connect(&a.cluster));
    let (ch, mut events) = signals.interruptible(joining).await?;
    events.ignore_messages();
    let code = loop {
        tokio::select! {
            ev = events.next() => match ev {
                Some(Event::View(v)) => output::print_view(&ch, &v, json).await,
                Some(_) => {}
                None => return Err(Failure::closed(&ch, "serve RPCs")),
            },
            // The handler keeps the sender alive as long as the channel is open.
            Some(one) = served.recv() => show(&ch, &one, json),
            code = signals.next() => break code,
        }
    };
    leave(ch, &mut signals).await;
    Ok(code)
}

/// Runs the program. Rejects values that have no text form, since they cannot be passed as
/// arguments.
async fn execute(command: &[String], args: &[ObjectValue]) -> Result<ObjectValue, String> {
    let (program, first) =
        command.split_first().ok_or("cannot handle the RPC: no program given")?;
    let texts = args.iter().map(text).collect::<Result<Vec<String>, String>>()?;
    let mut program = Command::new(program);
    program.args(first).args(texts).stdin(Stdio::null()).kill_on_drop(true);
    let ended = program.output().await.map_err(|e| format!("cannot run {:?}: {e}", command[0]))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if ended.status.success() {
        return Ok(ObjectValue::Str(text(&ended.stdout)));
    }
    Err(match text(&ended.stderr) {
        message if message.is_empty() => format!("the program failed: {}", ended.status),
        message => message,
    })
}

fn text(value: &ObjectValue) -> Result<String, String> {
    Ok(match value {
        ObjectValue::Null => String::new(),
        ObjectValue::Bool(v) => v.to_string(),
        ObjectValue::Byte(v) => v.to_string(),
        ObjectValue::Short(v) => v.to_string(),
        ObjectValue::Int(v) => v.to_string(),
        ObjectValue::Long(v) => v.to_string(),
        ObjectValue::Float(v) => v.to_string(),
        ObjectValue::Double(v) => v.to_string(),
        ObjectValue::Str(v) if v.contains('\0') => {
            return Err("cannot run the program: an argument contains NUL".into());
        }
        ObjectValue::Str(v) => v.clone(),
        other => {
            let argument = crate::values::json(other);
            return Err(format!("cannot run the program: unsupported argument: {argument}"));
        }
    })
}

fn show(ch: &Channel, served: &CompletedRpc, json: bool) {
    let from = output::name(ch, served.from);
    let (key, text) = match &served.outcome {
        Ok(ObjectValue::Str(text)) => ("value", text.clone()),
        Ok(other) => ("value", format!("{other:?}")),
        Err(error) => ("error", error.clone()),
    };
    if json {
        return output::object("served", json!({"from": from, key: text}));
    }
    let text = output::escaped(&text);
    let mark = if key == "error" { "error: " } else { "" };
    output::line(&format!("[{}] {mark}{text}", output::escaped(&from)));
}
