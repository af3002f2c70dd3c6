//! `evict`: joins a cluster and removes one of its members.

use crate::args::EvictArgs;
use crate::failure::Failure;
use crate::{host_cluster, join, members, output};
use rgroups::Channel;
use serde_json::json;

/// Exit code when the member was removed but has not acknowledged it.
const UNACKNOWLEDGED: u8 = 5;

/// Runs the command.
pub(crate) async fn run(a: &EvictArgs, json: bool) -> Result<u8, Failure> {
    let joining = join::builder(&a.join)?.join(&a.cluster);
    let joining = async { Ok((join::within_timeout(&a.cluster, &a.join, joining).await?, ())) };
    host_cluster::session(joining, async |ch, ()| evict(ch, a, json).await).await
}

async fn evict(ch: &Channel, a: &EvictArgs, json: bool) -> Result<u8, Failure> {
    let member = members::resolve(ch, &a.member).await?;
    let acknowledged = ch.evict(member, &a.reason).await?.acknowledged;
    let name = output::member(ch, member);
    if json {
        let name = output::name(ch, member);
        output::object("evicted", json!({"member": name, "acknowledged": acknowledged}));
    } else if acknowledged {
        output::line(&format!("evicted {name}; it has received the reason and stopped"));
    } else {
        output::line(&format!(
            "removed {name} from the view, but it has not acknowledged the eviction; stop its \
             process, or it may return through a merge"
        ));
    }
    Ok(if acknowledged { 0 } else { UNACKNOWLEDGED })
}
