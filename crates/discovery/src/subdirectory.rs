//! File operations below a directory in which other users can plant links.
//!
//! On Unix, each operation is relative to an open descriptor, so a link that replaces a directory
//! after it was opened has no effect either.

#[cfg(unix)]
use rustix::fs::{AtFlags, Mode, OFlags};
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// A directory that was reached from a root without following a link.
pub(crate) struct Subdirectory(
    #[cfg(unix)] std::os::fd::OwnedFd,
    #[cfg(not(unix))] std::path::PathBuf,
);

fn link_error() -> io::Error {
    io::Error::other("the subdirectory of the cluster is a link or a file")
}

#[cfg(unix)]
impl Subdirectory {
    /// Opens `relative` below `root`. With `create`, missing directories are created.
    pub(crate) fn open(root: &Path, relative: &Path, create: bool) -> io::Result<Self> {
        use rustix::io::Errno;

        if create {
            fs::create_dir_all(root)?;
        }
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut directory = rustix::fs::open(root, flags, Mode::empty())?;
        for name in relative {
            if create {
                match rustix::fs::mkdirat(&directory, name, Mode::from_raw_mode(0o777)) {
                    Err(Errno::EXIST) => {}
                    created => created?,
                }
            }
            match rustix::fs::openat(&directory, name, flags | OFlags::NOFOLLOW, Mode::empty()) {
                Err(Errno::LOOP | Errno::NOTDIR) => return Err(link_error()),
                opened => directory = opened?,
            }
        }
        Ok(Self(directory))
    }

    pub(crate) fn create_new(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(&self.0, name, flags, Mode::from_raw_mode(0o666))?.into())
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, from, &self.0, to)?)
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::empty())?)
    }
}

#[cfg(not(unix))]
impl Subdirectory {
    pub(crate) fn open(root: &Path, relative: &Path, create: bool) -> io::Result<Self> {
        let mut path = root.to_owned();
        for name in relative {
            path.push(name);
            if path.is_symlink() {
                return Err(link_error());
            }
        }
        if create {
            fs::create_dir_all(&path)?;
        }
        Ok(Self(path))
    }

    pub(crate) fn create_new(&self, name: &str) -> io::Result<File> {
        File::create_new(self.0.join(name))
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }
}
