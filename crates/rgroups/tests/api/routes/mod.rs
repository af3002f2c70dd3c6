//! The guarantees that raw messages, topics, fork channels and RPC share.
//!
//! `flow_control`, `sync_sends` and `flush` run each requirement on every kind of route that it
//! applies to. Their `Requirements:` lines are listed in `docs/reference/verification.md`.

mod batches;
mod direct;
mod direct_calls;
mod drain;
mod exact_reports;
mod exclusion;
mod fan_out;
mod flow_control;
mod flush;
mod frames;
mod gaps;
mod handlers;
mod isolation;
mod link_overload;
mod member;
mod multiplexed;
mod outcome;
mod prefixes;
mod replies;
mod route;
mod spans;
mod stuck_readers;
mod subscriptions;
mod sync_sends;
mod topic_state;
mod try_publish;

use crate::simulated::{join, simulate, simulate_topics, size, until};
use rgroups::testing::TestNet;
use rgroups::topic::{Gap, Item};
use rgroups::{Channel, ChannelBuilder, Config};
use route::Route;

/// `max_credits` of MFC and UFC, in bytes.
const CREDITS: usize = 100_000;
/// The usual size of a message, in bytes.
const SIZE: usize = 2_000;
/// The number of messages of [`SIZE`] bytes that [`CREDITS`] pays for.
const CAPACITY: usize = CREDITS / SIZE;

/// Returns the UDP stack with a credit of [`CREDITS`].
fn config() -> Config {
    set_flow_control(Config::udp(), "max_credits", &CREDITS.to_string())
}

/// Sets an attribute of both MFC and UFC.
fn set_flow_control(config: Config, attribute: &str, value: &str) -> Config {
    let config = config.set("MFC", attribute, value).expect("valid");
    config.set("UFC", attribute, value).expect("valid")
}

fn without_flow_control() -> Config {
    Config::from_plan(Config::udp().plan().clone().without("MFC").without("UFC"))
}

/// Runs `test` for each route, on a new network. A topic is direct in one run, and broadcast in another.
fn for_each(routes: &[Route], test: impl AsyncFn(TestNet, Route)) {
    for &route in routes {
        println!("route: {route:?}");
        if let Route::Topic(_) = route {
            simulate_topics(async |net| test(net, route).await);
        } else {
            simulate(async |net| test(net, route).await);
        }
    }
}

/// Starts the members A and B with [`config`]. `customize` applies to B.
async fn pair(
    net: &TestNet,
    customize: impl FnOnce(ChannelBuilder) -> ChannelBuilder,
) -> [Channel; 2] {
    let a = join(net.host("A").builder_with(config())).await;
    let b = join(customize(net.host("B").builder_with(config()))).await;
    until(|| size(&a) == 2).await;
    [a, b]
}

/// Returns a counter or gauge of the layer ROUTES.
async fn routes_metric(channel: &Channel, name: &str) -> u64 {
    let inspection = channel.inspect().await.expect("open");
    let mut metrics = inspection.counters.into_iter();
    metrics.find(|(layer, metric, _)| layer == "ROUTES" && metric == name).expect("it exists").2
}

/// Returns the value or the gap that a subscription has yielded.
#[track_caller]
fn value<T>(item: Option<Item<T>>) -> Result<T, Gap> {
    match item.expect("an item") {
        Item::Message(message) => Ok(message.value),
        Item::Gap(gap) => Err(gap),
        Item::StateRequest(_) => panic!("unexpected state request"),
    }
}
