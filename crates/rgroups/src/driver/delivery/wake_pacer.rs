//! Wakes the readers of a large fan-out a few at a time.
//!
//! A tokio worker keeps the tasks that yield in its own queue, and rarely takes one from the shared queue
//! meanwhile. A task that is woken after 10,000 readers would thus wait until most of them have read their
//! whole backlog.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use tokio::runtime::Handle;

/// The number of waiting readers from which they are paced.
pub(super) const MIN_READERS: usize = 256;
/// The number of readers that are woken in each round of the scheduler.
const BATCH: usize = 16;

/// The readers that are due. `None` while no task wakes them.
type Due = Arc<Mutex<Option<VecDeque<Waker>>>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone, Debug)]
pub(super) struct WakePacer {
    runtime: Handle,
    due: Due,
}

impl WakePacer {
    /// Returns a pacer for the runtime of the calling reader, if it has one. It continues `previous`.
    #[cold]
    pub(super) fn for_current_runtime(previous: Option<Self>) -> Option<Self> {
        let due = previous.map(|pacer| pacer.due).unwrap_or_default();
        Some(Self { runtime: Handle::try_current().ok()?, due })
    }

    /// Returns a waker that has `readers` woken, after those that are already due.
    pub(super) fn waker_of(self, readers: VecDeque<Waker>) -> Waker {
        Arc::new(Paced { pacer: self, readers: Mutex::new(readers) }).into()
    }

    fn wake(&self, readers: VecDeque<Waker>) {
        let mut due = lock(&self.due);
        if let Some(earlier) = &mut *due {
            return earlier.extend(readers);
        }
        *due = Some(readers);
        drop(due);
        self.runtime.spawn(Waking(Some(Arc::clone(&self.due))).run());
    }
}

struct Paced {
    pacer: WakePacer,
    readers: Mutex<VecDeque<Waker>>,
}

impl Wake for Paced {
    fn wake(self: Arc<Self>) {
        let readers = std::mem::take(&mut *lock(&self.readers));
        self.pacer.wake(readers);
    }
}

/// The task of a pacer, until no reader is due. If its runtime drops it, it wakes them all.
struct Waking(Option<Due>);

impl Waking {
    async fn run(mut self) {
        while let Some(batch) = self.next_batch() {
            batch.into_iter().for_each(Waker::wake);
            tokio::task::yield_now().await;
        }
        self.0 = None;
    }

    fn next_batch(&self) -> Option<Vec<Waker>> {
        let mut due = lock(self.0.as_ref()?);
        due.take_if(|readers| readers.is_empty());
        let readers = due.as_mut()?;
        Some(readers.drain(..readers.len().min(BATCH)).collect())
    }
}

impl Drop for Waking {
    fn drop(&mut self) {
        let readers = self.0.as_ref().and_then(|due| lock(due).take());
        readers.into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[derive(Default)]
    struct Counter(AtomicUsize);

    impl Wake for Counter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn readers_are_woken_during_and_after_the_shutdown_of_the_runtime() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let pacer = runtime.block_on(async { WakePacer::for_current_runtime(None) }).unwrap();
        let counter = Arc::new(Counter::default());
        let readers = || VecDeque::from(vec![Waker::from(Arc::clone(&counter)); 100]);
        pacer.wake(readers());
        drop(runtime);
        assert_eq!(counter.0.load(Relaxed), 100);
        pacer.wake(readers());
        assert_eq!(counter.0.load(Relaxed), 200);
    }
}
