//! `leader`: joins a cluster and prints its leader and every change of leader.

use crate::args::LeaderArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, output};
use rgroups::{Channel, Leader};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time to wait for the members to agree whether the view is primary.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(10);
/// Exit code when there is no leader.
const NO_LEADER: u8 = 5;

/// Runs the command.
pub(crate) async fn run(a: &LeaderArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let (ch, events) = join::join(&a.cluster, &a.join).await?;
    // Dropping the event stream signals to senders that this member does not receive messages.
    drop(events);
    let mut leaders = ch.leader();
    let deadline = Instant::now() + PRIMARY_TIMEOUT;
    let code = loop {
        tokio::select! {
            leader = leaders.next() => match leader {
                Some(Leader::None) if a.once => {}
                Some(leader) => {
                    print_leader(&ch, leader, json).await;
                    if a.once {
                        break 0;
                    }
                }
                None => return Err(Failure::run("cannot watch the leader: the channel closed")),
            },
            () = tokio::time::sleep_until(deadline), if a.once => {
                print_leader(&ch, Leader::None, json).await;
                break NO_LEADER;
            }
            code = signals.next() => break code,
        }
    };
    leave(ch, &mut signals).await;
    Ok(code)
}

async fn print_leader(ch: &Channel, leader: Leader, json: bool) {
    let view = ch.view();
    output::await_names(ch, &view).await;
    let addr = match leader {
        Leader::Me => Some(ch.address()),
        Leader::Other(addr) => Some(addr),
        Leader::None => None,
    };
    if json {
        let name = addr.map(|addr| output::name(ch, addr));
        let fields = json!({"leader": name, "me": leader.is_me(), "view": view.id().id});
        return output::object("leader", fields);
    }
    let me = if leader.is_me() { " (this member)" } else { "" };
    match addr {
        Some(addr) => output::line(&format!("{} leads{me}", output::member(ch, addr))),
        None => output::line("no leader"),
    }
}
