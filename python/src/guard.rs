//! A held lock, and the task that gives it up if Python hangs.
//!
//! The member renews its lease without Python, so a hung interpreter would hold its locks forever.

use std::fmt;
use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pyo3::prelude::*;
use rgroups::{Channel, CoordinationError, LockGuard, LockLoss};
use tokio::sync::{oneshot, watch};

use crate::failure::Failure;
use crate::fork::Owned;
use crate::operation::Operation;
use crate::{duration, locked};

/// Why the holder must no longer act under the lock.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Library(LockLoss),
    Stalled,
    HeldTooLong,
    /// The lock is kept until its job has ended.
    Stopped,
    Released,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Library(loss) => loss.fmt(f),
            Self::Stalled => f.write_str("its holder has stalled for longer than stall_timeout"),
            Self::HeldTooLong => f.write_str("it was held for longer than max_hold"),
            Self::Stopped => f.write_str("the member has resigned or is shutting down"),
            Self::Released => f.write_str("it was released"),
        }
    }
}

/// Times are on the clock of [`Channel::uptime`].
struct State {
    /// `None` once the supervisor is releasing the lock.
    held: Option<Arc<LockGuard>>,
    /// The first reason. It is set before the lock is released.
    loss: Option<Loss>,
    heartbeat_by: Option<Duration>,
    release_by: Option<Duration>,
}

impl State {
    /// Returns why the lock must be given up without its holder.
    fn overdue(&self, now: Duration) -> Option<Loss> {
        if self.release_by.is_some_and(|at| at <= now) {
            Some(Loss::HeldTooLong)
        } else if self.heartbeat_by.is_some_and(|at| at <= now) {
            Some(Loss::Stalled)
        } else {
            None
        }
    }

    fn deadline(&self) -> Option<Duration> {
        self.heartbeat_by.into_iter().chain(self.release_by).min()
    }
}

struct Shared {
    channel: Channel,
    description: String,
    state: watch::Sender<State>,
}

impl Shared {
    /// Returns the loss, after checking the clock. The supervisor may not have run since a pause.
    fn loss(&self) -> Option<Loss> {
        let state = self.state.borrow();
        if state.loss.is_some() {
            return state.loss;
        }
        let lease = state.held.as_ref().and_then(|held| held.loss()).map(Loss::Library);
        let loss = lease.or_else(|| state.overdue(self.channel.uptime()))?;
        drop(state);
        Some(self.mark_lost(loss))
    }

    /// Returns the first loss.
    fn mark_lost(&self, mut loss: Loss) -> Loss {
        self.state.send_modify(|state| loss = *state.loss.get_or_insert(loss));
        loss
    }

    fn failure(&self, loss: Loss) -> Failure {
        let message = format!("lost {}: {loss}", self.description);
        Failure::new("LockLostError", message).with_code("RG0915")
    }
}

/// Receives the voters' confirmation of a release.
type Confirmation = oneshot::Sender<Result<(), CoordinationError>>;

pub(crate) struct Supervisor {
    shared: Arc<Shared>,
    held: Arc<LockGuard>,
    /// Closes if the guard is dropped.
    release: oneshot::Receiver<Confirmation>,
}

impl Supervisor {
    /// Holds the lock until it is released or overdue. `stop` asks the holder to release it.
    pub(crate) async fn run(mut self, stop: Pin<&mut impl Future<Output = ()>>) {
        let confirmation = self.hold(stop).await;
        self.shared.state.send_modify(|state| state.held = None);
        if let (Some(held), Some(confirmation)) = (Arc::into_inner(self.held), confirmation) {
            let _ = confirmation.send(held.unlock().await);
        }
    }

