//! `leader`: who leads a cluster, and every change of that. Joins it to see.

use crate::args::LeaderArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, output};
use rgroups::{Channel, Leader};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// How long the members of a view may take to agree whether it is primary.
const DECIDED_WITHIN: Duration = Duration::from_secs(10);
/// Nobody leads.
const NOBODY: u8 = 5;

/// Runs the command.
pub(crate) async fn run(a: &LeaderArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let (ch, events) = join::join(&a.cluster, &a.join).await?;
    // Tells senders that this member does not receive messages.
    drop(events);
    let mut leaders = ch.leader();
    let decided_by = Instant::now() + DECIDED_WITHIN;
    let code = loop {
        tokio::select! {
            leader = leaders.next() => match leader {
                Some(Leader::Nobody) if a.once => {}
                Some(leader) => {
                    told(&ch, leader, json).await;
                    if a.once {
                        break 0;
                    }
                }
                None => return Err(Failure::run("the channel closed")),
            },
            () = tokio::time::sleep_until(decided_by), if a.once => {
                told(&ch, Leader::Nobody, json).await;
                break NOBODY;
            }
            code = signals.next() => break code,
        }
    };
    leave(ch, &mut signals).await;
    Ok(code)
}

async fn told(ch: &Channel, leader: Leader, json: bool) {
    let view = ch.view();
    output::named(ch, &view).await;
    let who = match leader {
        Leader::Me => Some(ch.address()),
        Leader::Other(who) => Some(who),
        Leader::Nobody => None,
    };
    if json {
        let name = who.map(|who| output::name(ch, who));
        let fields = json!({"leader": name, "me": leader.is_me(), "view": view.id().id});
        return output::object("leader", fields);
    }
    let me = if leader.is_me() { " (this member)" } else { "" };
    match who {
        Some(who) => output::line(&format!("{} leads{me}", output::member(ch, who))),
        None => output::line("nobody leads"),
    }
}
