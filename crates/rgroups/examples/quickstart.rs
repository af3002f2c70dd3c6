//! The README's example: publishes a greeting, and waits until every running copy has printed it.
//!
//! ```text
//! cargo run --example quickstart          # in any number of terminals
//! ```

use rgroups::topic::Item;
use rgroups::{Channel, ChannelBuilder, Config};
use std::error::Error;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let builder = Channel::builder(Config::default()); // discovers members by IP multicast
    let (channel, copies) = join_and_greet(builder).await?;
    println!("copies that have printed the greeting: {copies}");

    tokio::signal::ctrl_c().await?;
    Ok(channel.close().await?)
}

async fn join_and_greet(mut builder: ChannelBuilder) -> Result<(Channel, usize), Box<dyn Error>> {
    let mut greetings = builder.subscribe::<String>("greetings");
    let channel = builder.join("hello").await?;
    tokio::spawn(async move {
        // Asking for the next item acknowledges the previous one.
        while let Some(item) = greetings.next().await {
            match item {
                Item::Message(message) => println!("{}: {}", message.source, message.value),
                Item::Gap(gap) => eprintln!("{gap}"),
                Item::StateRequest(_) => {}
            }
        }
    });

    let topic = channel.topic::<String>("greetings");
    let outcome = topic.publish_and_wait(&"hello".to_owned()).await?;
    Ok((channel, outcome.acknowledged.len()))
}

#[cfg(test)]
mod tests {
    use rgroups::testing::TestNet;

    use super::join_and_greet;

    #[test]
    fn every_copy_acknowledges_as_copies_start_and_restart() {
        TestNet::run(1, async |net| {
            let hosts = net.hosts(["a", "b", "c", "d", "e", "f"]);
            let mut channels = Vec::new();
            for host in &hosts {
                let (channel, copies) =
                    join_and_greet(host.builder()).await.expect("a copy starts");
                channels.push(channel);
                assert_eq!(copies, channels.len());
            }
            for host in &hosts {
                channels.remove(0).close().await.expect("the oldest copy leaves");
                let (channel, copies) = join_and_greet(host.builder()).await.expect("it restarts");
                channels.push(channel);
                assert_eq!(copies, hosts.len());
            }

            let [.., youngest] = &hosts;
            youngest.crash();
            let (_channel, copies) = join_and_greet(youngest.builder()).await.expect("it restarts");
            assert_eq!(copies, hosts.len());
        });
    }
}
