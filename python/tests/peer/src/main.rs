//! A Rust member that shares typed topics, methods, a map and a lock with `tests/core/test_rust.py`.
//!
//! Its arguments are the cluster, the discovery URL and the key file. It leaves when its standard
//! input ends.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use rgroups::rpc::Method;
use rgroups::security::Keyring;
use rgroups::topic::Item;
use rgroups::{Address, Channel, Config, CoordinationErrorKind};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    item: String,
    count: u32,
    price: f64,
    note: Option<String>,
    size: Size,
    payments: Vec<Payment>,
    photo: Vec<u8>,
    signature: Bytes,
    shelf: (String, i64),
    extras: BTreeMap<u32, bool>,
    serial: u128,
    patience: Duration,
    placed: SystemTime,
    client: IpAddr,
    taken_by: Address,
}

#[derive(Debug, Serialize, Deserialize)]
enum Size {
    Small,
    Large,
}

#[derive(Debug, Serialize, Deserialize)]
enum Payment {
    Cash,
    Card { number: String },
}

#[derive(Debug, Serialize, Deserialize)]
struct Shortage {
    available: u32,
}

/// Returns the order with twice its count, or fails if that exceeds 100.
const DOUBLE: Method<Order, Order, Shortage> = Method::new("double");
/// Calls the caller's method `greet`, and describes the result.
const CALL_BACK: Method<Option<String>, String> = Method::new("call_back");
const GREET: Method<Option<String>, String, Shortage> = Method::new("greet");
/// Increments the count of a map entry.
const RESTOCK: Method<(String, i64), ()> = Method::new("restock");
/// Returns the token with which the lock was acquired, or `None` if it is held.
const TRY_LOCK: Method<(), Option<u64>> = Method::new("try_lock");

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [cluster, discovery, key_file] = &arguments[..] else {
        return Err("expected the cluster, the discovery URL and the key file".into());
    };
    let mut builder = Channel::builder(Config::default())
        .discovery(discovery)
        .bind_addr([127, 0, 0, 1].into())
        .bind_port(0)
        .cluster_key(Keyring::from_file(key_file)?)
        .name("rust")
        .store_client()
        .serve(DOUBLE, |_, order| async move {
            if order.count > 50 {
                return Err(Shortage { available: 100 });
            }
            Ok(Order { count: order.count * 2, ..order })
        })
        .serve(CALL_BACK, |caller, name| async move {
            Ok(format!("{:?}", caller.channel().call(caller.source, GREET, &name).await))
        })
        .serve(RESTOCK, |caller, key| async move {
            let orders = caller.channel().map::<(String, i64), Order>("orders");
            let updated = orders.update(key, |order| order.count += 1).await;
            updated.map(drop).map_err(|error| error.to_string())
        })
        .serve(TRY_LOCK, |caller, ()| async move {
            match caller.channel().lock("till").try_lock(Duration::ZERO).await {
                Ok(guard) => Ok(Some(guard.token())),
                Err(error) if *error.kind() == CoordinationErrorKind::Held => Ok(None),
                Err(error) => Err(error.to_string()),
            }
        });
    let mut orders = builder.subscribe::<Order>("orders");
    let channel = builder.join(cluster).await?;

    let (confirmed, gaps) = (channel.topic::<Order>("confirmed"), channel.topic::<String>("gaps"));
    tokio::spawn(async move {
        while let Some(item) = orders.next().await {
            let published = match item {
                Item::Message(order) => confirmed.publish(&order.value).await,
                Item::Gap(gap) => gaps.publish(&gap.to_string()).await,
                Item::StateRequest(_) => Ok(()),
            };
            published.expect("publishes");
        }
    });
    println!("ready");
    std::io::read_to_string(std::io::stdin())?;
    Ok(channel.close().await?)
}
