//! Warnings about flow control, topics and RPC.

use crate::{contrast, contrast_among_others, join, secs, start, wait, warnings};
use futures_util::future::join_all;
use rgroups::rpc::{CallOptions, Method, Wait};
use rgroups::testing::Host;
use rgroups::topic::{Overflow, Subscription};
use rgroups::{Channel, Config, Event, Events, Message};
use std::time::Duration;

const JOB: Method<(), ()> = Method::new("job");
const FLOOD_MESSAGES: usize = 300;
/// The bytes that fill the payloads of [`reply`].
const REQUEST: u8 = 0;
const REPLY: u8 = 1;

/// Publishes more than the credit of any preset, in the background.
fn flood(publisher: &Channel) {
    let topic = publisher.topic::<String>("news");
    tokio::spawn(async move {
        let text = "x".repeat(50_000);
        for _ in 0..FLOOD_MESSAGES {
            let _ = topic.publish(&text).await;
        }
    });
}

async fn read_flood(subscription: &mut Subscription<String>) {
    for _ in 0..FLOOD_MESSAGES {
        subscription.next().await.expect("the channel is open");
    }
    subscription.ack();
}

#[test]
fn raised_credit_is_logged_only_above_the_default_budget() {
    // Each of the two other members has four times `max_credits`.
    contrast(&["RG0414"], async |net, exceeds| {
        let credit = if exceeds { "125000001" } else { "125000000" };
        let config = Config::udp().set("MFC", "max_credits", credit).unwrap();
        let config = config.set("UFC", "max_credits", credit).unwrap();
        start(&net, |host| host.builder_with(config.clone())).await;
    });
}

#[test]
fn large_group_stays_within_the_default_budget() {
    let logged = warnings(async |net| {
        // The credit of 63 others exceeds 1 GB.
        let hosts: Vec<Host> = (0..64).map(|n| net.host(&format!("M{n}"))).collect();
        let first = join(hosts[0].builder()).await;
        let _others = join_all(hosts[1..].iter().map(|host| join(host.builder()))).await;
        wait(1).await;
        assert_eq!(first.view().members().len(), 64);
    });
    assert!(logged.is_empty(), "{logged:#?}");
}

#[test]
fn backlog_is_logged_only_if_the_subscriber_does_not_read() {
    contrast(&["RG0410", "RG0437", "RG0455"], async |net, stalls| {
        let (_, [a, b, _c]) = start(&net, Host::builder).await;
        let mut subscription = b.topic::<String>("news").subscribe().await;
        flood(&a);
        if !stalls {
            read_flood(&mut subscription).await;
        }
        wait(30).await;
        b.close().await.unwrap();
    });
}

#[test]
fn cut_off_is_logged_only_if_the_subscriber_does_not_read() {
    contrast(&["RG0453"], async |net, stalls| {
        let (_, [a, b, _c]) = start(&net, Host::builder).await;
        let subscription = b.topic::<String>("news").subscribe().await;
        let mut subscription = subscription.with_overflow(Overflow::CutOff(secs(5)));
        flood(&a);
        if !stalls {
            read_flood(&mut subscription).await;
        }
        wait(30).await;
    });
}

#[test]
fn messages_without_flow_control_are_logged_only_beyond_the_limit() {
    contrast(&["RG0434"], async |net, exceeds| {
        let config = Config::from_plan(Config::udp().plan().clone().without("UFC"));
        let a = join(net.host("A").builder_with(config.clone())).await;
        let builder = net.host("B").builder_with(config).inbound_limit(1_000);
        let (b, mut events) = builder.connect("test").await.unwrap();
        let reading = async { while !exceeds && events.next().await.is_some() {} };
        let sending = async {
            for _ in 0..800 {
                a.send(Message::unicast(b.address(), vec![0; 50_000])).await.unwrap();
            }
        };
        let _ =
            tokio::time::timeout(secs(10), async { tokio::join!(reading, sending, wait(5)) }).await;
    });
}

#[test]
fn one_way_call_is_logged_only_without_a_handler() {
    contrast(&["RG0448"], async |net, lacks_handler| {
        let serve = |host: &Host| host.builder().serve(JOB, async |_, ()| Ok(()));
        let (_, [a, b, _c]) = start(&net, serve).await;
        let method = if lacks_handler { Method::new("other") } else { JOB };
        let one_way = CallOptions::default().with_wait(Wait::None);
        a.call_many(b.address(), method, &(), one_way).await.unwrap();
        wait(5).await;
    });
}

