//! Where a backup is written and read: a file, or a standard stream if the path is `-`.

use crate::failure::Failure;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Read, Write};
#[cfg(unix)]
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

pub(super) fn is_standard_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Opens a backup for reading.
pub(super) fn open(path: &Path) -> Result<Box<dyn Read + Send>, Failure> {
    if !is_standard_stream(path) {
        return Ok(Box::new(File::open(path).map_err(|e| read_failure(path, &e))?));
    }
    if io::stdin().is_terminal() {
        return Err(Failure::usage("cannot read a backup from a terminal")
            .hint("redirect standard input, or name a file"));
    }
    Ok(Box::new(io::stdin()))
}

pub(super) fn read_failure(path: &Path, error: &io::Error) -> Failure {
    if is_standard_stream(path) {
        Failure::run(format!("cannot read standard input: {error}"))
    } else {
        Failure::run(format!("cannot read {}: {error}", path.display()))
    }
}

/// The place to which a backup is written.
pub(super) enum Destination {
    StandardOutput,
    File(PartialFile),
}

impl Destination {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        if !is_standard_stream(path) {
            let failed = |e| Failure::run(format!("cannot write {}: {e}", path.display()));
            return PartialFile::create(path).map(Self::File).map_err(failed);
        }
        if io::stdout().is_terminal() {
            return Err(Failure::usage("cannot write a backup to a terminal")
                .hint("redirect standard output, or name a file"));
        }
        Ok(Self::StandardOutput)
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::StandardOutput => "standard output".to_owned(),
            Self::File(partial) => partial.target.display().to_string(),
        }
    }

    pub(super) fn writer(&self) -> io::Result<Box<dyn Write + Send>> {
        match self {
            Self::StandardOutput => Ok(Box::new(io::stdout())),
            Self::File(partial) => Ok(Box::new(partial.file.try_clone()?)),
        }
    }

    /// Completes a backup that has been written in full.
    pub(super) fn commit(&self) -> io::Result<()> {
        match self {
            Self::StandardOutput => io::stdout().flush(),
            Self::File(partial) => partial.commit(),
        }
    }
}

/// A temporary file that replaces `target` when it is committed, and is removed otherwise.
pub(super) struct PartialFile {
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl PartialFile {
    fn create(target: &Path) -> io::Result<Self> {
        // The rename would replace a device or a link such as /dev/stdout.
        if fs::symlink_metadata(target).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(io::Error::other("it is not a regular file; `-` selects standard output"));
        }
        let suffix = getrandom::u32().map_err(|e| io::Error::other(e.to_string()))?;
        let mut path = target.as_os_str().to_owned();
        path.push(format!(".{suffix:08x}.part"));
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        options.mode(0o600);
        let file = options.write(true).create_new(true).open(&path)?;
        Ok(Self { file, path: path.into(), target: target.to_owned() })
    }

    /// Makes the content durable under the name `target`.
    fn commit(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        let parent = self.target.parent().filter(|parent| !parent.as_os_str().is_empty());
        // Windows cannot open a directory as a file.
        if cfg!(unix) { File::open(parent.unwrap_or(Path::new(".")))?.sync_all() } else { Ok(()) }
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // After a commit, the file no longer has this name.
        let _ = fs::remove_file(&self.path);
    }
}
