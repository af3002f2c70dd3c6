//! `counter`: performs one operation on a distributed counter.

use crate::args::{CounterAction, CounterArgs};
use crate::failure::Failure;
#[cfg(feature = "jgroups-objects")]
use crate::join;
use crate::{host_cluster, output};
#[cfg(feature = "jgroups-objects")]
use rgroups::{Channel, jgroups};
use serde_json::json;
use std::time::Duration;

/// Exit code when `cas` finds a value other than the expected one.
const CAS_MISMATCH: u8 = 6;

/// Runs the command.
pub(crate) async fn run(a: &CounterArgs, json: bool) -> Result<u8, Failure> {
    let operation = parse_operation(a)?;
    if a.jgroups {
        #[cfg(not(feature = "jgroups-objects"))]
        return Err(host_cluster::jgroups_unavailable());
        #[cfg(feature = "jgroups-objects")]
        return host_cluster::session(join_jgroups(a), async |ch, counter| {
            let watches = matches!(operation, Operation::Watch(_));
            host_cluster::jgroups_ready(&a.shared, ch, "counter", watches).await?;
            execute(&a.counter, &counter, operation, json).await
        })
        .await;
    }
    host_cluster::run(&a.shared, a.timeout, async |ch| {
        let counter = ch.counter(&a.counter).initially(a.initial).with_timeout(a.timeout);
        execute(&a.counter, &Counter::Native(counter), operation, json).await
    })
    .await
}

#[cfg(feature = "jgroups-objects")]
async fn join_jgroups(a: &CounterArgs) -> Result<(Channel, Counter), Failure> {
    let (cluster, options) = (&a.shared.cluster, &a.shared.join);
    let mut config = options.connection.config()?;
    if !config.protocols().contains(&"COUNTER") {
        config = config.on_top("COUNTER").map_err(|e| Failure::config_error(&e))?;
    }
    let joining = join::builder_with(options, config)?.administrative().join(cluster);
    let ch = join::within_timeout(cluster, options, joining).await?;
    let counter =
        jgroups::Counter::new(&ch, &a.counter).initially(a.initial).with_timeout(a.timeout);
    Ok((ch, Counter::JGroups(counter)))
}

/// A counter in the store, or one that Java members can share.
enum Counter {
    Native(rgroups::Counter),
    #[cfg(feature = "jgroups-objects")]
    JGroups(jgroups::Counter),
}

/// Awaits a method that both kinds of [`Counter`] have, and converts its error to a [`Failure`].
macro_rules! call {
    ($counter:ident.$method:ident($($arg:expr),*)) => {
        match $counter {
            Counter::Native(c) => c.$method($($arg),*).await.map_err(Failure::from),
            #[cfg(feature = "jgroups-objects")]
            Counter::JGroups(c) => c.$method($($arg),*).await.map_err(|e| {
                Failure::from(e).context(&format!("counter {:?}", c.name()))
            }),
        }
    };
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

async fn execute(
    name: &str,
    counter: &Counter,
    operation: Operation,
    json: bool,
) -> Result<u8, Failure> {
    let value = match operation {
        Operation::Get => call!(counter.get())?,
        Operation::Set(value) => call!(counter.set(value)).map(|()| value)?,
        Operation::Add(delta) => call!(counter.add(delta))?,
        Operation::Cas { expected, update } => {
            let previous = call!(counter.compare_and_swap(expected, update))?;
            let swapped = previous == expected;
            print_value(name, if swapped { update } else { previous }, Some(swapped), json);
            return Ok(if swapped { 0 } else { CAS_MISMATCH });
        }
        Operation::Watch(every) => return watch(name, counter, every, json).await,
        Operation::Delete => {
            call!(counter.delete())?;
            if json {
                output::object("counter", json!({"name": name, "deleted": true}));
            }
            return Ok(0);
        }
    };
    print_value(name, value, None, json);
    Ok(0)
}

async fn watch(name: &str, counter: &Counter, every: Duration, json: bool) -> Result<u8, Failure> {
    let mut last = None;
    loop {
        let value = match counter {
            Counter::Native(counter) => match counter.get().await {
                // A read has no effect, so it is safe to repeat.
                Err(e) if *e.kind() == rgroups::CoordinationErrorKind::Uncertain => continue,
                result => result?,
            },
            #[cfg(feature = "jgroups-objects")]
            Counter::JGroups(_) => call!(counter.get())?,
        };
        if last.replace(value) != Some(value) {
            print_value(name, value, None, json);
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
