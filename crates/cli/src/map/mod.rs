//! `map`: reads, changes or watches a replicated map.
//!
//! By default the map is in the cluster's store, and holds CBOR values. With `--jgroups` it
//! is a `ReplicatedHashMap`, and holds Java values. Both are printed as JSON values.

mod cbor;
#[cfg(feature = "jgroups-objects")]
mod jgroups;
mod native;

use crate::args::{MapArgs, MapVerb};
use crate::failure::Failure;
use crate::output;
use rgroups::Channel;
use serde_json::{Value, json};

/// Exit code when the key does not exist.
const ABSENT: u8 = 5;

/// A map operation with its operands.
#[derive(Debug, PartialEq)]
enum Action<V> {
    Get(V),
    Put(V, V),
    Del(V),
    List,
    Watch,
}

/// Runs the command.
pub(crate) async fn run(a: &MapArgs, json: bool) -> Result<u8, Failure> {
    if a.ttl.is_some() && a.verb != MapVerb::Put {
        return Err(Failure::usage("--ttl applies only to `map put`"));
    }
    if a.prefix.is_some() && !matches!(a.verb, MapVerb::List | MapVerb::Watch) {
        return Err(Failure::usage("--prefix applies only to `map list` and `map watch`"));
    }
    let printer = Printer { json };
    match a.jgroups {
        #[cfg(not(feature = "jgroups-objects"))]
        true => Err(crate::host_cluster::jgroups_unavailable()),
        #[cfg(feature = "jgroups-objects")]
        true => {
            let parse = crate::values::value;
            jgroups::run(a, action(a.verb, &a.args, parse, parse)?, printer).await
        }
        false => {
            native::run(a, action(a.verb, &a.args, cbor::parse, cbor::parse_value)?, printer).await
        }
    }
}

fn action<V>(
    verb: MapVerb,
    words: &[String],
    parse_key: impl Fn(&str) -> Result<V, Failure>,
    parse_value: impl Fn(&str) -> Result<V, Failure>,
) -> Result<Action<V>, Failure> {
    match (verb, words) {
        (MapVerb::Get, [key]) => Ok(Action::Get(parse_key(key)?)),
        (MapVerb::Del, [key]) => Ok(Action::Del(parse_key(key)?)),
        (MapVerb::Put, [key, value]) => Ok(Action::Put(parse_key(key)?, parse_value(value)?)),
        (MapVerb::List, []) => Ok(Action::List),
        (MapVerb::Watch, []) => Ok(Action::Watch),
        (MapVerb::Get | MapVerb::Del, _) => {
            Err(Failure::usage("`map get` and `map del` require exactly one KEY argument"))
        }
        (MapVerb::Put, _) => Err(Failure::usage("`map put` requires two arguments, KEY and VALUE")),
        (MapVerb::List | MapVerb::Watch, _) => {
            Err(Failure::usage("`map list` and `map watch` take no KEY or VALUE arguments"))
        }
    }
}

/// Prints values, entries and events as text or JSON.
#[derive(Clone, Copy, Debug)]
struct Printer {
    json: bool,
}

impl Printer {
    fn event(self, kind: &str, fields: Value, text: &str) {
        if self.json { output::object(kind, fields) } else { output::line(text) }
    }

    /// Prints a current or removed value, and returns the exit code.
    fn value(self, value: Option<Value>) -> u8 {
        match &value {
            Some(value) => self.event("value", json!({"value": value}), &output::value(value)),
            None if self.json => output::object("value", json!({"value": null})),
            None => {}
        }
        if value.is_some() { 0 } else { ABSENT }
    }

    fn entry(self, key: &Value, value: &Value) {
        let text = format!("{} = {}", output::value(key), output::value(value));
        self.event("entry", json!({"key": key, "value": value}), &text);
    }

    /// Marks the end of the initial entries of `watch`.
    fn watching(self, ch: &Channel) {
        if self.json {
            output::object("watching", output::view_json(ch, &ch.view()));
        }
    }

    fn set(self, key: &Value, value: &Value, before: Option<Value>) {
        let text = format!("set {} = {}", output::value(key), output::value(value));
        self.event("set", json!({"key": key, "value": value, "before": before}), &text);
    }

    fn removed(self, key: &Value, before: &Value) {
        let text = format!("removed {}", output::value(key));
        self.event("removed", json!({"key": key, "before": before}), &text);
    }

    /// Reports skipped changes. `events` is their number, if it is known.
    fn missed(self, events: Option<u64>) {
        let count = events.map_or_else(|| "some".to_owned(), |events| events.to_string());
        let text = format!("** output fell behind: skipped {count} map changes");
        self.event("missed", json!({"events": events}), &text);
    }

    fn other(self, event: &impl std::fmt::Debug) {
        self.event("other", json!({"what": format!("{event:?}")}), &format!("** {event:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::value;
    use rgroups::ObjectValue;

    fn words(args: &[&str]) -> Vec<String> {
        args.iter().map(|a| (*a).to_owned()).collect()
    }

    #[test]
    fn arguments_parse_as_keys_and_values() {
        let put = action(MapVerb::Put, &words(&["int:1", "x"]), value, value).expect("well formed");
        assert_eq!(put, Action::Put(ObjectValue::Int(1), ObjectValue::Str("x".into())));
        assert_eq!(action(MapVerb::List, &[], value, value).expect("well formed"), Action::List);
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for (verb, args) in [
            (MapVerb::Get, &[][..]),
            (MapVerb::Get, &["a", "b"]),
            (MapVerb::Put, &["a"]),
            (MapVerb::Put, &["a", "b", "c"]),
            (MapVerb::List, &["a"]),
            (MapVerb::Watch, &["a"]),
            (MapVerb::Get, &["int:x"]),
        ] {
            assert!(action(verb, &words(args), value, value).is_err(), "{verb:?} {args:?}");
        }
    }
}
