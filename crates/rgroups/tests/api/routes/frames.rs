//! Headers, and raw payloads that resemble the frame of a named route.

use super::{config, pair};
use crate::simulated::{join, simulate_topics};
use rgroups::rpc::{CallOptions, Caller, Method};
use rgroups::{Event, Events, Headers, Message, ObjectValue, SendError};

const MAGIC: [u8; 4] = [0xf5, 0x52, 0x47, 0x01];

async fn next_message(events: &mut Events) -> Message {
    loop {
        if let Event::Message(message) = events.next().await.expect("open") {
            return message;
        }
    }
}

fn headers() -> Headers {
    Headers::new().with("tenant", "blue").with("empty", "")
}

#[test]
fn raw_payload_that_resembles_a_frame_arrives_unchanged() {
    // The frame of the value 7 on the topic "t".
    let frame = [&MAGIC[..], &[0, 1, 1, b't', 7]].concat();
    let fragmented = [frame.clone(), vec![0; 70_000]].concat();
    let payloads = [vec![1], frame, vec![2], MAGIC.to_vec(), MAGIC[..3].to_vec(), fragmented];
    for config in [config(), config().with_total_order().unwrap()] {
        simulate_topics(async |net| {
            let builder = |name| net.host(name).builder_with(config.clone());
            let (b, mut events) = builder("B").connect("test").await.unwrap();
            let a = join(builder("A")).await;
            let mut subscription = b.topic::<u8>("t").subscribe().await;
            for is_unicast in [false, true] {
                for payload in payloads.iter().cloned() {
                    let message = if is_unicast {
                        Message::unicast(b.address(), payload)
                    } else {
                        Message::multicast(payload)
                    };
                    a.send(message).await.unwrap();
                }
                for payload in &payloads {
                    assert_eq!(next_message(&mut events).await.bytes().unwrap(), payload);
                }
            }
            a.try_send(Message::multicast(payloads[1].clone())).unwrap();
            assert_eq!(next_message(&mut events).await.bytes().unwrap(), &payloads[1]);
            assert!(subscription.try_next().is_none());
        });
    }
}

#[test]
fn raw_message_carries_headers_only_with_a_byte_payload() {
    simulate_topics(async |net| {
        let (_b, mut events) = net.host("B").builder().connect("test").await.unwrap();
        let a = join(net.host("A").builder()).await;
        for headers in [headers(), Headers::new()] {
            for payload in [Vec::new(), MAGIC.to_vec(), vec![7; 70_000]] {
                let message = Message::multicast(payload.clone()).with_headers(headers.clone());
                a.send(message).await.unwrap();
                let received = next_message(&mut events).await;
                assert_eq!(received.headers(), &headers);
                assert_eq!(received.bytes().unwrap(), &payload);
            }
        }
        let result = a.send(Message::multicast(ObjectValue::Null).with_headers(headers())).await;
        assert!(matches!(result, Err(SendError::Encode { .. })), "{result:?}");
    });
}

#[test]
fn topic_messages_and_calls_carry_headers() {
    const TENANT: Method<(), Option<String>> = Method::new("tenant");
    simulate_topics(async |net| {
        let tenant =
            |caller: Caller, ()| async move { Ok(caller.headers.get("tenant").map(str::to_owned)) };
        let [a, b] = pair(&net, |builder| builder.serve(TENANT, tenant)).await;
        let options = CallOptions::default().with_headers(headers());
        assert_eq!(a.call_with(b.address(), TENANT, &(), options).await, Ok(Some("blue".into())));
        assert_eq!(a.call(b.address(), TENANT, &()).await, Ok(None));

        let mut subscription = b.topic::<u8>("t").subscribe().await;
        let topic = a.topic::<u8>("t");
        topic.with_headers(headers()).publish(&1).await.unwrap();
        topic.publish(&1).await.unwrap();
        for expected in [headers(), Headers::new()] {
            let message = subscription.next().await.unwrap().into_message().unwrap();
            assert_eq!(message.headers, expected);
            assert_eq!(message.value, 1);
        }
    });
}
