//! Counts forks, and keeps them out of the moments in which an open socket is not registered.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The interval at which a fork and a [`ForkGuard`] check whether the other has ended. They cannot
/// use a mutex, which a child would inherit in its locked state.
const POLL_INTERVAL: Duration = Duration::from_micros(50);
/// How long a [`ForkGuard`] waits for forks. Threads that fork without pause must not stop a member.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// See [`fork_generation`].
static GENERATION: AtomicUsize = AtomicUsize::new(0);
/// The number of forks that have begun, and have not returned.
static FORKING: AtomicUsize = AtomicUsize::new(0);
/// The number of threads that have a [`ForkGuard`].
static GUARDING: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The number of this thread's [`ForkGuard`]s.
    static GUARDS: Cell<usize> = const { Cell::new(0) };
}

/// Returns a number that is larger in a forked child than in its parent, without a system call.
#[inline]
#[must_use]
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) fn fork_generation() -> usize {
    #[cfg(unix)]
    handlers::install();
    GENERATION.load(Ordering::Relaxed)
}

/// Makes the forks of other threads wait until it is dropped. Its thread must not block meanwhile.
#[derive(Debug)]
pub(crate) struct ForkGuard(PhantomData<*const ()>);

impl ForkGuard {
    /// Waits for the forks that have begun.
    pub(crate) fn new() -> Self {
        #[cfg(unix)]
        handlers::install();
        if GUARDS.replace(GUARDS.get() + 1) > 0 {
            return Self(PhantomData);
        }
        let mut began = None;
        loop {
            GUARDING.fetch_add(1, Ordering::SeqCst);
            if FORKING.load(Ordering::SeqCst) == 0
                || began.get_or_insert_with(Instant::now).elapsed() > MAX_WAIT
            {
                return Self(PhantomData);
            }
            GUARDING.fetch_sub(1, Ordering::SeqCst);
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for ForkGuard {
    fn drop(&mut self) {
        if GUARDS.replace(GUARDS.get() - 1) == 1 {
            GUARDING.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

#[cfg(unix)]
mod handlers {
    use super::{FORKING, GENERATION, GUARDING, GUARDS, POLL_INTERVAL};
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    /// How long a fork waits for guards. The thread of a guard may need a lock that another library's
    /// handler has taken for this fork.
    const MAX_DELAY: Duration = Duration::from_secs(1);

    /// Threads that race here install the handlers twice, which does no harm.
    #[inline]
    #[expect(unsafe_code, reason = "std has no fork handlers")]
    pub(super) fn install() {
        static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
        if !IS_INSTALLED.load(Ordering::Acquire) {
            // SAFETY: the handlers only use atomics, a clock and `nanosleep`.
            let error =
                unsafe { libc::pthread_atfork(Some(before), Some(in_parent), Some(in_child)) };
            IS_INSTALLED.fetch_or(error == 0, Ordering::Release);
        }
    }

    /// A signal handler may fork on a thread that has a guard.
    fn own_guard() -> usize {
        usize::from(GUARDS.get() > 0)
    }

    extern "C" fn before() {
        FORKING.fetch_add(1, Ordering::SeqCst);
        let began = Instant::now();
        while GUARDING.load(Ordering::SeqCst) > own_guard() && began.elapsed() < MAX_DELAY {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    extern "C" fn in_parent() {
        // Some C libraries call this for a fork that began before the handlers were installed.
        let _ =
            FORKING.try_update(Ordering::SeqCst, Ordering::SeqCst, |forks| forks.checked_sub(1));
    }

    extern "C" fn in_child() {
        GENERATION.fetch_add(1, Ordering::Relaxed);
        FORKING.store(0, Ordering::SeqCst);
        GUARDING.store(own_guard(), Ordering::SeqCst);
    }
}
