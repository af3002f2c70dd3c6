//! The worker process of `join` and `crash`: a member that reports its join time and each view.

use super::clock;
use super::load::Report;
use super::member::builder;
use super::process::{instructions, send_report};
use crate::args::BenchMemberArgs;
use rgroups::Event;
use std::time::Instant;

/// Runs the worker until its parent exits.
pub(super) async fn run(a: &BenchMemberArgs) -> Result<(), String> {
    let builder = builder(a)?;
    let began = Instant::now();
    let (ch, mut events) = builder
        .connect(&a.cluster)
        .await
        .map_err(|e| format!("cannot join the benchmark cluster: {e}"))?;
    send_report(&Report::Joined { took_us: began.elapsed().as_micros() as u64 });
    let mut instructions = instructions();
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(Event::View(v)) => {
                    send_report(&Report::View { members: v.members().len(), at: clock::now() });
                }
                Some(_) => {}
                None => return Err("cannot watch views: the channel closed".to_owned()),
            },
            instruction = instructions.recv() => match instruction {
                Some(_) => {}
                None => break,
            },
        }
    }
    let _ = ch.close().await;
    Ok(())
}
