//! A distributed lock, and a store that uses fencing tokens to reject former holders.
//!
//! `cargo run -p rgroups --example lock`

use rgroups::{Channel, Config};
use std::sync::Arc;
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
async fn work(channel: Channel, store: Arc<Store>) -> Result<(), Failure> {
    for _ in 0..INCREMENTS {
        let increment = async |token| {
            let read = store.value.load(SeqCst);
            tokio::time::sleep(Duration::from_millis(1)).await;
            store.write(token, read + 1)
        };
        // The job is cancelled if the lock is lost.
        channel.lock("store").run(increment).await??;
    }
    Ok(())
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Failure> {
    // A new store waits for one lease before it grants its first lock.
    let builder = Channel::builder(Config::in_process()).voters(3).lease(Duration::from_secs(2));
    let mut members = Vec::new();
    for name in ["A", "B", "C"] {
        members.push(builder.clone().name(name).join("depot").await?);
    }
    let store = Arc::new(Store::default());
    let workers: Vec<_> =
        members.iter().map(|member| tokio::spawn(work(member.clone(), store.clone()))).collect();
    for worker in workers {
        worker.await??;
    }
    assert_eq!(store.value.load(SeqCst), 3 * INCREMENTS);
    println!("{} increments, none lost", 3 * INCREMENTS);
    for channel in members.into_iter().rev() {
        channel.close().await?;
    }
    Ok(())
}
