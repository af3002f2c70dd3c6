//! The JGroups members of `--peer java`. Their failure ends the comparison, but not the benchmark.

use super::workers::WorkerPool;
use super::{java, machine};
use crate::args::{Implementation, WorkerArgs, WorkerRole};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::{Value, json};

/// The exit code of a benchmark that measured rgroups, but failed to measure JGroups.
pub(super) const PARTIAL_SUCCESS: u8 = 5;

/// The state of the comparison with JGroups.
pub(super) enum Comparison {
    /// The comparison was not requested, or is complete.
    Inactive,
    /// The members are available for rounds.
    Running(WorkerPool),
    /// The members failed for this reason, and were killed.
    Failed(String),
}

impl Comparison {
    /// Prepares members that play `role` if `peer` is given, without starting any process.
    pub(super) fn new(
        a: &WorkerArgs,
        peer: Option<Implementation>,
        role: WorkerRole,
    ) -> Result<Comparison, Failure> {
        let Some(Implementation::Java) = peer else { return Ok(Comparison::Inactive) };
        let workers = WorkerPool::of_java(a, role)?;
        java::class_path()?;
        Ok(Comparison::Running(workers))
    }

    /// Like [`Comparison::new`], but also starts the members and waits until they are ready.
    pub(super) async fn start(
        a: &WorkerArgs,
        peer: Option<Implementation>,
        role: WorkerRole,
    ) -> Result<Comparison, Failure> {
        let mut comparison = Comparison::new(a, peer, role)?;
        comparison.run(WorkerPool::start_all).await;
        Ok(comparison)
    }

    /// Runs `step` on the members. Returns `None` if they are not running or if `step` fails.
    pub(super) async fn run<T>(
        &mut self,
        step: impl AsyncFnOnce(&mut WorkerPool) -> Result<T, Failure>,
    ) -> Option<T> {
        let Comparison::Running(workers) = self else { return None };
        match step(workers).await {
            Ok(value) => Some(value),
            Err(failure) => {
                output::note(&format!("continuing without JGroups: {}", failure.message()));
                *self = Comparison::Failed(failure.message().to_owned());
                machine::wait_until_idle().await;
                None
            }
        }
    }

    /// Kills the members, so that they do not disturb the remaining rounds.
    pub(super) fn stop(&mut self) {
        if let Comparison::Running(_) = self {
            *self = Comparison::Inactive;
        }
    }

    /// Prints a benchmark's `result` or its `text`, with the failure of the comparison, if any.
    /// Returns the exit code.
    pub(super) fn print(&self, mut result: Value, mut text: String, json: bool) -> u8 {
        let code = match self {
            Comparison::Inactive | Comparison::Running(_) => 0,
            Comparison::Failed(reason) => {
                result["java_error"] = json!(reason);
                text += &format!("\n  java: {reason}");
                PARTIAL_SUCCESS
            }
        };
        output::line(&if json { result.to_string() } else { text });
        code
    }
}