#[test]
fn busy_method_is_logged_only_if_it_refuses_requests() {
    contrast(&["RG0808"], async |net, is_overloaded| {
        let handler = async |_, ()| {
            wait(1).await;
            Ok(())
        };
        let limit = if is_overloaded { 1 } else { 20 };
        let (_, [a, b, _c]) =
            start(&net, |host| host.builder().serve(JOB.limit(limit), handler)).await;
        let options = CallOptions::default().with_timeout(secs(3));
        for _ in 0..5 {
            join_all((0..20).map(|_| a.call_with(b.address(), JOB, &(), options.clone()))).await;
        }
    });
}

#[test]
fn exclusion_is_logged_only_if_the_application_does_not_read() {
    contrast(&["RG0454"], async |net, stalls| {
        let mut config = Config::udp();
        for protocol in ["MFC", "UFC"] {
            config = config.set(protocol, "slow_member", "exclude").unwrap();
            config = config.set(protocol, "slow_member_timeout", "12s").unwrap();
        }
        let (_, [a, b, _c]) = start(&net, |host| host.builder_with(config.clone())).await;
        let mut subscription = b.topic::<String>("news").subscribe().await;
        flood(&a);
        if !stalls {
            read_flood(&mut subscription).await;
        }
        wait(90).await;
    });
}

#[test]
fn eviction_of_unstable_messages_is_logged_only_if_a_member_lags() {
    contrast(&["RG0416"], async |net, lags| {
        // Only the retention limit is below the 4 MB that are sent.
        let mut config = Config::udp();
        for (protocol, attribute, value) in [
            ("STABLE", "max_bytes", "100K"),
            ("NAKACK2", "retain_limit", "1M"),
            ("NAKACK2", "own_limit", "10M"),
            ("MFC", "max_credits", "10M"),
        ] {
            config = config.set(protocol, attribute, value).unwrap();
        }
        let (hosts, [a, _b, _c]) = start(&net, |host| host.builder_with(config.clone())).await;
        if lags {
            hosts[2].pause(secs(3));
        }
        for _ in 0..80 {
            a.send(Message::multicast(vec![0; 50_000])).await.unwrap();
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        wait(10).await;
    });
}

#[test]
fn compressed_message_is_logged_only_above_the_size_limit() {
    contrast(&["RG0445"], async |net, exceeds| {
        let config = Config::udp().on_top("COMPRESS").unwrap();
        let limited = config.clone().set("COMPRESS", "max_decompressed_size", "10000").unwrap();
        let a = join(net.host("A").builder_with(config)).await;
        let (b, _events) = net.host("B").builder_with(limited).connect("test").await.unwrap();
        let size = if exceeds { 10_001 } else { 10_000 };
        a.send(Message::unicast(b.address(), vec![0; size])).await.unwrap();
        wait(10).await;
    });
}

/// Sends `replies` messages for each request from the receive loop, until a send fails.
async fn reply(channel: Channel, mut events: Events, replies: usize) {
    while let Some(event) = events.next().await {
        let Event::Message(request) = event else { continue };
        if request.bytes().is_none_or(|bytes| bytes[0] != REQUEST) {
            continue;
        }
        let source = request.source().expect("a received message");
        for _ in 0..replies {
            if channel.send(Message::unicast(source, vec![REPLY; 7_000])).await.is_err() {
                return;
            }
        }
    }
}

#[test]
fn receive_loops_are_logged_only_if_their_replies_exhaust_the_reserve() {
    contrast_among_others("RG0446", async |net, exhausts| {
        let (requests, replies) = if exhausts { (1, 1_000) } else { (1_000, 1) };
        let config = Config::udp().set("UFC", "max_credits", "100K").unwrap();
        let config = config.set("MFC", "max_credits", "100K").unwrap();
        let mut channels = Vec::new();
        for host in net.hosts(["A", "B"]) {
            let (channel, events) =
                host.builder_with(config.clone()).connect("test").await.unwrap();
            tokio::spawn(reply(channel.clone(), events, replies));
            channels.push(channel);
        }
        wait(5).await;
        // Both members send before a request arrives.
        net.set_latency(Duration::from_millis(5), Duration::ZERO);
        let request = async |from: &Channel, to: &Channel| {
            for _ in 0..requests {
                from.send(Message::unicast(to.address(), vec![REQUEST; 7_000])).await.unwrap();
            }
        };
        tokio::join!(request(&channels[0], &channels[1]), request(&channels[1], &channels[0]));
        wait(30).await;
    });
}
