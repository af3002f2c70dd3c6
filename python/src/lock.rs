//! Requests for locks, permits and leaderships.
//!
//! A request runs on the runtime, so that a grant is supervised even if Python never takes it.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use rgroups::{Channel, CoordinationError, LockGuard, LockStatus};
use tokio::sync::oneshot;

use crate::address::Address;
use crate::failure::Failure;
use crate::flag::Flag;
use crate::fork::Owned;
use crate::guard::Guard;
use crate::operation::{Operation, Output};
use crate::{duration, optional_duration, runtime};

#[derive(Clone)]
pub(crate) enum Target {
    Lock(rgroups::Lock),
    Semaphore(rgroups::Semaphore),
    Leadership(rgroups::Election),
}

impl Target {
    async fn acquire(&self, timeout: Option<Duration>) -> Result<LockGuard, CoordinationError> {
        match (self, timeout) {
            (Self::Lock(lock), None) => lock.lock().await,
            (Self::Lock(lock), Some(timeout)) => lock.try_lock(timeout).await,
            (Self::Semaphore(semaphore), None) => semaphore.acquire().await,
            (Self::Semaphore(semaphore), Some(timeout)) => semaphore.try_acquire(timeout).await,
            (Self::Leadership(election), _) => election.campaign().await,
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Lock(lock) => lock.to_string(),
            Self::Semaphore(semaphore) => format!("semaphore {:?}", semaphore.name()),
            Self::Leadership(election) => {
                format!("the leadership of election {:?}", election.name())
            }
        }
    }
}

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Lock(Owned<(Channel, Target)>);

impl Lock {
    pub(crate) fn new(channel: &Channel, target: Target) -> Self {
        Self(Owned::new((channel.clone(), target)))
    }
}

fn status_fields(status: LockStatus) -> Output {
    let holders = status.holders.iter();
    let holders = holders.map(|h| (Address(h.member), h.token, h.held_for.as_secs_f64()));
    Output::new((holders.collect::<Vec<_>>(), status.waiting))
}

#[pymethods]
impl Lock {
    /// Requests the lock for the Python task `task`.
    ///
    /// A shutdown waits for the guard of a job. With `stop`, that flag and a shutdown end the request,
    /// and later ask the job to stop.
    fn acquire(
        &self,
        task: u64,
        is_job: bool,
        timeout: Option<f64>,
        stall_timeout: Option<f64>,
        max_hold: Option<f64>,
        stop: Option<&Flag>,
    ) -> PyResult<Operation> {
        let (channel, target) = self.0.get()?.clone();
        let timeout = optional_duration("timeout", timeout)?;
        let stall_timeout = optional_duration("stall_timeout", stall_timeout)?;
        let max_hold = optional_duration("max_hold", max_hold)?;
        let (raised, draining) = (stop.map(Flag::raised).transpose()?, channel.draining());
        let stop = async move {
            let Some(raised) = raised else { return pending().await };
            tokio::select! {
                () = raised => {}
                () = draining => {}
            }
        };

        let (mut sender, grant) = oneshot::channel();
        runtime::spawn_for(task, async move {
            let mut stop = pin!(stop);
            let result = tokio::select! {
                biased;
                () = sender.closed() => return,
                () = &mut stop => Err(Failure::closed("the campaign has ended")),
                result = target.acquire(timeout) => result.map_err(Failure::from),
            };
            let held = match result {
                Ok(held) => held,
                Err(failure) => return drop(sender.send(Err(failure))),
            };
            let _running = is_job.then(|| channel.delay_shutdown());
            let (guard, supervisor) =
                Guard::new(channel, held, target.describe(), stall_timeout, max_hold);
            // If the request was cancelled meanwhile, this drops the guard, which releases the lock.
            drop(sender.send(Ok(guard)));
            rgroups::separate_task(supervisor.run(stop)).await;
        })?;
        Ok(Operation::new(async move {
            grant.await.unwrap_or_else(|_| Err(Failure::new("StoreError", "the request panicked")))
        }))
    }

    fn status(&self, timeout: f64) -> PyResult<Operation> {
        let timeout = duration("timeout", timeout)?;
        match self.0.get()?.1.clone() {
            Target::Lock(lock) => {
                Ok(Operation::of_output(
                    async move { Ok(status_fields(lock.status(timeout).await?)) },
                ))
            }
            Target::Semaphore(semaphore) => Ok(Operation::of_output(async move {
                Ok(status_fields(semaphore.status(timeout).await?))
            })),
            Target::Leadership(_) => Err(PyValueError::new_err("an election has no status")),
        }
    }
}
