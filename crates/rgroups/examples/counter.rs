//! Three members draw unique ticket numbers from a shared counter.
//!
//! `cargo run -p rgroups --example counter`

use rgroups::{Channel, Config, CoordinationError};
use std::collections::BTreeSet;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const TICKETS: usize = 100;

/// Draws ticket numbers that are unique across the group.
async fn draw(channel: Channel) -> Result<Vec<i64>, CoordinationError> {
    let mut tickets = Vec::new();
    for _ in 0..TICKETS {
        tickets.push(channel.counter("tickets").increment().await?);
    }
    Ok(tickets)
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Failure> {
    // An update succeeds once two of the three members have stored it.
    let builder = Channel::builder(Config::in_process()).voters(3);
    let mut members = Vec::new();
    for name in ["A", "B", "C"] {
        members.push(builder.clone().name(name).join("tickets").await?);
    }
    let tasks: Vec<_> = members.iter().map(|member| tokio::spawn(draw(member.clone()))).collect();
    let mut all = BTreeSet::new();
    for task in tasks {
        all.extend(task.await??);
    }
    let last = i64::try_from(members.len() * TICKETS)?;
    assert_eq!(all, (1..=last).collect(), "each number is drawn exactly once");
    println!("{} tickets, no duplicates", all.len());
    for channel in members.into_iter().rev() {
        channel.close().await?;
    }
    Ok(())
}
