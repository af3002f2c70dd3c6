//! The descriptors that a forked child must release, in a form that it can read without a lock.

use super::PerProcess;
use std::fs::File;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};

/// The value of a slot without a descriptor.
const VACANT: RawFd = -1;
const SLOTS_PER_BLOCK: usize = 64;

static SOCKETS: PerProcess<Block> = PerProcess::new(Block::new);
static FILES: PerProcess<PathList> = PerProcess::new(PathList::default);

/// A part of a list of descriptors that only grows.
struct Block {
    slots: [AtomicI32; SLOTS_PER_BLOCK],
    next: OnceLock<Box<Block>>,
}

impl Block {
    fn new() -> Self {
        Self { slots: [const { AtomicI32::new(VACANT) }; SLOTS_PER_BLOCK], next: OnceLock::new() }
    }
}

/// A list of distinct paths that only grows.
#[derive(Default)]
struct PathList(OnceLock<Box<(PathBuf, PathList)>>);

/// The entry of a socket. It must be dropped before the socket is closed.
#[derive(Debug)]
pub(super) struct Registration(&'static AtomicI32);

impl Registration {
    pub(super) fn new(socket: RawFd) -> Self {
        let claim = |slot: &&AtomicI32| {
            slot.load(Ordering::Relaxed) == VACANT
                && slot.compare_exchange(VACANT, socket, Ordering::SeqCst, Ordering::SeqCst).is_ok()
        };
        let mut block = SOCKETS.get();
        loop {
            match block.slots.iter().find(claim) {
                Some(slot) => return Self(slot),
                None => block = block.next.get_or_init(|| Box::new(Block::new())),
            }
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.store(VACANT, Ordering::SeqCst);
    }
}

/// Registers a file by its path, because another crate opens and duplicates its descriptors.
#[cfg(feature = "store")]
pub(super) fn register_file(path: &std::path::Path) {
    let Ok(path) = std::path::absolute(path) else { return };
    let mut list = FILES.get();
    loop {
        let (known, rest) = &**list.0.get_or_init(|| Box::new((path.clone(), PathList::default())));
        if *known == path {
            return;
        }
        list = rest;
    }
}

/// Replaces the registered descriptors of an ancestor by the null device.
///
/// Closing them would let an inherited handle reach a new file with the same number, and `shutdown` or
/// a change of the poller would also affect the parent.
#[expect(unsafe_code, reason = "the owners of the descriptors are in threads that no longer exist")]
pub(super) fn release_inherited() {
    let descriptors = [inherited_sockets(), inherited_files()].concat();
    if descriptors.is_empty() {
        return;
    }
    let Ok(null) = File::open("/dev/null") else { return };
    for descriptor in descriptors {
        // SAFETY: the descriptor stays open, and no thread of this process uses it.
        unsafe {
            libc::dup2(null.as_raw_fd(), descriptor);
            libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC);
        }
    }
}

fn inherited_sockets() -> Vec<RawFd> {
    let blocks = std::iter::successors(SOCKETS.inherited(), |block| Some(&**block.next.get()?));
    let slots = blocks.flat_map(|block| &block.slots);
    slots.map(|slot| slot.swap(VACANT, Ordering::SeqCst)).filter(|fd| *fd != VACANT).collect()
}

#[expect(unsafe_code, reason = "std inspects only descriptors that have an owner")]
fn inherited_files() -> Vec<RawFd> {
    let mut files = Vec::new();
    let mut list = FILES.inherited();
    while let Some((path, rest)) = list.and_then(|list| list.0.get()).map(|entry| &**entry) {
        files.extend(path.metadata().map(|file| (file.dev(), file.ino())));
        list = Some(rest);
    }
    if files.is_empty() {
        return Vec::new();
    }
    let Ok(listing) = std::fs::read_dir("/proc/self/fd").or_else(|_| std::fs::read_dir("/dev/fd"))
    else {
        return Vec::new();
    };
    let is_registered = |descriptor: &RawFd| {
        // SAFETY: the descriptor has just been listed by the only thread, and is not closed here.
        let file = ManuallyDrop::new(unsafe { File::from_raw_fd(*descriptor) });
        file.metadata().is_ok_and(|file| files.contains(&(file.dev(), file.ino())))
    };
    let open = listing.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    open.filter(is_registered).collect()
}
