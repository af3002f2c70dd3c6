//! `evict`: joins a cluster and removes one of its members.

use crate::args::EvictArgs;
use crate::failure::Failure;
use crate::status::Snapshot;
use crate::{host_cluster, join, observe, output};
use rgroups::{Address, Channel, EvictError};
use serde_json::json;
use std::time::Duration;

/// Exit code when the member was removed but has not acknowledged it.
const UNACKNOWLEDGED: u8 = 5;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the command.
pub(crate) async fn run(a: &EvictArgs, json: bool) -> Result<u8, Failure> {
    let config = a.join.connection.config()?;
    let joining = async {
        // Unlike a joiner, an observer learns the name of a frozen member and never founds a group.
        let mut observer = observe::start(&a.cluster, config.clone())?;
        let views = observer.reports(SEARCH_TIMEOUT).await.map_err(|e| observe::failure(&e))?;
        let member = Snapshot::new(&a.cluster, &views, &[]).resolve(&a.member)?;
        let joining = join::builder_with(&a.join, config)?.administrative().join(&a.cluster);
        Ok((join::within_timeout(&a.cluster, &a.join, joining).await?, member))
    };
    host_cluster::session(joining, async |ch, member| {
        host_cluster::within(a.timeout, evict(ch, member, a, json)).await
    })
    .await
}

async fn evict(ch: &Channel, member: Address, a: &EvictArgs, json: bool) -> Result<u8, Failure> {
    let acknowledged = match ch.evict(member, &a.reason).await {
        // The join has waited until a frozen coordinator was excluded, or has reached another group.
        Err(EvictError::NotMember(_)) => false,
        result => result?.acknowledged,
    };
    let name = output::escaped(&a.member);
    if json {
        output::object("evicted", json!({"member": a.member, "acknowledged": acknowledged}));
    } else if acknowledged {
        output::line(&format!("evicted {name}; it has received the reason and stopped"));
    } else {
        output::line(&format!(
            "{name} is no longer in the view, but has not acknowledged the eviction; stop its \
             process, or it may return through a merge"
        ));
    }
    Ok(if acknowledged { 0 } else { UNACKNOWLEDGED })
}
