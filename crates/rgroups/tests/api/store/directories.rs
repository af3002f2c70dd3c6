//! Data directories on the real file system.

use super::{read, role, status, write};
use crate::common::{Kind, TIMEOUT, config};
use crate::simulated::until;
use rgroups::{Channel, ConnectError, Diagnose, StoreRole};
use std::path::{Path, PathBuf};
use tokio::time::timeout;

/// A temporary directory, which is removed when it is dropped.
pub(super) struct Directory(pub(super) PathBuf);

impl Directory {
    pub(super) fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("rgroups-{name}-{}", std::process::id()));
        std::fs::create_dir(&path).expect("the directory is new");
        Self(path)
    }

    /// Returns the path and content of the database.
    fn database(&self) -> (PathBuf, Vec<u8>) {
        let path = self.0.join("store.redb");
        let content = std::fs::read(&path).expect("a file");
        (path, content)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Starts a sole voter on a network of its own.
pub(super) async fn open(path: &Path, cluster: &str) -> Result<Channel, ConnectError> {
    let builder = Channel::builder(config(Kind::InProcess)).voters(1).data_dir(path);
    timeout(TIMEOUT, builder.join(cluster)).await.expect("the join ends")
}

/// Checks that the join fails with an error that names the directory, and returns its message.
async fn refusal(path: &Path, cluster: &str) -> String {
    let error = open(path, cluster).await.expect_err("the directory is refused");
    assert!(matches!(error, ConnectError::Store { .. }) && error.code() == "RG0922", "{error}");
    assert!(error.to_string().contains(&*path.to_string_lossy()), "{error}");
    error.to_string()
}

/// Creates a store of the cluster `test` in which key 1 has the value 1, and closes it.
async fn populate(path: &Path) {
    let channel = open(path, "test").await.expect("joins");
    write(&channel, 1, 1).await;
    channel.close().await.expect("leaves");
}

#[tokio::test]
async fn directory_is_created_and_keeps_the_store() {
    let directory = Directory::new("kept");
    let path = directory.0.join("nested/store");
    let first = open(&path, "test").await.unwrap();
    write(&first, 1, 1).await;
    let id = status(&first).id;
    // The directory is released by the close, although a handle remains.
    first.clone().close().await.unwrap();
    let second = open(&path, "test").await.unwrap();
    assert_eq!((read(&second, 1).await, status(&second).id), (Some(1), id));
    second.close().await.unwrap();
}

#[tokio::test]
async fn deleted_directory_acknowledges_no_write() {
    let directory = Directory::new("deleted");
    let channel = open(&directory.0, "test").await.unwrap();
    write(&channel, 1, 1).await;
    std::fs::remove_dir_all(&directory.0).unwrap();
    let counter = channel.counter("c").with_timeout(std::time::Duration::from_secs(1));
    counter.increment().await.expect_err("the write cannot become durable");
    until(|| role(&channel) == StoreRole::Failed).await;
    assert!(!directory.0.exists());
    channel.kill();
}

#[tokio::test]
async fn directory_in_use_is_refused() {
    let directory = Directory::new("locked");
    let first = open(&directory.0, "test").await.unwrap();
    let message = refusal(&directory.0, "test").await;
    assert!(message.contains("locked"), "{message}");
    write(&first, 1, 1).await;
    first.close().await.unwrap();
}

#[tokio::test]
async fn directory_of_another_cluster_is_refused_and_keeps_its_data() {
    let directory = Directory::new("foreign");
    populate(&directory.0).await;
    let message = refusal(&directory.0, "other").await;
    assert!(message.contains("\"test\""), "{message}");
    let channel = open(&directory.0, "test").await.unwrap();
    assert_eq!(read(&channel, 1).await, Some(1));
    channel.close().await.unwrap();
}

#[tokio::test]
async fn corrupt_directory_is_refused_and_not_overwritten() {
    let directory = Directory::new("corrupt");
    populate(&directory.0).await;
    let (file, intact) = directory.database();
    let garbage = vec![0x5a; intact.len()];
    let valid_header = [&intact[..4096], &garbage[4096..]].concat();
    for damaged in [&garbage, &valid_header, &intact[..intact.len() / 2]] {
        std::fs::write(&file, damaged).unwrap();
        refusal(&directory.0, "test").await;
        // The database may update the flags in its header.
        assert!(std::fs::read(&file).unwrap()[4096..] == damaged[4096..]);
    }
}

#[tokio::test]
async fn directory_without_one_of_its_files_is_refused() {
    for file in ["store.journal", "store.redb"] {
        let directory = Directory::new(file);
        populate(&directory.0).await;
        std::fs::remove_file(directory.0.join(file)).unwrap();
        for _ in 0..2 {
            let message = refusal(&directory.0, "test").await;
            assert!(message.contains("is missing"), "{message}");
        }
    }
}

#[tokio::test]
async fn replica_on_a_copied_directory_stops_voting() {
    let [original, copy] = ["original", "copy"].map(Directory::new);
    populate(&original.0).await;
    for file in ["store.journal", "store.redb"] {
        std::fs::copy(original.0.join(file), copy.0.join(file)).unwrap();
    }
    let config = config(Kind::InProcess);
    let start = |path| Channel::builder(config.clone()).voters(1).data_dir(path).join("test");
    let first = start(&original.0).await.unwrap();
    let second = start(&copy.0).await.unwrap();
    until(|| role(&second) == StoreRole::Failed).await;
    until(|| status(&first).failed_replicas == [second.name()]).await;
    assert_eq!(read(&second, 1).await, Some(1));
    assert_eq!(role(&first), StoreRole::Voter);
    second.close().await.unwrap();
    first.close().await.unwrap();
}

#[tokio::test]
async fn damaged_value_is_never_served() {
    const VALUE: &str = "a value that is easy to find";
    let directory = Directory::new("flipped");
    let channel = open(&directory.0, "test").await.unwrap();
    channel.map("m").put(1, VALUE.to_owned()).await.unwrap();
    channel.close().await.unwrap();
    let (file, mut content) = directory.database();
    while let Some(at) = content.windows(VALUE.len()).position(|bytes| bytes == VALUE.as_bytes()) {
        content[at] ^= 1;
    }
    std::fs::write(file, content).unwrap();
    refusal(&directory.0, "test").await;
}

#[tokio::test]
async fn path_that_cannot_be_a_directory_is_refused() {
    let directory = Directory::new("unwritable");
    let file = directory.0.join("file");
    std::fs::write(&file, "text").unwrap();
    refusal(&file.join("store"), "test").await;
}

#[tokio::test]
async fn retired_copy_is_a_backup_in_the_directory() {
    let directory = Directory::new("retired");
    let channel = open(&directory.0, "test").await.unwrap();
    let mut empty = Vec::new();
    let id = channel.backup_store(&mut empty).await.unwrap().id;
    write(&channel, 1, 1).await;
    channel.restore_store(&mut &empty[..], true).await.unwrap();
    assert_eq!(read(&channel, 1).await, None);

    let mut file = std::fs::File::open(directory.0.join(format!("retired-{id}.backup"))).unwrap();
    channel.restore_store(&mut file, true).await.unwrap();
    assert_eq!(read(&channel, 1).await, Some(1));
    channel.close().await.unwrap();
}
