//! Stacks with the variants of the default protocols, with COMPRESS, and with other protocol ids.

use crate::simulated::{join, secs, simulate, size, until};
use rgroups::{AckOptions, Config, ConfigLoader, Event, Message};

/// Returns a stack that has `low` directly above the transport, and `top` above flow control.
fn config(low: &str, top: &str) -> Config {
    let xml = format!(
        "<config><UDP/>{low}<PING/><MERGE3/><FD_ALL/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/>\
         <pbcast.GMS/><UFC max_credits='200K'/><MFC max_credits='200K'/>{top}<RSVP/></config>"
    );
    ConfigLoader::new().without_environment().load_xml(&xml).expect("a valid stack")
}

#[test]
fn compressed_messages_beyond_the_credit_arrive_in_every_position() {
    // Decimal numbers shrink to about half.
    let text = |n: usize| (0..n * n * 20).map(|i| (i * 7919).to_string()).collect::<String>();
    let texts: Vec<String> = (1..40).map(text).collect();
    for (low, top) in [
        ("<COMPRESS/>", "<FRAG4/>"),
        ("", "<COMPRESS/><FRAG4/>"),
        ("", "<FRAG3/><COMPRESS/>"),
        ("", "<SEQUENCER/><COMPRESS/><FRAG3/>"),
    ] {
        simulate(async |net| {
            let builder =
                |name| net.host(name).builder_with(config(low, top)).voters(3).founders(2);
            let (_b, mut events) = builder("B").connect("test").await.unwrap();
            let a = join(builder("A")).await;
            until(|| size(&a) == 2).await;
            let sending = async {
                for text in &texts {
                    a.send(Message::multicast(text.clone())).await.unwrap();
                    a.send(Message::multicast(rgroups::ObjectValue::Str(text.clone())))
                        .await
                        .unwrap();
                }
            };
            let receiving = async {
                let mut received = 0;
                while received < 78 {
                    if let Event::Message(m) = events.next().await.unwrap() {
                        assert!(
                            m.text() == Some(&texts[received / 2]),
                            "message {received} differs"
                        );
                        received += 1;
                    }
                }
            };
            tokio::join!(sending, receiving);
            let counters = a.inspect().await.unwrap().counters;
            assert!(counters.iter().any(|c| c.1 == "num_compressions" && c.2 > 70), "{low}{top}");
        });
    }
}

#[test]
fn message_above_the_decompression_limit_fails_the_covering_send() {
    for top in ["<COMPRESS/><FRAG3/>", "<FRAG3/><COMPRESS/>", "<SEQUENCER/><COMPRESS/><FRAG3/>"] {
        simulate(async |net| {
            let a = join(net.host("A").builder_with(config("", top))).await;
            let limited =
                config("", top).set("COMPRESS", "max_decompressed_size", "10000").unwrap();
            let (b, mut events) =
                net.host("B").builder_with(limited).connect("test").await.unwrap();
            until(|| size(&a) == 2).await;
            let failed = async |message| {
                let options = AckOptions::default().with_timeout(secs(5));
                a.send_and_wait(message, options).await.unwrap().failed
            };
            let large = "x".repeat(20_000);
            let sending = async {
                for unicast in [false, true] {
                    let message = |text: &str| match unicast {
                        true => Message::unicast(b.address(), text.to_owned()),
                        false => Message::multicast(text.to_owned()),
                    };
                    a.send(message(&large)).await.unwrap();
                    assert_eq!(failed(message("covering")).await, [b.address()], "{top}");
                    assert_eq!(failed(message("later")).await, [], "{top}");
                    assert_eq!(failed(message(&large)).await, [b.address()], "{top}");
                    assert_eq!(failed(message("later")).await, [], "{top}");
                }
            };
            tokio::select! {
                () = sending => {}
                () = async { while events.next().await.is_some() {} } => panic!("B has closed"),
            }
        });
    }
}

#[test]
fn message_above_the_decompression_limit_is_reported_in_its_place() {
    simulate(async |net| {
        let config = config("", "<COMPRESS/><FRAG3/>");
        let a = join(net.host("A").builder_with(config.clone())).await;
        let limited = config.set("COMPRESS", "max_decompressed_size", "10000").unwrap();
        let (b, mut events) = net.host("B").builder_with(limited).connect("test").await.unwrap();
        until(|| size(&a) == 2).await;
        for length in [1, 20_000, 20_000, 2] {
            a.send(Message::unicast(b.address(), "x".repeat(length))).await.unwrap();
        }
        tokio::time::sleep(secs(1)).await;
        let mut seen = Vec::new();
        while let Some(event) = events.try_next() {
            match event {
                Event::Message(_) => seen.push("message".to_owned()),
                Event::MessagesDropped { count, .. } => seen.push(format!("{count} dropped")),
                _ => {}
            }
        }
        assert_eq!(seen, ["message", "2 dropped", "message"]);
    });
}

#[test]
fn clusters_whose_names_share_a_packet_header_do_not_merge() {
    for names in [["shop-\u{430}", "shop-0"], ["一", "言"]] {
        simulate(async |net| {
            let mut members = Vec::new();
            for (host, cluster) in ["A", "B", "C", "D"].into_iter().zip(names.iter().cycle()) {
                let builder = net.host(host).builder_with(config("", "<FRAG4/>"));
                members.push(builder.join(cluster).await.unwrap());
            }
            tokio::time::sleep(secs(120)).await;
            assert_eq!(members.iter().map(size).collect::<Vec<_>>(), [2; 4], "{names:?}");
            assert!(members[0].view().contains(members[2].address()));
        });
    }
}

#[test]
fn joiner_with_another_variant_or_id_is_rejected() {
    for (top, difference) in [
        ("<FRAG3/>", "the group runs FRAG4, but this member runs FRAG3 instead"),
        ("<FRAG4/><COMPRESS/>", "this member runs COMPRESS, but the group does not"),
        ("<FRAG4 id='600'/>", "this member runs FRAG4 with id 600 instead"),
    ] {
        simulate(async |net| {
            let _a = join(net.host("A").builder_with(config("", "<FRAG4/>"))).await;
            let error = net.host("B").builder_with(config("", top)).join("test").await.unwrap_err();
            assert!(error.to_string().contains(difference), "{error}");
        });
    }
}

/// A simulated host replaces the discovery protocol, so this test uses sockets.
#[test]
fn discovery_finds_members_with_another_id() {
    let default = crate::common::config(crate::common::Kind::Udp);
    let changed = default.clone().set("PING", "id", "1025").unwrap();
    let changed = Config::from_xml(&changed.stack().to_xml()).unwrap();
    let join = |config| rgroups::block_on(rgroups::Channel::builder(config).join("ids")).unwrap();
    let (a, other) = (join(changed.clone()), join(default));
    // The coordinator may publish the view to its application after the joiner has.
    assert_eq!(other.view().members(), [a.address(), other.address()]);
    assert!(join(changed).view().contains(a.address()));
}
