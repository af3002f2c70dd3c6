//! `view`: joins a cluster and prints its view.

use crate::args::ViewArgs;
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, output};
use rgroups::{Event, PrimaryStatus};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time to wait for the members to agree whether the view is primary.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the command.
pub(crate) async fn run(a: &ViewArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let (ch, mut events) = join::join(&a.cluster, &a.join).await?;
    events.ignore_messages();
    let mut deadline = Instant::now() + PRIMARY_TIMEOUT;
    let code = loop {
        tokio::select! {
            ev = events.next() => match ev {
                Some(Event::View(v)) => {
                    output::await_names(&ch, &v).await;
                    if json {
                        output::object("view", output::view_json(&ch, &v));
                    } else {
                        output::line(&output::view(&ch, &v));
                    }
                    if !a.follow && ch.primary_status().is_none() {
                        break 0;
                    }
                    deadline = Instant::now() + PRIMARY_TIMEOUT;
                }
                Some(Event::Primary { view, primary_status }) if a.follow || primary_status != PrimaryStatus::Unknown => {
                    output::primary_status(view, primary_status, json);
                    if !a.follow {
                        break 0;
                    }
                }
                Some(_) => {}
                None => return Err(Failure::run("cannot watch views: the channel closed")),
            },
            () = tokio::time::sleep_until(deadline), if !a.follow && ch.primary_status().is_some() => {
                output::primary_status(ch.view().id(), PrimaryStatus::Unknown, json);
                break 0;
            }
            code = signals.next() => break code,
        }
    };
    leave(ch, &mut signals).await;
    Ok(code)
}
