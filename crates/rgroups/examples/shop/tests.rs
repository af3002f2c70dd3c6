//! Tests the shop through a partition, on a simulated network in virtual time.

#[cfg(unix)]
mod rolling_restart;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rgroups::ChannelBuilder;
use rgroups::testing::TestNet;
use tokio::time::sleep;

use super::{Result, Shop};

/// Everything that the clients and the leader job observed, with the virtual time.
type History = Vec<(Duration, Observation)>;

#[derive(Clone, Debug, PartialEq)]
enum Observation {
    Report { instance: usize, term: u64 },
    Visit(Option<u64>),
    FinalPrice(Option<u64>),
}

/// A mistake to make on purpose, to show that the test finds it.
#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    IgnoresGaps,
    RecoversInPartition,
}

async fn start(
    builder: ChannelBuilder,
    bug: Bug,
    report: impl Fn(u64) + Clone + Send + 'static,
) -> Result<Shop> {
    let builder = builder.voters(3).data_dir("shop");
    match bug {
        Bug::None => Shop::start(builder, report).await,
        Bug::RecoversInPartition => {
            Shop::start(builder.recover_after(Duration::from_secs(2)), report).await
        }
        Bug::IgnoresGaps => {
            let shop = Shop::join(builder).await?;
            let mut invalidations = shop.invalidations.subscribe().await;
            let reader = shop.clone();
            tokio::spawn(async move {
                while let Some(item) = invalidations.next().await {
                    if let Some(message) = item.into_message() {
                        reader.cache().remove(&message.value);
                    }
                }
            });
            Ok(shop)
        }
    }
}

/// Runs three instances for a minute. The first one, which leads, is cut off for 15 s.
async fn one_minute(net: TestNet, bug: Bug) -> Result<History> {
    let history = Arc::new(Mutex::new(History::new()));
    let record = {
        let (history, net) = (Arc::clone(&history), net.clone());
        move |observation| {
            history.lock().expect("no task panics").push((net.elapsed(), observation))
        }
    };
    let hosts = net.hosts(["a", "b", "c"]);
    let mut shops = Vec::new();
    for (instance, host) in hosts.iter().enumerate() {
        let record = record.clone();
        let report = move |term| record(Observation::Report { instance, term });
        shops.push(start(host.builder(), bug, report).await?);
    }
    net.set_loss(0.01);
    shops[0].set_price("tea".into(), 3).await?;
    for shop in &shops {
        assert_eq!(shop.price("tea".into()).await?, Some(3));
        let (shop, record) = (shop.clone(), record.clone());
        tokio::spawn(async move {
            loop {
                record(Observation::Visit(shop.visit("ada".into()).await.ok()));
                sleep(Duration::from_millis(500)).await;
            }
        });
    }

    sleep(Duration::from_secs(8)).await;
    let [a, b, c] = &hosts;
    net.partition([a], [b, c]);
    sleep(Duration::from_secs(15)).await;
    shops[1].set_price("tea".into(), 4).await?;
    net.heal();
    sleep(Duration::from_secs(60) - net.elapsed()).await;

    for shop in &shops {
        record(Observation::FinalPrice(shop.price("tea".into()).await?));
    }
    Ok(history.lock().expect("no task panics").clone())
}

/// Returns the rules that the history breaks.
fn violations(history: &History) -> Vec<&'static str> {
    let (mut found, mut last_term, mut visits) = (Vec::new(), 0, Vec::new());
    for (_, observation) in history {
        match *observation {
            Observation::Report { term, .. } if term < last_term => found.push("two leaders"),
            Observation::Report { term, .. } => last_term = term,
            Observation::Visit(Some(n)) if visits.contains(&n) => found.push("lost visit"),
            Observation::Visit(visit) => visits.extend(visit),
            Observation::FinalPrice(price) if price != Some(4) => found.push("stale price"),
            Observation::FinalPrice(_) => {}
        }
    }
    found.sort_unstable();
    found.dedup();
    found
}

fn simulate(seed: u64, bug: Bug) -> History {
    TestNet::run(seed, async |net| one_minute(net, bug).await).expect("the shop recovers in time")
}

#[test]
fn shop_survives_a_partition() {
    for seed in 0..5 {
        let history = simulate(seed, Bug::None);
        assert_eq!(violations(&history), [""; 0], "seed {seed}");
        let count = |is: fn(&Observation) -> bool| history.iter().filter(|(_, o)| is(o)).count();
        assert!(count(|o| matches!(o, Observation::Report { instance: 0, .. })) > 0);
        assert!(count(|o| matches!(o, Observation::Report { instance: 1.., .. })) > 0);
        assert!(count(|o| matches!(o, Observation::Visit(Some(_)))) > 150);
        assert!(
            count(|o| matches!(o, Observation::Visit(None))) > 0,
            "the minority refuses writes"
        );
    }
}

#[test]
fn a_seed_determines_the_history() {
    let history = simulate(7, Bug::None);
    assert_eq!(history, simulate(7, Bug::None));
    assert_ne!(history, simulate(8, Bug::None));
}

#[test]
fn planted_bugs_are_found() {
    assert_eq!(violations(&simulate(1, Bug::IgnoresGaps)), ["stale price"]);
    // The recovered minority replaces the store of the majority, which has the new price.
    assert_eq!(
        violations(&simulate(1, Bug::RecoversInPartition)),
        ["lost visit", "stale price", "two leaders"]
    );
}
