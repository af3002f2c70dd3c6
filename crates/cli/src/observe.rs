//! Polls a cluster without joining it, for `view`, `status` and `leader`.

use crate::args::ObserveArgs;
use crate::failure::Failure;
use crate::signals::Signals;
use crate::{join, output};
use rgroups::{Address, Channel, Diagnose, ObserveError, ObservedView, Observer};
use serde_json::{Value, json};
use std::time::Duration;

/// The pause between two queries of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time that `--follow` waits before it reports that the members are gone.
const MAX_SILENCE: Duration = Duration::from_secs(3);

/// One line of output, in both formats.
#[derive(Debug)]
pub(crate) struct Line {
    /// The `type` of the JSON object.
    pub(crate) kind: &'static str,
    pub(crate) fields: Value,
    /// The text form, which also decides whether `--follow` has seen a change.
    pub(crate) text: String,
}

impl Line {
    fn print(&self, json: bool) {
        match json {
            true => output::object(self.kind, self.fields.clone()),
            false => output::line(&self.text),
        }
    }
}

/// Prints the lines of `query` and returns its exit code. With `--follow`, repeats the query until a
/// signal arrives, and prints each result that differs from the previous one.
pub(crate) async fn run(
    cluster: &str,
    a: &ObserveArgs,
    json: bool,
    query: impl AsyncFn(&mut Observer, Duration) -> Result<(Vec<Line>, u8), ObserveError>,
) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let mut observer = start(cluster, a.connection.config()?)?;
    let poll = async {
        let (mut lines, code) = query(&mut observer, a.timeout).await.map_err(|e| match e {
            ObserveError::NoMembers { .. } => {
                join::with_version_hint(failure(&e), cluster, a.connection.config())
            }
            _ => failure(&e),
        })?;
        lines.iter().for_each(|line| line.print(json));
        if !a.follow {
            return Ok(code);
        }
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let next = match query(&mut observer, a.timeout.min(MAX_SILENCE)).await {
                Ok((next, _)) => next,
                Err(ObserveError::NoMembers { .. }) => {
                    vec![Line { kind: "no_members", fields: json!({}), text: "no members".into() }]
                }
                Err(e) => return Err(failure(&e)),
            };
            if !next.iter().map(|line| &line.text).eq(lines.iter().map(|line| &line.text)) {
                next.iter().for_each(|line| line.print(json));
                lines = next;
            }
        }
    };
    tokio::select! {
        outcome = poll => outcome,
        code = signals.next() => Ok(code),
    }
}

/// Returns a member's logical name, or its short address if the name is unknown.
pub(crate) fn name(observed: &ObservedView, member: Address) -> String {
    observed.name_of(member).map_or_else(|| member.to_string(), str::to_owned)
}

/// Creates an observer of `cluster`.
pub(crate) fn start(cluster: &str, config: rgroups::Config) -> Result<Observer, Failure> {
    if config.transport() == Some("SHARED_LOOPBACK") {
        let message = "cannot observe: the inproc transport cannot reach other processes";
        return Err(Failure::usage(message).hint("use --transport udp or tcp"));
    }
    Channel::builder(config)
        .name("observer")
        .observe(cluster)
        .map_err(|e| diagnosed(format!("could not observe {cluster:?}: {e}"), &e))
}

/// Converts the error of a query.
pub(crate) fn failure(e: &ObserveError) -> Failure {
    diagnosed(e.to_string(), e)
}

fn diagnosed(message: String, e: &impl Diagnose) -> Failure {
    let failure = Failure::join(message).coded(e.code());
    e.hint().into_iter().fold(failure, Failure::hint)
}
