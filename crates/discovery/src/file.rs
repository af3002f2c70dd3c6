//! FILE_PING: discovery through a shared directory, which has one subdirectory per cluster.

use crate::settings::{join_timeout, store_attributes};
use crate::store::{Item, Layout, MAX_ITEMS, Store, StoreProvider, list};
use crate::subdirectory::Subdirectory;
use rgroups_core::Protocol;
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use rgroups_core::stack::provider::{DiscoveryProvider, ProviderError};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Component, Path, PathBuf};

store_attributes! {
    /// Discovery through files in a shared directory (JGroups `FILE_PING`).
    pub struct FilePingConfig for "FILE_PING" as FILE_PING {
        /// The directory that all members share. It is created if necessary. Default `/tmp/jgroups`.
        location: String = "/tmp/jgroups".into(),
    }
}

impl ProtocolFactory for FilePingConfig {
    fn build(&self) -> Box<dyn Protocol> {
        self.layer()
    }

    fn derive(&mut self, plan: &StackPlan) {
        self.join_wait = self.join_wait.or(join_timeout(plan));
    }

    fn check(&self, _plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        if self.location.is_empty() {
            let what = "FILE_PING.location is empty; set it to a shared directory";
            problems.push(PlanProblem::error(&[("FILE_PING", "location")], what));
        }
    }

    fn provider(&self) -> Option<Box<dyn DiscoveryProvider>> {
        let directory = Directory(self.location.clone().into());
        Some(Box::new(StoreProvider::new(directory, self.cleanup()).sparing_listeners()))
    }
}

/// A store in the directory at this path.
#[derive(Debug)]
pub(crate) struct Directory(pub(crate) PathBuf);

/// Returns the subdirectory of `cluster`. As in JGroups, a slash in the name nests directories.
fn relative_path(cluster: &str) -> Result<&Path, ProviderError> {
    let relative = Path::new(cluster.trim_start_matches('/'));
    if relative.components().all(|part| matches!(part, Component::Normal(_))) {
        Ok(relative)
    } else {
        Err(format!("cluster name {cluster:?} is not the name of a subdirectory").into())
    }
}

/// Reads a regular file of bounded size. Opening anything else, such as a FIFO, could block.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > list::MAX_BYTES {
        return Err(io::Error::other(format!("not a file of at most {} bytes", list::MAX_BYTES)));
    }
    let mut content = Vec::new();
    File::open(path)?.take(list::MAX_BYTES).read_to_end(&mut content)?;
    Ok(content)
}

impl Store for Directory {
    fn layout(&self) -> Layout {
        Layout::Lists
    }

    fn location(&self) -> String {
        format!("directory {}", self.0.display())
    }

    fn read(
        &mut self,
        cluster: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Item>, ProviderError> {
        let files = match fs::read_dir(self.0.join(relative_path(cluster)?)) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?,
        };
        let mut items = Vec::new();
        for file in files {
            let file = file?;
            let key = file.file_name().to_string_lossy().into_owned();
            if !key.ends_with(list::SUFFIX) {
                continue;
            }
            if items.len() == MAX_ITEMS {
                warnings.push(format!("read only the first {MAX_ITEMS} files"));
                break;
            }
            match read_file(&file.path()) {
                Ok(content) => items.push(list::parse(&key, &content, warnings)),
                // The file was deleted after it was listed.
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) => items.push(list::skip(&key, &e.to_string(), warnings)),
            }
        }
        Ok(items)
    }

    fn write(&mut self, cluster: &str, item: &Item) -> Result<(), ProviderError> {
        let directory = Subdirectory::open(&self.0, relative_path(cluster)?, true)?;
        // Readers ignore this extension, so they never see a partial file.
        let temporary = format!("{:016x}.tmp", RandomState::new().hash_one(&item.key));
        let written = directory.create_new(&temporary)?.write_all(list::format(item).as_ref());
        let written = written.and_then(|()| directory.rename(&temporary, &item.key));
        // The failed write is the error to report, whether or not its file can be removed.
        Ok(written.inspect_err(|_| drop(directory.remove(&temporary)))?)
    }

    fn delete(&mut self, cluster: &str, key: &str) -> Result<(), ProviderError> {
        let directory = Subdirectory::open(&self.0, relative_path(cluster)?, false);
        match directory.and_then(|directory| directory.remove(key)) {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(format!("{key:?}: {e}").into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
