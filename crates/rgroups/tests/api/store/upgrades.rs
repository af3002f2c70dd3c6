//! This version reads the data directories and backups of all earlier ones.
//!
//! `tests/samples/VERSION` has the files of each version, compressed with zlib. `RGROUPS_REWRITE=1`
//! adds the sample of a new version, and never replaces one.

use super::directories::{Directory, open};
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib;
use rgroups::Channel;
use std::fs;
use std::path::Path;
use std::time::Duration;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const FILES: [&str; 3] = ["store.redb", "store.journal", "store.backup"];
/// The sample from before the first release, whose log entries have no checksums.
const UNRELEASED: &str = "unreleased";
const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Writes one entry to each place that can hold it, and copies the files as a crash leaves them.
async fn record(sample: &Path) -> Result {
    let directory = Directory::new("sample");
    let channel = open(&directory.0, "sample").await?;
    channel.map::<String, u64>("places").with_ttl(CENTURY).put("snapshot".into(), 1).await?;
    let mut backup = Vec::new();
    channel.backup_store(&mut backup).await?;
    channel.restore_store(&mut &backup[..], true).await?;
    channel.close().await?;

    let channel = open(&directory.0, "sample").await?;
    channel.map::<String, u64>("places").put("log".into(), 2).await?;
    channel.counter("orders").set(42).await?;
    channel.close().await?;

    let channel = open(&directory.0, "sample").await?;
    let guard = channel.lock("held").lock().await?;
    channel.map::<String, u64>("tokens").put("held".into(), guard.token()).await?;
    channel.map::<String, u64>("places").put("journal".into(), 3).await?;
    channel.backup_store(&mut fs::File::create(directory.0.join("store.backup"))?).await?;
    fs::create_dir_all(sample)?;
    for file in FILES {
        let content = fs::read(directory.0.join(file))?;
        fs::write(sample.join(format!("{file}.zz")), compress_to_vec_zlib(&content, 9))?;
    }
    Ok(())
}

async fn check_entries(channel: &Channel) -> Result {
    let places = channel.map::<String, u64>("places");
    for (key, value) in [("snapshot", 1), ("log", 2), ("journal", 3)] {
        assert_eq!(places.get(&key.to_owned()).await?, Some(value), "{key}");
    }
    Ok(())
}

fn unpack(sample: &Path, name: &str) -> Result<Directory> {
    let directory = Directory::new(name);
    for file in FILES {
        let compressed = fs::read(sample.join(format!("{file}.zz")))?;
        let content = decompress_to_vec_zlib(&compressed).map_err(|error| error.to_string())?;
        fs::write(directory.0.join(file), content)?;
    }
    Ok(directory)
}

async fn check(sample: &Path) -> Result {
    let directory = unpack(sample, "upgraded")?;
    let channel = open(&directory.0, "sample").await?;
    check_entries(&channel).await?;
    assert_eq!(channel.counter("orders").add(1).await?, 43);
    let old_token = channel.map::<String, u64>("tokens").get(&"held".to_owned()).await?;
    let new_token = channel.lock("other").lock().await?.token();
    assert!(old_token.is_some_and(|old| old < new_token), "{old_token:?}, then {new_token}");
    channel.close().await?;
    check_backup(&directory).await
}

async fn check_backup(directory: &Directory) -> Result {
    let channel = open(&directory.0.join("restored"), "sample").await?;
    channel.restore_store(&mut fs::File::open(directory.0.join("store.backup"))?, true).await?;
    check_entries(&channel).await?;
    Ok(channel.close().await?)
}

#[tokio::test]
async fn samples_of_all_versions_are_readable() -> Result {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples");
    let current = samples.join(env!("CARGO_PKG_VERSION"));
    if !current.exists() {
        let may_record = std::env::var_os("RGROUPS_REWRITE").is_some();
        assert!(may_record, "{} is missing; record it with RGROUPS_REWRITE=1", current.display());
        record(&current).await?;
    }
    for entry in fs::read_dir(samples)? {
        let sample = entry?.path();
        if sample.ends_with(UNRELEASED) {
            continue;
        }
        check(&sample).await.map_err(|error| format!("{}: {error}", sample.display()))?;
    }
    Ok(())
}

#[tokio::test]
async fn unreleased_directory_is_refused_but_its_backup_is_readable() -> Result {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples").join(UNRELEASED);
    let directory = unpack(&sample, UNRELEASED)?;
    let error = open(&directory.0, "sample").await.expect_err("the directory is refused");
    assert!(error.to_string().contains("unreleased version"), "{error}");
    check_backup(&directory).await
}
