//! A channel with typed topics and a typed method.
//!
//! | option | effect |
//! |---|---|
//! | `tcp` | keeps the default stack |
//! | `udp` | selects the UDP preset |
//! | `key` | encrypts with a cluster key |
//! | `total` | adds total order |
//! | `broadcast` | publishes to broadcast topics |

use anyhow::{Context, Result};
use bytes::Bytes;
use rgroups::rpc::Method;
use rgroups::security::Keyring;
use rgroups::topic::{Item, Subscription, Topic};
use rgroups::{Address, Channel, Config};
use rgroups_compare::{Args, System, TOPICS, host};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The value of every message, request and response.
#[derive(Serialize, Deserialize)]
struct Sample {
    due: u64,
    data: Bytes,
}

const ECHO: Method<Sample, Sample, String> = Method::new("echo");

pub(crate) struct Member {
    channel: Channel,
    topics: Vec<Topic<Sample>>,
    /// The addresses of all members, by rank.
    addresses: Vec<Address>,
}

impl Member {
    /// Joins the group, and waits until it is complete.
    pub(crate) async fn join(args: &Args) -> Result<Self> {
        let mut builder = Channel::builder(config(args)?)
            .name(args.rank.to_string())
            .bind_addr(host(args.rank).into())
            .serve(ECHO, |_, sample| async move { Ok(sample) });
        builder = if args.has("key") {
            builder.cluster_key(Keyring::from_file("cluster.key")?)
        } else {
            builder.insecure()
        };
        if args.has("broadcast") {
            for topic in 0..TOPICS {
                builder = builder.broadcast(&topic_name(topic));
            }
        }
        for &topic in &args.subscribed {
            tokio::spawn(count_messages(topic, builder.subscribe(&topic_name(topic))));
        }
        let channel = builder.join("compare").await?;
        rgroups_compare::report_joined();

        let mut addresses = Vec::new();
        for rank in 0..args.members {
            addresses.push(wait_for_member(&channel, &rank.to_string()).await);
        }
        let topics = (0..TOPICS).map(|topic| channel.topic(&topic_name(topic))).collect();
        Ok(Self { channel, topics, addresses })
    }
}

impl System for Member {
    async fn publish(&self, topic: usize, due: u64, data: Bytes) -> bool {
        self.topics[topic].publish(&Sample { due, data }).await.is_ok()
    }

    async fn call(&self, rank: usize, data: Bytes) -> bool {
        self.channel.call(self.addresses[rank], ECHO, &Sample { due: 0, data }).await.is_ok()
    }

    async fn publish_and_wait(&self, data: Bytes) -> bool {
        let outcome = self.topics[0].publish_and_wait(&Sample { due: 0, data }).await;
        outcome.is_ok_and(|outcome| outcome.acknowledged.len() == self.addresses.len() - 1)
    }
}

fn config(args: &Args) -> Result<Config> {
    let mut config = if args.has("udp") { Config::udp() } else { Config::default() };
    if args.has("total") {
        config = config.with_total_order()?;
    }
    for setting in &args.settings {
        let invalid = || format!("{setting:?} is not of the form PROTOCOL.attribute=value");
        let (name, value) = setting.split_once('=').with_context(invalid)?;
        let (protocol, attribute) = name.split_once('.').with_context(invalid)?;
        config = config.set(protocol, attribute, value)?;
    }
    Ok(config)
}

fn topic_name(topic: usize) -> String {
    format!("t{topic}")
}

async fn count_messages(topic: usize, mut subscription: Subscription<Sample>) {
    while let Some(item) = subscription.next().await {
        match item {
            Item::Message(message) => rgroups_compare::record_message(topic, message.value.due),
            _ => rgroups_compare::record_loss(topic),
        }
    }
}

/// Returns the address of the member with this name. The runner limits the wait.
async fn wait_for_member(channel: &Channel, name: &str) -> Address {
    loop {
        for &member in channel.view().members() {
            if channel.name_of(member).as_deref() == Some(name) {
                return member;
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
