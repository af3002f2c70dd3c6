//! RPCs between two members: a unicast RPC, a handler that makes a nested RPC to the group, and an
//! error that a handler returns.
//!
//! `cargo run -p rgroups --example rpc`

use rgroups::rpc::{CallError, CallOptions, Method, Targets};
use rgroups::{Channel, Config, ConnectError};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const ADD: Method<u64, u64, TooLarge> = Method::new("add");
const SHARE: Method<(), u64> = Method::new("share");
const SUM: Method<(), u64> = Method::new("sum");

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the amount exceeds {limit}")]
struct TooLarge {
    limit: u64,
}

async fn join(name: &str) -> Result<Channel, ConnectError> {
    let total = Arc::new(AtomicU64::new(0));
    let share = Arc::clone(&total);
    Channel::builder(Config::in_process())
        .name(name)
        .serve(ADD, move |_, n| {
            std::future::ready(match n {
                ..=100 => Ok(total.fetch_add(n, Ordering::Relaxed) + n),
                _ => Err(TooLarge { limit: 100 }),
            })
        })
        .serve(SHARE, move |_, ()| std::future::ready(Ok(share.load(Ordering::Relaxed))))
        // A nested RPC: this handler responds after all members have responded to it.
        .serve(SUM, |caller, ()| async move {
            let options = CallOptions::default().with_timeout(caller.remaining());
            let shares = caller.channel().call_many(Targets::All, SHARE, &(), options).await;
            let shares =
                shares.map_err(|e| e.to_string())?.require_all().map_err(|e| e.to_string())?;
            Ok(shares.iter().map(|(_, share)| share).sum())
        })
        .join("rpc-example")
        .await
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (a, b) = (join("A").await?, join("B").await?);
    let mut views = a.views();
    while views.next().await.is_some_and(|view| !view.contains(b.address())) {}

    for n in 1..=10 {
        a.call(b.address(), ADD, &n).await?;
    }
    let sum = a.call(b.address(), SUM, &()).await?;
    println!("the sum of all shares is {sum}");
    assert_eq!(sum, 55);

    match a.call(b.address(), ADD, &1_000).await {
        Err(CallError::Handler(TooLarge { limit })) => println!("B accepts at most {limit}"),
        other => return Err(format!("expected the handler's error, got {other:?}").into()),
    }
    a.close().await?;
    b.close().await?;
    Ok(())
}
