//! A replicated map with two members. The joining member keeps a local copy of the entries, each
//! race for a key has one winner, and the copy receives every change.
//!
//! `cargo run -p rgroups --example map`

use rgroups::{Channel, Config, Map, MapEvent};

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Seats = Map<u32, String>;

async fn join(name: &str) -> Result<(Channel, Seats), Failure> {
    let builder = Channel::builder(Config::in_process()).name(name);
    // A single voter suits development. The second member is a standby.
    let channel = builder.voters(1).join("flight").await?;
    let seats = channel.map("seats");
    Ok((channel, seats))
}

/// Reserves the first free seat in `1..=count`.
async fn reserve(seats: Seats, passenger: &str, count: u32) -> Result<Option<u32>, Failure> {
    for seat in 1..=count {
        if seats.put_if_absent(seat, passenger.to_owned()).await?.is_none() {
            return Ok(Some(seat));
        }
    }
    Ok(None)
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Failure> {
    let (channel_a, a) = join("A").await?;
    a.put(1, "the first".into()).await?;
    let (channel_b, b) = join("B").await?;
    let copy = b.replica().await?;
    assert_eq!(copy.get(&1)?.as_deref(), Some("the first"));

    let mut changes = copy.changes();
    let passengers: Vec<_> = ["Ada", "Ben", "Cleo", "Dan"]
        .into_iter()
        .enumerate()
        .map(|(i, passenger)| {
            let seats = if i % 2 == 0 { a.clone() } else { b.clone() };
            tokio::spawn(reserve(seats, passenger, 4))
        })
        .collect();
    let mut taken = Vec::new();
    for p in passengers {
        taken.extend(p.await??);
    }
    taken.sort_unstable();
    assert_eq!(taken, [2, 3, 4], "each free seat is reserved exactly once");

    for _ in taken {
        if let Some(MapEvent::Set { key, value, .. }) = changes.next().await {
            println!("seat {key}: {value}");
        }
    }
    assert_eq!(a.replica().await?.entries()?, copy.entries()?);
    channel_b.close().await?;
    channel_a.close().await?;
    Ok(())
}
