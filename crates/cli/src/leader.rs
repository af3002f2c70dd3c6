//! `leader`: prints the leader of an election without joining the cluster.

use crate::args::LeaderArgs;
use crate::failure::Failure;
use crate::observe::{self, Line, name};
use crate::output;
use rgroups::{Leader, ObservedView};
use serde_json::json;

/// Exit code when there is no leader.
const NO_LEADER: u8 = 5;

/// Runs the command.
pub(crate) async fn run(a: &LeaderArgs, json: bool) -> Result<u8, Failure> {
    observe::run(&a.cluster, &a.observe, json, async |observer, timeout| {
        let groups = observer.leaders(&a.election, timeout).await?;
        // Several groups report a leader if they reach the same voters, or have different stores.
        let led = groups.iter().filter(|(_, leader)| leader.is_some());
        let lines: Vec<Line> = led.map(|group| line(&a.election, group)).collect();
        Ok(match lines.is_empty() {
            false => (lines, 0),
            true => (groups.first().map(|g| line(&a.election, g)).into_iter().collect(), NO_LEADER),
        })
    })
    .await
}

fn line(election: &str, (observed, leader): &(ObservedView, Option<Leader>)) -> Line {
    let (member, term) = leader.map(|leader| (name(observed, leader.member), leader.term)).unzip();
    let text = match member.as_deref().zip(term) {
        Some((member, term)) => format!("{} leads (term {term})", output::escaped(member)),
        None => "no leader".to_owned(),
    };
    let view = observed.view().id().id;
    let fields = json!({"election": election, "leader": member, "term": term, "view": view});
    Line { kind: "leader", fields, text }
}
