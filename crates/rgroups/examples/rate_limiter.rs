//! A rate limit per user that all instances enforce together, also while they come and go.
//!
//! `cargo run -p rgroups --example rate_limiter`

use rgroups::rpc::Method;
use rgroups::shards::{Shard, Shards};
use rgroups::{Channel, Config, ConnectError, Map};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

const USERS: Shards<String> = Shards::new("rate limits", 32);
/// Takes one request of the user's allowance, and returns whether there was one.
const ADMIT: Method<(), bool> = Method::new("admit");
const LIMIT: usize = 10;
const WINDOW: Duration = Duration::from_secs(600);

/// The times of each user's admitted requests.
type Requests = BTreeMap<String, Vec<SystemTime>>;

fn admit(requests: &Mutex<Requests>, user: String) -> bool {
    let mut requests = requests.lock().unwrap_or_else(PoisonError::into_inner);
    requests.retain(|_, times| {
        times.retain(|time| !time.elapsed().is_ok_and(|age| age > WINDOW));
        !times.is_empty()
    });
    let times = requests.entry(user).or_default();
    let is_admitted = times.len() < LIMIT;
    if is_admitted {
        times.push(SystemTime::now());
    }
    is_admitted
}

fn saved(shard: &Shard) -> Map<u32, Requests> {
    shard.channel().map("saved requests").fenced(shard.token())
}

async fn start_instance() -> Result<Channel, ConnectError> {
    let host = USERS.host(
        async |shard| Ok(Mutex::new(saved(&shard).get(&shard.index()).await?.unwrap_or_default())),
        async |shard, requests: Arc<Mutex<Requests>>| {
            let copy = requests.lock().unwrap_or_else(PoisonError::into_inner).clone();
            Ok(saved(&shard).put(shard.index(), copy).await.map(drop)?)
        },
    );
    let host = host.serve(ADMIT, async |requests, _caller, user, ()| Ok(admit(&requests, user)));
    host.add_to(Channel::builder(Config::in_process()).voters(1)).join("rate-limiter").await
}

/// Sends four requests for each of 20 users, and returns how many were admitted.
async fn send_requests(instance: &Channel) -> Result<usize, Box<dyn std::error::Error>> {
    let (users, mut admitted) = (USERS.client(instance), 0);
    for request in 0..80 {
        admitted += usize::from(users.call(&format!("user {}", request % 20), ADMIT, &()).await?);
    }
    Ok(admitted)
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let first = start_instance().await?;
    let mut admitted = send_requests(&first).await?;
    let second = start_instance().await?;
    admitted += send_requests(&second).await?;
    first.shutdown(Duration::from_secs(30)).await?;
    admitted += send_requests(&second).await?;

    println!("admitted {admitted} of 240 requests");
    assert_eq!(admitted, 20 * LIMIT);
    Ok(second.close().await?)
}
