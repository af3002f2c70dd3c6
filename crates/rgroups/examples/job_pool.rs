//! A pool of workers that share jobs. One worker joins and another shuts down while the jobs run.
//!
//! `cargo run -p rgroups --example job_pool`

use futures_util::future::try_join_all;
use rgroups::rpc::Method;
use rgroups::{Channel, Config, ConnectError};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// Takes the number of an image, and returns the name of the worker that has resized it.
const RESIZE: Method<u32, String> = Method::new("resize").limit(4).idempotent();

async fn start_worker(name: &str, time_per_job: Duration) -> Result<Channel, ConnectError> {
    Channel::builder(Config::in_process())
        .name(name)
        .serve(RESIZE, move |caller, _image| async move {
            sleep(time_per_job).await;
            Ok(caller.channel().name().to_owned())
        })
        .join("job-pool")
        .await
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let slow = start_worker("slow", Duration::from_millis(100)).await?;
    let fast = start_worker("fast", Duration::from_millis(20)).await?;
    let client = Channel::builder(Config::in_process()).join("job-pool").await?;

    // Calls for which no worker has a free slot wait at the client.
    let submitter = client.clone();
    let jobs = tokio::spawn(async move {
        try_join_all((0..400).map(async |image| submitter.call_any(RESIZE, &image).await)).await
    });

    let late = start_worker("late", Duration::from_millis(20)).await?;
    slow.shutdown(Duration::from_secs(10)).await?;

    let mut jobs_per_worker = BTreeMap::<String, u32>::new();
    for worker in jobs.await?? {
        *jobs_per_worker.entry(worker).or_default() += 1;
    }
    println!("{jobs_per_worker:?}");
    assert_eq!(jobs_per_worker.values().sum::<u32>(), 400);

    for member in [client, fast, late] {
        member.close().await?;
    }
    Ok(())
}
