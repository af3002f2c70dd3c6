//! The control socket between `up` and `up-ctl`. Each connection carries one JSON line in each
//! direction.

use super::socket;
use crate::args::{UpAction, UpCtlArgs};
use crate::failure::Failure;
use crate::output;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, oneshot};

/// Timeout for a request. It is long because `partition` and `heal` wait for the new views.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A request from `up-ctl`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase")]
pub(crate) enum Request {
    /// Kill a member.
    Kill {
        /// The member's name.
        member: String,
    },
    /// Make a member leave.
    Leave {
        /// The member's name.
        member: String,
    },
    /// Pause a member.
    Pause {
        /// The member's name.
        member: String,
        /// The duration of the pause, in milliseconds.
        ms: u64,
    },
    /// Make a member read slowly under load.
    Slow {
        /// The member's name.
        member: String,
        /// The duration of the fault, in milliseconds.
        ms: u64,
    },
    /// Partition one member from all others.
    Isolate {
        /// The member's name.
        member: String,
    },
    /// Start a member.
    Add {
        /// The member's name; `None` selects the next unused letter.
        member: Option<String>,
    },
    /// Partition the network between groups.
    Partition {
        /// The member names in each group.
        groups: Vec<Vec<String>>,
    },
    /// Heal all partitions.
    Heal,
    /// List the members.
    Status,
    /// Stop the cluster.
    Stop,
}

/// A reply from `up`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reply {
    /// Whether the request succeeded.
    pub(crate) ok: bool,
    /// The human-readable result.
    pub(crate) text: String,
    /// The machine-readable result.
    pub(crate) data: Value,
}

/// The queue of requests to the parent.
pub(crate) type Sender = mpsc::Sender<(Request, oneshot::Sender<Reply>)>;

/// Passes a request to the parent, and waits for its reply.
pub(crate) async fn submit(parent: &Sender, request: Request) -> Reply {
    let (reply_tx, reply_rx) = oneshot::channel();
    // If the parent has stopped, the reply channel is dropped with the request.
    let _ = parent.send((request, reply_tx)).await;
    let text = "request not handled: the cluster is stopping".to_owned();
    reply_rx.await.unwrap_or(Reply { ok: false, text, data: Value::Null })
}

/// Returns the path of the current user's control socket called `name`.
pub(crate) fn socket_path(name: &str) -> Result<PathBuf, Failure> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
        return Err(Failure::usage(format!(
            "invalid --control {name:?}: use letters, digits, - and _"
        )));
    }
    let user = std::env::var(if cfg!(windows) { "USERNAME" } else { "USER" })
        .unwrap_or_else(|_| "user".into());
    let user: String = user.chars().filter(char::is_ascii_alphanumeric).collect();
    Ok(socket::directory().join(format!("rgroups-up-{user}-{name}.sock")))
}

/// Runs the `up-ctl` command.
pub(crate) async fn send(a: &UpCtlArgs, json: bool) -> Result<u8, Failure> {
    let request = request(&a.action)?;
    let path = socket_path(&a.control)?;
    let reply = tokio::time::timeout(REPLY_TIMEOUT, exchange(&path, &request)).await;
    let reply = reply.map_err(|_| {
        Failure::run(format!("timed out after {REPLY_TIMEOUT:?} waiting for `rgroups up` to reply"))
    })??;
    if json {
        output::object("reply", serde_json::json!({"ok": reply.ok, "data": reply.data}));
    }
    if !reply.ok {
        return Err(Failure::run(reply.text));
    }
    if !json {
        output::line(&reply.text);
    }
    Ok(0)
}

async fn exchange(path: &Path, request: &Request) -> Result<Reply, Failure> {
    let stream = socket::connect(path).await.map_err(|e| {
        Failure::run(format!(
            "cannot connect to `rgroups up` at control socket {}: {e}",
            path.display()
        ))
        .hint("start a cluster in another terminal: rgroups up --nodes 3")
    })?;
    let (read, mut write) = tokio::io::split(stream);
    let io_failure = |e: std::io::Error| {
        Failure::run(format!("connection to the `rgroups up` process failed: {e}"))
    };
    let line = serde_json::to_string(request)
        .map_err(|e| Failure::run(format!("cannot encode the request to `rgroups up`: {e}")))?
        + "\n";
    write.write_all(line.as_bytes()).await.map_err(io_failure)?;
    let mut reply_line = String::new();
    BufReader::new(read).take(1 << 20).read_line(&mut reply_line).await.map_err(io_failure)?;
    serde_json::from_str(&reply_line).map_err(|e| {
        Failure::run(format!("cannot parse the reply from the running `rgroups up` process: {e}"))
    })
}

fn request(action: &UpAction) -> Result<Request, Failure> {
    Ok(match action {
        UpAction::Kill { member } => Request::Kill { member: member.clone() },
        UpAction::Leave { member } => Request::Leave { member: member.clone() },
        UpAction::Pause { member, time } => {
            Request::Pause { member: member.clone(), ms: time.as_millis() as u64 }
        }
        UpAction::Slow { member, time } => {
            Request::Slow { member: member.clone(), ms: time.as_millis() as u64 }
        }
        UpAction::Add { member } => Request::Add { member: member.clone() },
        UpAction::Partition { groups } => Request::Partition { groups: parse_groups(groups)? },
        UpAction::Heal => Request::Heal,
        UpAction::Status => Request::Status,
        UpAction::Stop => Request::Stop,
    })
}

/// Parses `A,B / C`, regardless of how it is split into arguments.
fn parse_groups(words: &[String]) -> Result<Vec<Vec<String>>, Failure> {
    let text = words.join(" ");
    let groups: Vec<Vec<String>> = text
        .split('/')
        .map(|g| {
            let names = g.split([',', ' ']).map(str::trim).filter(|n| !n.is_empty());
            names.map(str::to_owned).collect()
        })
        .collect();
    check_groups(&groups)
        .map_err(|why| Failure::usage(why).hint("for example: rgroups up-ctl partition A,B / C"))?;
    Ok(groups)
}

/// Checks that there are at least two groups, and that they are non-empty and disjoint.
pub(crate) fn check_groups(groups: &[Vec<String>]) -> Result<(), String> {
    if groups.len() < 2 || groups.iter().any(Vec::is_empty) {
        return Err("invalid partition: expected at least two non-empty groups".to_owned());
    }
    let mut all: Vec<&String> = groups.iter().flatten().collect();
    all.sort();
    match all.windows(2).find(|w| w[0] == w[1]) {
        Some(duplicate) => Err(format!("invalid partition: {:?} is in two groups", duplicate[0])),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(text: &str) -> Result<Vec<Vec<String>>, Failure> {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        parse_groups(&words)
    }

    #[test]
    fn groups_are_separated_by_slashes() {
        let parsed = groups("A,B / C").ok();
        assert_eq!(parsed, Some(vec![vec!["A".into(), "B".into()], vec!["C".into()]]));
        assert_eq!(groups("A/B").ok().map(|g| g.len()), Some(2));
    }

    #[test]
    fn invalid_groups_are_rejected() {
        assert!(groups("A,B").is_err());
        assert!(groups("A / ").is_err());
        assert!(groups("A,B / B").is_err());
    }

    #[test]
    fn control_name_cannot_escape_its_directory() {
        assert!(socket_path("../x").is_err());
        assert!(socket_path("second-1").is_ok());
    }
}
