//! Primitives at which the [explorer] can switch threads. Outside an exploration they act like those
//! of `std`, so all unit tests share one build.

use super::explorer;
use std::ops::{Deref, DerefMut};
use std::sync::{LockResult, PoisonError, TryLockError, TryLockResult};
use std::time::Duration;
use tokio::sync::Notify;

/// A flag that allows a switch before each access.
#[derive(Debug)]
pub(crate) struct AtomicBool(std::sync::atomic::AtomicBool);

impl AtomicBool {
    pub(crate) fn new(value: bool) -> Self {
        Self(value.into())
    }
}

impl Deref for AtomicBool {
    type Target = std::sync::atomic::AtomicBool;

    fn deref(&self) -> &Self::Target {
        if explorer::is_active() {
            explorer::switch();
        }
        &self.0
    }
}

/// A mutex whose `lock` ignores poisoning, as its callers do.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T> {
    value: std::sync::Mutex<T>,
    /// Locked first during an exploration, so that `value` never blocks the system thread.
    scheduled: shuttle::sync::Mutex<()>,
}

pub(crate) struct MutexGuard<'a, T> {
    mutex: &'a Mutex<T>,
    /// Declared before `scheduled`, so that it is released first.
    value: std::sync::MutexGuard<'a, T>,
    scheduled: Option<shuttle::sync::MutexGuard<'a, ()>>,
}

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: value.into(), scheduled: shuttle::sync::Mutex::new(()) }
    }

    pub(crate) fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        let mut scheduled = None;
        if explorer::is_active() {
            scheduled = Some(self.scheduled.lock().unwrap_or_else(PoisonError::into_inner));
        }
        let value = self.value.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(MutexGuard { mutex: self, value, scheduled })
    }

    pub(crate) fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        let mut scheduled = None;
        if explorer::is_active() {
            scheduled = Some(self.scheduled.try_lock().map_err(|_| TryLockError::WouldBlock)?);
        }
        let value = self.value.try_lock().map_err(|_| TryLockError::WouldBlock)?;
        Ok(MutexGuard { mutex: self, value, scheduled })
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

/// A condition variable for one waiter. That of `shuttle` never times out.
#[derive(Debug, Default)]
pub(crate) struct Condvar {
    system: std::sync::Condvar,
    scheduled: Notify,
}

impl Condvar {
    pub(crate) fn notify_one(&self) {
        self.system.notify_one();
        // `Notify::notify_one` would remember a notification that nobody waits for.
        self.scheduled.notify_waiters();
    }

    /// Like the method of `std`, but does not tell whether the timeout has expired.
    pub(crate) fn wait_timeout<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> LockResult<(MutexGuard<'a, T>, ())> {
        if guard.scheduled.is_none() {
            let result = self.system.wait_timeout(guard.value, timeout);
            guard.value = result.unwrap_or_else(PoisonError::into_inner).0;
            return Ok((guard, ()));
        }
        let notified = self.scheduled.notified();
        let mutex = guard.mutex;
        drop(guard);
        explorer::wait(notified, Some(timeout));
        Ok((mutex.lock().unwrap_or_else(PoisonError::into_inner), ()))
    }
}
