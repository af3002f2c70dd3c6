//! `request`: invokes one RPC and prints one line per member.

use crate::args::{RequestArgs, WaitMode};
use crate::failure::Failure;
use crate::json::{self, Json};
use crate::signals::{Signals, leave};
use crate::{join, members, output, values};
use rgroups::rpc::{
    CallError, CallOptions, JavaClass, Method, RoutedOptions, RpcError, Targets, ValueCall,
};
use rgroups::{Address, Channel, Diagnose, ObjectValue};
use serde_json::{Value, json};

/// The RPC that the arguments describe.
enum Request {
    /// A typed method and its argument.
    Typed(Method<Value, Json, Json>, Value),
    /// A method that takes JGroups values.
    Values(ValueCall),
}

/// One member's result.
type Response = Result<Json, CallError<Json>>;

impl Request {
    fn parse(a: &RequestArgs) -> Result<Self, Failure> {
        if let Some(data) = &a.data {
            // A method has a static name, and the process makes only one call.
            let method = Method::new(a.method.clone().leak());
            return Ok(Self::Typed(method, json::parse(data.as_bytes(), "--data")?));
        }
        if !a.headers.to_headers().is_empty() {
            return Err(Failure::usage("--header applies only to typed methods")
                .hint("pass the argument with --data JSON"));
        }
        call(&a.method, &a.args).map(Self::Values)
    }

    async fn invoke(
        self,
        ch: &Channel,
        to: Targets,
        options: CallOptions,
    ) -> Result<Vec<(Address, Response)>, RpcError> {
        let mut responses = Vec::new();
        match self {
            Self::Typed(method, argument) => {
                responses.extend(ch.call_many(to, method, &argument, options).await?);
            }
            Self::Values(call) => {
                for (member, result) in ch.call_values(to, call, options).await? {
                    let result = result.map(|value| Json(values::json(&value)));
                    responses.push((member, result.map_err(CallError::Rpc)));
                }
            }
        }
        Ok(responses)
    }
}

/// Runs the command.
pub(crate) async fn run(a: &RequestArgs, json: bool) -> Result<u8, Failure> {
    let call = Request::parse(a)?;
    let mut signals = Signals::new()?;
    let builder = join::builder(&a.join)?.administrative();
    let joining = join::within_timeout(&a.cluster, &a.join, builder.join(&a.cluster));
    let ch = signals.interruptible(joining).await?;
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

async fn request(a: &RequestArgs, call: Request, json: bool, ch: &Channel) -> Result<u8, Failure> {
    members::wait_for(a.members, a.join.join_timeout, ch).await?;
    if let (Request::Typed(method, argument), true) = (&call, a.any) {
        output::await_names(ch, &ch.view()).await;
        let options =
            RoutedOptions::default().with_timeout(a.timeout).with_headers(a.headers.to_headers());
        let result = ch.call_any_worker(*method, argument, options).await;
        let (worker, response) = result.map_err(|e| Failure::from(e).context("request failed"))?;
        show(ch, worker, &response, json);
        return Ok(if response.is_ok() { 0 } else { 5 });
    }
    let to = match &a.to {
        Some(name) => Targets::from(members::resolve(ch, name).await?),
        None => {
            output::await_names(ch, &ch.view()).await;
            a.role.clone().map_or(Targets::All, Targets::Role)
        }
    };
    let options = CallOptions::default()
        .with_wait(a.wait.into())
        .with_timeout(a.timeout)
        .with_headers(a.headers.to_headers());
    let responses = call.invoke(ch, to, options).await;
    let responses = responses.map_err(|e| Failure::from(e).context("request failed"))?;
    for (member, response) in &responses {
        show(ch, *member, response, json);
    }
    Ok(if is_complete(a.wait, &responses) { 0 } else { 5 })
}

/// Returns whether every awaited response arrived with a value.
fn is_complete(wait: WaitMode, responses: &[(Address, Response)]) -> bool {
    let mut has_value = false;
    for (_, response) in responses {
        match response {
            Ok(_) => has_value = true,
            Err(CallError::Rpc(RpcError::NotAwaited(_))) => {}
            Err(_) => return false,
        }
    }
    has_value || wait == WaitMode::None
}

fn show(ch: &Channel, member: Address, response: &Response, json: bool) {
    if json {
        let mut fields = json!({"member": output::name(ch, member)});
        match response {
            Ok(Json(value)) => fields["value"] = value.clone(),
            Err(CallError::Handler(Json(value))) => {
                let e = CallError::Handler(value.clone());
                fields["error"] =
                    json!({"code": e.code(), "message": e.to_string(), "value": value});
            }
            Err(CallError::Rpc(e)) => {
                fields["error"] = json!({"code": e.code(), "message": text_of(e)});
            }
        }
        return output::object("row", fields);
    }
    let text = match response {
        Ok(Json(value)) => output::value(value),
        Err(CallError::Handler(Json(value))) => format!("error: {}", output::value(value)),
        Err(CallError::Rpc(e)) => format!("error: {}", output::escaped(&text_of(e))),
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
