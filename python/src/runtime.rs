//! The tokio runtime of this process. It runs the members while their traffic is light, and the
//! tasks that must not depend on Python.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::OnceLock;

use rgroups::PerProcess;
use tokio::runtime::{Builder, Handle, Runtime};

/// Returns the runtime, which the first call starts.
pub(crate) fn handle() -> io::Result<&'static Handle> {
    static RUNTIME: PerProcess<OnceLock<Runtime>> = PerProcess::new(OnceLock::new);
    let cell = RUNTIME.get();
    if let Some(runtime) = cell.get() {
        return Ok(runtime.handle());
    }
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).thread_name("rgroups runtime").enable_all().build()?;
    Ok(cell.get_or_init(|| runtime).handle())
}

/// Spawns a future that acts on behalf of the Python task `task`.
pub(crate) fn spawn_for(
    task: u64,
    future: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    handle()?.spawn(async move {
        let mut future = pin!(future);
        poll_fn(|cx| rgroups::with_task_id(task, || future.as_mut().poll(cx))).await;
    });
    Ok(())
}
