//! Identifies the running task, so that a blocked send can be traced to the stream that its task
//! reads.

use std::cell::Cell;
use std::future::poll_fn;
use std::hash::{Hash, Hasher};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    /// The id that [`TaskId::enter`] has set.
    static ENTERED: Cell<Option<TaskId>> = const { Cell::new(None) };
}

/// A tokio task, a thread outside any task, a [`separate_task`], a task of [another
/// executor](with_task_id), or all handlers of one RPC method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId(pub(in crate::driver) u64);

impl TaskId {
    #[inline]
    pub(crate) fn current() -> Self {
        ENTERED.with(|entered| match (entered.get(), tokio::task::try_id()) {
            (Some(id), _) => id,
            (None, Some(task)) => {
                let mut number = Number(0);
                task.hash(&mut number);
                Self(number.0)
            }
            (None, None) => Self::of(entered),
        })
    }

    /// Returns an id that is unique while `value` stays in place.
    pub(crate) fn of<T>(value: &T) -> Self {
        // tokio counts its tasks from 1, and never reaches the top bit.
        Self(std::ptr::from_ref(value).addr() as u64 | 1 << 63)
    }

    /// Makes this the current id while `run` runs.
    pub(crate) fn enter<R>(self, run: impl FnOnce() -> R) -> R {
        struct Restore(Option<TaskId>);

        impl Drop for Restore {
            fn drop(&mut self) {
                ENTERED.set(self.0);
            }
        }

        let _restore = Restore(ENTERED.replace(Some(self)));
        run()
    }
}

/// Runs `future` in place, but lets rgroups treat it as a task of its own.
///
/// rgroups assumes that a task which has read a message and then waits in a send is replying to it.
/// It uses that to resolve cycles among readers, by accepting such sends into a bounded reserve. The
/// assumption is wrong if one task runs a reader and an unrelated sender concurrently, with `select!`,
/// `join!` or an executor other than tokio. That sender may then fill the reserve before it waits. rgroups
/// notices the mistake once the task sends while the stream's `next` is pending, or polls the stream while
/// a send waits. Wrapping either of the two in this function is certain, and takes effect from the start.
///
/// Do not separate a reader from the replies that it awaits.
///
/// ```
/// use rgroups::topic::{Subscription, Topic, TopicError};
///
/// async fn run(mut orders: Subscription<u32>, prices: Topic<u32>) -> Result<(), TopicError> {
///     let read = async {
///         while let Some(order) = orders.next().await {
///             println!("{order:?}");
///         }
///     };
///     let publish = rgroups::separate_task(async {
///         for price in 0..1_000 {
///             prices.publish(&price).await?;
///         }
///         Ok(())
///     });
///     tokio::join!(read, publish).1
/// }
/// ```
///
/// # Cancel safety
/// This function is as cancel safe as `future`.
pub async fn separate_task<F: IntoFuture>(future: F) -> F::Output {
    // These ids lie between the numbers of tokio and the results of `TaskId::of`.
    static NEXT: AtomicU64 = AtomicU64::new(1 << 62);
    let id = TaskId(NEXT.fetch_add(1, Ordering::Relaxed));
    let mut future = pin!(future.into_future());
    poll_fn(|cx| id.enter(|| future.as_mut().poll(cx))).await
}

/// Calls `run`, and lets rgroups treat the operations that it polls as those of the task `id`.
///
/// rgroups needs to know which task [reads a stream and which one sends](separate_task). It recognizes
/// tokio's tasks, but all tasks that another executor runs on one thread look like one. Such an executor,
/// or a binding for another language, should make every poll through this function.
///
/// The low 61 bits of `id` must differ between tasks that exist at the same time. The address of a task is
/// a suitable id.
///
/// ```
/// use std::pin::Pin;
/// use std::task::{Context, Poll};
///
/// fn poll_task(id: u64, task: Pin<&mut dyn Future<Output = ()>>, cx: &mut Context<'_>) -> Poll<()> {
///     rgroups::with_task_id(id, || task.poll(cx))
/// }
/// ```
pub fn with_task_id<R>(id: u64, run: impl FnOnce() -> R) -> R {
    // These ids lie between the numbers of tokio and those of `separate_task`.
    const FIRST: u64 = 1 << 61;
    TaskId(FIRST + id % FIRST).enter(run)
}

/// Extracts the number of a tokio task id, which has no accessor.
struct Number(u64);

impl Hasher for Number {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |sum, byte| sum.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 ^= number;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