    async fn hold(&mut self, mut stop: Pin<&mut impl Future<Output = ()>>) -> Option<Confirmation> {
        let shared = &self.shared;
        let mut changes = shared.state.subscribe();
        loop {
            let now = shared.channel.uptime();
            let (overdue, deadline, is_lost) = {
                let state = changes.borrow_and_update();
                (state.overdue(now), state.deadline(), state.loss.is_some())
            };
            if let Some(loss) = overdue {
                shared.mark_lost(loss);
                let member = shared.channel.name();
                tracing::warn!(member, code = "RG0915", "gave up {}: {loss}", shared.description);
                return None;
            }
            let expiry = async {
                match deadline {
                    Some(at) => shared.channel.sleep(at.saturating_sub(now)).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                confirmation = &mut self.release => return confirmation.ok(),
                loss = self.held.lost(), if !is_lost => {
                    shared.mark_lost(Loss::Library(loss));
                }
                () = &mut stop, if !is_lost => {
                    shared.mark_lost(Loss::Stopped);
                }
                _ = changes.changed() => {}
                () = expiry => {}
            }
        }
    }
}

/// Dropping it releases the lock.
#[pyclass(frozen, weakref, module = "rgroups._native")]
pub(crate) struct Guard {
    shared: Owned<Arc<Shared>>,
    /// `None` after the first release.
    release: Owned<Mutex<Option<oneshot::Sender<Confirmation>>>>,
    token: u64,
}

impl Guard {
    /// Python must [claim](Self::claim) the guard within `stall_timeout`.
    pub(crate) fn new(
        channel: Channel,
        held: LockGuard,
        description: String,
        stall_timeout: Option<Duration>,
        max_hold: Option<Duration>,
    ) -> (Self, Supervisor) {
        let (now, token, held) = (channel.uptime(), held.token(), Arc::new(held));
        let state = watch::Sender::new(State {
            held: Some(Arc::clone(&held)),
            loss: None,
            heartbeat_by: stall_timeout.map(|timeout| now + timeout),
            release_by: max_hold.map(|limit| now + limit),
        });
        let shared = Arc::new(Shared { channel, description, state });
        let (sender, release) = oneshot::channel();
        let supervisor = Supervisor { shared: Arc::clone(&shared), held, release };
        let release = Owned::new(Mutex::new(Some(sender)));
        (Self { shared: Owned::new(shared), release, token }, supervisor)
    }
}

#[pymethods]
impl Guard {
    fn token(&self) -> u64 {
        self.token
    }

    fn is_inherited(&self) -> bool {
        self.shared.is_inherited()
    }

    /// Takes the grant. Returns `false` if it has waited too long, and was given up.
    fn claim(&self) -> PyResult<bool> {
        let shared = self.shared.get()?;
        if shared.loss() == Some(Loss::Stalled) {
            return Ok(false);
        }
        shared.state.send_modify(|state| state.heartbeat_by = None);
        Ok(true)
    }

    /// Gives the lock up unless this is called again within `timeout`. Returns whether it is held.
    fn expect_heartbeat(&self, timeout: f64) -> PyResult<bool> {
        let shared = self.shared.get()?;
        if shared.loss() == Some(Loss::Stalled) {
            return Ok(false);
        }
        let by = shared.channel.uptime() + duration("stall_timeout", timeout)?;
        shared.state.send_modify(|state| state.heartbeat_by = Some(by));
        Ok(shared.state.borrow().held.is_some())
    }

    fn is_lost(&self) -> PyResult<bool> {
        Ok(self.shared.get()?.loss().is_some())
    }

    /// Returns whether the guard had been lost or stopped when it was released.
    fn was_lost(&self) -> PyResult<bool> {
        Ok(!matches!(self.shared.get()?.loss(), None | Some(Loss::Released)))
    }

    fn was_stopped(&self) -> PyResult<bool> {
        Ok(self.shared.get()?.loss() == Some(Loss::Stopped))
    }

    fn check(&self) -> PyResult<()> {
        let shared = self.shared.get()?;
        shared.loss().map_or(Ok(()), |loss| Err(shared.failure(loss).into()))
    }

    fn valid_for(&self) -> PyResult<f64> {
        let shared = self.shared.get()?;
        if shared.loss().is_some() {
            return Ok(0.0);
        }
        let (state, now) = (shared.state.borrow(), shared.channel.uptime());
        let lease = state.held.as_ref().map_or(Duration::ZERO, |held| held.valid_for());
        let limit = state.deadline().map_or(lease, |at| at.saturating_sub(now));
        Ok(lease.min(limit).as_secs_f64())
    }

    fn lost(&self) -> PyResult<Operation> {
        let mut changes = self.shared.get()?.state.subscribe();
        Ok(Operation::infallible(async move {
            // The channel closes only after the lock is released.
            let _ = changes.wait_for(|state| state.loss.is_some()).await;
        }))
    }

    /// Releases the lock at once. The operation only waits for the confirmation.
    fn release(&self) -> PyResult<Operation> {
        let shared = self.shared.get()?;
        let Some(release) = locked(self.release.get()?).take() else {
            return Ok(Operation::infallible(async {}));
        };
        let loss = shared.loss().unwrap_or_else(|| shared.mark_lost(Loss::Released));
        let failure = (loss != Loss::Released).then(|| shared.failure(loss));
        let (confirmation, confirmed) = oneshot::channel();
        let _ = release.send(confirmation);
        Ok(Operation::new(async move {
            if let Some(failure) = failure {
                return Err(failure);
            }
            // A supervisor that has just ended has released the lock without a confirmation.
            confirmed.await.unwrap_or(Ok(())).map_err(Failure::from)
        }))
    }
}
