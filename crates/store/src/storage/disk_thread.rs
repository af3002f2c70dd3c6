//! Runs file operations on a thread of their own, because a disk that hangs must not stop the store.

use std::io;

use tokio::sync::oneshot;

/// Runs `work` on a new thread, and returns its result.
pub(super) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    start(|result| drop(result.send(work()))).await
}

/// Like [`run`], for `work` that continues after it has sent its result.
pub(super) async fn start<T: Send + 'static>(
    work: impl FnOnce(oneshot::Sender<io::Result<T>>) + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("rgroups disk".into());
    thread
        .spawn(move || work(sender))
        .map_err(|error| io::Error::other(format!("failed to start the disk thread: {error}")))?;
    result.await.map_err(|_| io::Error::other("the disk thread has panicked"))?
}
