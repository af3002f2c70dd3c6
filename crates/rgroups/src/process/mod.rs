//! State that belongs to the process, and what becomes of it in a forked child.
//!
//! A child has only the thread that forked. It may inherit any mutex in a locked state, so nothing
//! here uses the parent's.

#[cfg(unix)]
mod descriptors;
mod forks;
mod per_process;
mod unshared;

pub(crate) use forks::ForkGuard;
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use forks::fork_generation;
#[cfg_attr(feature = "unstable", visibility::make(pub))]
pub(crate) use per_process::PerProcess;
pub(crate) use unshared::Unshared;

/// Detaches a forked child from the members of its parent. Call it in the child, directly after
/// `fork`, if the child does not go on to `exec`.
///
/// Until then, the child keeps the members' sockets and the locks of their data directories open. If the
/// parent dies, the other members notice that only after a timeout, and no replica can open those
/// directories. This function replaces the child's copies by the null device, which does not affect the
/// parent.
///
/// A child can join with new channels. It must neither use nor drop the handles that it has
/// inherited, because their members run only in the parent; pass them to [`std::mem::forget`].
///
/// The fork must be that of the C library, whose handlers a raw system call would skip.
///
/// In a process that has not forked, and on other systems than Unix, this function does nothing. It
/// allocates, so it is not async-signal-safe.
pub fn after_fork() {
    #[cfg(unix)]
    descriptors::release_inherited();
}

/// Makes [`after_fork`] release every descriptor of the file at `path`, which need not exist yet.
#[cfg(feature = "store")]
pub(crate) fn unshare_file(path: &std::path::Path) {
    #[cfg(unix)]
    descriptors::register_file(path);
    #[cfg(not(unix))]
    let _ = path;
}
