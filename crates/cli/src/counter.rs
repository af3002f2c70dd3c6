//! `counter`: performs one operation on a distributed counter.

use crate::args::{CounterAction, CounterArgs};
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, members, output};
use rgroups::{Counter, CounterError, Diagnose};
use serde_json::json;
use std::time::Duration;

/// Exit code when `cas` finds a value other than the expected one.
const CAS_MISMATCH: u8 = 6;

/// Runs the command.
pub(crate) async fn run(a: &CounterArgs, json: bool) -> Result<u8, Failure> {
    let operation = parse_operation(a)?;
    let mut signals = Signals::new()?;
    let s = &a.shared;
    let (ch, events) = join::join_with_protocol(&s.cluster, &s.join, "COUNTER").await?;
    // Dropping the event stream signals to senders that this member does not receive messages.
    drop(events);
    let outcome = tokio::select! {
        code = async {
            members::wait_for(s.members, s.join.timeout, &ch).await?;
            let counter = ch.counter(&a.counter).initially(a.initial).timeout(a.within);
            execute(&counter, operation, json).await.map_err(|e| failed(&a.counter, &e))
        } => code,
        code = signals.next() => Ok(code),
    };
    leave(ch, &mut signals).await;
    outcome
}

/// A counter operation with its operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Get,
    Set(i64),
    Add(i64),
    Cas { expected: i64, update: i64 },
    Watch(Duration),
    Delete,
}

fn parse_operation(a: &CounterArgs) -> Result<Operation, Failure> {
    Ok(match (a.action, &a.numbers[..]) {
        (CounterAction::Get, []) => Operation::Get,
        (CounterAction::Set, [value]) => Operation::Set(*value),
        (CounterAction::Add, []) => Operation::Add(1),
        (CounterAction::Add, [delta]) => Operation::Add(*delta),
        (CounterAction::Cas, [expected, update]) => {
            Operation::Cas { expected: *expected, update: *update }
        }
        (CounterAction::Watch, []) => Operation::Watch(a.every),
        (CounterAction::Delete, []) => Operation::Delete,
        (action, numbers) => {
            let (name, needs) = match action {
                CounterAction::Get => ("get", "no number"),
                CounterAction::Set => ("set", "one number"),
                CounterAction::Add => ("add", "at most one number"),
                CounterAction::Cas => ("cas", "two numbers (expected and new value)"),
                CounterAction::Watch => ("watch", "no number"),
                CounterAction::Delete => ("delete", "no number"),
            };
            return Err(Failure::usage(format!(
                "counter {name} takes {needs}, but got {}",
                numbers.len()
            )));
        }
    })
}

async fn execute(counter: &Counter, operation: Operation, json: bool) -> Result<u8, CounterError> {
    let value = match operation {
        Operation::Get => counter.get().await?,
        Operation::Set(value) => counter.set(value).await.map(|()| value)?,
        Operation::Add(delta) => counter.add_and_get(delta).await?,
        Operation::Cas { expected, update } => {
            let previous = counter.compare_and_swap(expected, update).await?;
            let swapped = previous == expected;
            print_value(
                counter.name(),
                if swapped { update } else { previous },
                Some(swapped),
                json,
            );
            return Ok(if swapped { 0 } else { CAS_MISMATCH });
        }
        Operation::Watch(every) => return watch(counter, every, json).await,
        Operation::Delete => {
            counter.delete().await?;
            if json {
                output::object("counter", json!({"name": counter.name(), "deleted": true}));
            }
            return Ok(0);
        }
    };
    print_value(counter.name(), value, None, json);
    Ok(0)
}

async fn watch(counter: &Counter, every: Duration, json: bool) -> Result<u8, CounterError> {
    let mut last = None;
    loop {
        let value = counter.get().await?;
        if last.replace(value) != Some(value) {
            print_value(counter.name(), value, None, json);
        }
        tokio::time::sleep(every).await;
    }
}

fn print_value(name: &str, value: i64, swapped: Option<bool>, json: bool) {
    if json {
        let mut fields = json!({"name": name, "value": value});
        if let Some(swapped) = swapped {
            fields["swapped"] = json!(swapped);
        }
        output::object("counter", fields);
    } else {
        output::line(&value.to_string());
    }
}

fn failed(name: &str, e: &CounterError) -> Failure {
    let f =
        Failure::run(format!("cannot use counter {}: {e}", output::escaped(name))).coded(e.code());
    match e.hint() {
        Some(hint) => f.hint(hint),
        None => f,
    }
}
