//! The tokio task that runs a member while its thread has [lent](crate::driver::runners::lender) it out.

use crate::driver::member::{Member, Sockets};
use crate::driver::runners::lender::{Lender, State};
use crate::log::log;
use mio::Registry;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;

/// The number of turns after which the task yields to others.
const TURNS_PER_POLL: usize = 4;

/// Spawns the task of `member`. Returns `None` if the runtime cannot watch sockets.
pub(crate) fn spawn(member: &Member, runtime: &Handle) -> Option<Arc<Lender>> {
    let _context = runtime.enter();
    // Tokio panics if its I/O driver is disabled, and offers no other way to find out.
    let Ok(Ok(())) = catch_unwind(AssertUnwindSafe(|| watch(member).map(drop))) else {
        log!(warn, member.shared(); "the tokio runtime cannot watch sockets, so this member runs on \
            its own thread; enable the runtime's I/O driver, or select `Driver::Thread`");
        return None;
    };
    let lender = Arc::new(Lender::default());
    runtime.spawn(Task::new(Arc::clone(&lender)));
    Some(lender)
}

/// Registers the descriptor that is readable whenever the member has input.
#[expect(unsafe_code, reason = "tokio has no safe way to register a descriptor")]
fn watch(member: &Member) -> io::Result<AsyncFd<Arc<Registry>>> {
    // SAFETY: a `Registry` never replaces its descriptor, and the `Arc` keeps it open.
    Ok(unsafe { AsyncFd::register_with_interest(member.registry(), Interest::READABLE) }?)
}

pub(in crate::driver) struct Task {
    lender: Arc<Lender>,
    /// Registered only during a loan, so that input does not also wake the runtime otherwise.
    sockets: Option<AsyncFd<Arc<Registry>>>,
}

impl Task {
    pub(in crate::driver) fn new(lender: Arc<Lender>) -> Self {
        Self { lender, sockets: None }
    }
}

impl Future for Task {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Task { lender, sockets } = self.get_mut();
        let mut slot = lender.lock();
        slot.task.get_or_insert_with(|| cx.waker().clone());
        let loan = match &mut slot.state {
            State::Ended => return Poll::Ready(()),
            State::Lent(loan) => loan,
            state => {
                if let State::Offered = state {
                    *state = State::Accepted;
                }
                *sockets = None;
                return Poll::Pending;
            }
        };
        if sockets.is_none() {
            *sockets = watch(&loan.member).ok();
            loan.member.net().watch_datagrams();
        }
        let Some(sockets) = sockets else { return Poll::Ready(()) };
        let mut is_due = true;
        for turn in 0..TURNS_PER_POLL {
            // Clearing the readiness before the turn polls the sockets means that no event is missed.
            let is_readable = match sockets.poll_read_ready(cx) {
                Poll::Ready(Ok(mut guard)) => {
                    guard.clear_ready();
                    true
                }
                Poll::Ready(Err(_runtime_shut_down)) => return Poll::Ready(()),
                Poll::Pending => false,
            };
            let has_datagrams = loan.member.net().poll_datagrams(cx);
            if !loan.is_active() || !is_readable && !has_datagrams && !is_due {
                return Poll::Pending;
            }
            let poll =
                if is_readable || turn > 0 && is_due { Sockets::Poll } else { Sockets::Skip };
            is_due = lender.task_turn(loan, poll);
            if loan.member.last_turn().woken_tasks > 1 {
                // Yield to those tasks, so that their next calls and responses share a turn and packets.
                // A wakeup by the first of them would make tokio run this task ahead of the others.
                loan.member.shared().commands.awake();
                break;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.lender.task_ended();
    }
}
