//! `request`: invokes one RPC and prints one line per member.

use crate::args::{RequestArgs, WaitMode};
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, members, output, values};
use rgroups::rpc::{CallOptions, JavaClass, Responses, RpcError, ValueCall};
use rgroups::{Address, Channel, Diagnose, ObjectValue};
use serde_json::json;

/// Runs the command.
pub(crate) async fn run(a: &RequestArgs, json: bool) -> Result<u8, Failure> {
    let call = call(&a.method, &a.args)?;
    let mut signals = Signals::new()?;
    let ch =
        join::within_timeout(&a.cluster, &a.join, join::builder(&a.join)?.join(&a.cluster)).await?;
    let outcome = tokio::select! {
        code = request(a, call, json, &ch) => code,
        code = signals.next() => Ok(code),
    };
    leave(ch, &mut signals).await;
    outcome
}

/// Builds the RPC from the command-line arguments.
fn call(method: &str, args: &[String]) -> Result<ValueCall, Failure> {
    args.iter().try_fold(ValueCall::new(method), |call, word| {
        Ok(match values::value(word)? {
            ObjectValue::Null => call.arg_as(JavaClass::String, ObjectValue::Null),
            value => call.arg(value),
        })
    })
}

async fn request(
    a: &RequestArgs,
    call: ValueCall,
    json: bool,
    ch: &Channel,
) -> Result<u8, Failure> {
    members::wait_for(a.members, a.join.timeout, ch).await?;
    let to = match &a.to {
        Some(name) => vec![members::resolve(ch, name).await?],
        None => {
            output::await_names(ch, &ch.view()).await;
            ch.view().members().iter().copied().filter(|m| *m != ch.address()).collect()
        }
    };
    let options = CallOptions { wait: a.wait.into(), timeout: a.within, ..CallOptions::default() };
    let responses = ch.call_values(to, call, options).await;
    let responses =
        responses.map_err(|e| Failure::run(format!("request failed: {e}")).coded(e.code()))?;
    responses.iter().for_each(|(member, response)| show(ch, member, response, json));
    Ok(if is_complete(a.wait, &responses) { 0 } else { 5 })
}

/// Returns whether every awaited response arrived with a value.
fn is_complete(wait: WaitMode, responses: &Responses<ObjectValue>) -> bool {
    let not_awaited = |e: &RpcError| matches!(e, RpcError::NotAwaited(_));
    responses.errors().all(|(_, e)| not_awaited(e))
        && (wait == WaitMode::None || responses.ok().count() > 0)
}

fn show(ch: &Channel, member: Address, response: &Result<ObjectValue, RpcError>, json: bool) {
    if json {
        let mut fields = json!({"member": output::name(ch, member)});
        match response {
            Ok(value) => fields["value"] = values::json(value),
            Err(e) => fields["error"] = json!({"code": e.code(), "message": text_of(e)}),
        }
        return output::object("row", fields);
    }
    let text = match response {
        Ok(value) => output::escaped(&values::text(value)),
        Err(e) => format!("error: {}", output::escaped(&text_of(e))),
    };
    output::line(&format!("{}  {text}", output::member(ch, member)));
}

/// Formats an error for a line that already names the member.
fn text_of(e: &RpcError) -> String {
    match e {
        RpcError::Remote { class: Some(class), message, .. } => format!("{class}: {message}"),
        RpcError::Remote { class: None, message, .. } => message.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(args: &[&str]) -> Vec<String> {
        args.iter().map(|a| (*a).to_owned()).collect()
    }

    #[test]
    fn prefix_selects_argument_type() {
        let typed = call("m", &words(&["int:5", "bool:true", "bytes:0aff", "null:", "x:y", "z"]));
        let by_hand = ValueCall::new("m")
            .arg(5)
            .arg(true)
            .arg(vec![10u8, 255])
            .arg_as(JavaClass::String, ObjectValue::Null)
            .arg("x:y")
            .arg("z");
        assert_eq!(typed.expect("well formed"), by_hand);
    }

    #[test]
    fn invalid_typed_argument_is_rejected() {
        for word in ["int:x", "long:", "bool:2", "bytes:0", "bytes:xy"] {
            assert!(call("m", &words(&[word])).is_err(), "{word}");
        }
    }
}
