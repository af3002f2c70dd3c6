//! Runs a member as a task on the current tokio runtime.
//!
//! `Member::step` runs one iteration of the member's event loop without blocking. It returns the
//! deadline for the next one, which is also due when the member's poll descriptor becomes readable.

use super::{Member, Step};
use std::io;
use std::time::Instant;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;

/// Spawns the member. It ends without leaving if the runtime shuts down.
#[expect(unsafe_code, reason = "tokio has no safe way to register a descriptor")]
pub(crate) fn spawn(member: Member) -> io::Result<()> {
    let runtime = Handle::try_current().map_err(io::Error::other)?;
    // SAFETY: the descriptor is the member's `mio::Poll`, which is never replaced and is closed
    // only when the member is dropped.
    let member = unsafe { AsyncFd::register_with_interest(member, Interest::READABLE) }?;
    runtime.spawn(run(member));
    Ok(())
}

async fn run(mut member: AsyncFd<Member>) {
    while let Step::Wait(deadline) = member.get_mut().step() {
        let ready = match deadline {
            Some(at) if at <= Instant::now() => {
                tokio::task::yield_now().await;
                continue;
            }
            Some(at) => tokio::time::timeout_at(at.into(), member.readable_mut()).await.ok(),
            None => Some(member.readable_mut().await),
        };
        match ready {
            // Clear the readiness flag before the next step polls the sockets. An event that
            // arrives after that poll then sets the flag again and is not missed.
            Some(Ok(mut guard)) => guard.clear_ready(),
            Some(Err(_runtime_shut_down)) => return,
            None => {}
        }
    }
}
