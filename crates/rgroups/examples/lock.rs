//! A distributed lock, and a store that uses fencing tokens to reject former holders.
//!
//! `cargo run -p rgroups --example lock`

use rgroups::{Channel, Config, block_on};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const INCREMENTS: u64 = 20;

/// Represents an external resource, such as a database.
#[derive(Default)]
struct Store {
    highest_token: AtomicU64,
    value: AtomicU64,
}

impl Store {
    /// Rejects stale tokens, because a paused process may have lost its lock without noticing.
    fn write(&self, token: u64, value: u64) -> Result<(), Failure> {
        if self.highest_token.fetch_max(token, SeqCst) > token {
            return Err(format!("write rejected: fencing token {token} is stale").into());
        }
        self.value.store(value, SeqCst);
        Ok(())
    }
}

/// Increments the value by read-modify-write, which would lose updates without the lock.
async fn work(channel: &Channel, store: &Store) -> Result<(), Failure> {
    for _ in 0..INCREMENTS {
        let guard = channel.lock("store").try_lock(Duration::from_secs(30)).await?;
        let read = store.value.load(SeqCst);
        std::thread::sleep(Duration::from_millis(1));
        store.write(guard.token(), read + 1)?;
        guard.unlock().await?;
    }
    Ok(())
}

pub(crate) fn main() -> Result<(), Failure> {
    let config =
        Config::in_process().set("SHARED_LOOPBACK", "hub", "lock example")?.on_top("LOCK")?;
    let mut members = Vec::new();
    for name in ["A", "B", "C"] {
        let (channel, _events) =
            block_on(Channel::builder(config.clone()).name(name).connect("depot"))?;
        members.push(channel);
    }
    let store = Store::default();
    std::thread::scope(|s| {
        let all: Vec<_> = members.iter().map(|m| s.spawn(|| block_on(work(m, &store)))).collect();
        all.into_iter().try_for_each(|w| w.join().map_err(|_| "a worker thread panicked")?)
    })?;
    assert_eq!(store.value.load(SeqCst), 3 * INCREMENTS);
    println!("{} increments, none lost", 3 * INCREMENTS);
    for channel in members.into_iter().rev() {
        block_on(channel.close())?;
    }
    Ok(())
}
