//! Fork channels: routing, flow control and invalid names.

use crate::simulated::{join, secs, simulate, size, until};
use rgroups::{Config, Event, Message};
use tokio::time::timeout;

#[test]
fn fork_channels_are_separate_and_unread_ones_return_credit() {
    simulate(async |net| {
        let config = Config::udp().on_top("FORK").unwrap();
        let a = join(net.host("A").builder_with(config.clone())).await;
        let (b, mut events) = net.host("B").builder_with(config).connect("test").await.unwrap();
        until(|| size(&a) == 2).await;
        let names = [("s", "c"), ("s", "d"), ("t", "c")];
        let mut streams = names.map(|(stack, name)| b.fork(stack, name).unwrap().subscribe());
        // These exceed the credit, and have no subscription.
        for _ in 0..100 {
            a.fork("s", "unread")
                .unwrap()
                .send(Message::multicast(vec![0; 100_000]))
                .await
                .unwrap();
        }
        for (stack, name) in names {
            let message = Message::unicast(b.address(), format!("{stack}{name}"));
            a.fork(stack, name).unwrap().send(message).await.unwrap();
        }
        a.send(Message::multicast("main")).await.unwrap();
        for (stream, expected) in streams.iter_mut().zip(["sc", "sd", "tc"]) {
            let message = stream.next().await.unwrap().unwrap();
            assert_eq!((message.text(), message.source()), (Some(expected), Some(a.address())));
            assert!(timeout(secs(5), stream.next()).await.is_err());
        }
        loop {
            if let Event::Message(message) = events.next().await.unwrap() {
                break assert_eq!(message.text(), Some("main"));
            }
        }
        b.close().await.unwrap();
        assert_eq!(streams[0].next().await, None);
    });
}

#[test]
fn invalid_fork_channels_are_refused() {
    simulate(async |net| {
        let plain = join(net.host("A").builder()).await;
        let forked = join(net.host("B").builder_with(Config::udp().on_top("FORK").unwrap())).await;
        for (result, reason) in [
            (plain.fork("s", "c"), "the stack has no FORK"),
            (forked.fork("rgroups.topic", "c"), "are reserved"),
            (forked.fork("s", &"c".repeat(256)), "longer than 255 bytes"),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    });
}
