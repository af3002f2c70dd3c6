//! Java headers and `Streamable` values among rgroups members.

use crate::simulated::{join, ms, secs, simulate, size, until};
use crate::warnings;
use rgroups::rpc::{CallOptions, ValueCall};
use rgroups::streamable::{Class, Decoder, Streamable};
use rgroups::{AckOptions, Event, Message, ObjectValue, SendError};
use std::collections::BTreeSet;
use tokio::time::sleep;

const DECODERS: &[Decoder] = &[Decoder::magic(1900, |r| r.take(4, "trace").map(drop))];

#[test]
fn header_without_a_decoder_is_skipped_as_failed_and_returns_credit() {
    simulate(async |net| {
        let a = net.host("A").builder().join("test").await.unwrap();
        let mut readers = Vec::new();
        for (name, decoders) in [("B", DECODERS), ("C", &[])] {
            let builder = net.host(name).builder().decoders(decoders);
            let (channel, mut events) = builder.connect("test").await.unwrap();
            let reader = tokio::spawn(async move {
                let mut seen = Vec::new();
                while let Some(event) = events.next().await {
                    match event {
                        Event::Message(m) => seen.push(Ok(m.java_header(1901).cloned())),
                        Event::MessageSkipped { class, .. } => seen.push(Err(class)),
                        _ => {}
                    }
                }
                seen
            });
            readers.push((channel, reader));
        }
        until(|| size(&a) == 3).await;
        let traced = |len| Message::multicast(vec![0; len]).with_java_header(1901, 1900, "abcd");
        for len in [10, 100, 200_000].repeat(30) {
            a.send(traced(len)).await.unwrap();
        }
        let outcome = a.send_and_wait(traced(1), AckOptions::default()).await.unwrap();
        let acknowledged = BTreeSet::from_iter(outcome.acknowledged);
        assert_eq!(acknowledged, [a.address(), readers[0].0.address()].into());
        assert_eq!(outcome.failed, [readers[1].0.address()]);
        let expected = [Ok(Some("abcd".into())), Err(Class::Magic(1900))];
        for ((channel, reader), expected) in readers.into_iter().zip(expected) {
            channel.close().await.unwrap();
            assert_eq!(reader.await.unwrap(), vec![expected; 91]);
        }

        for (id, magic, len) in [(41, 1900, 1), (1900, 78, 1), (0, 1900, 1), (1900, 1900, 1025)] {
            let sent =
                a.send(Message::multicast("").with_java_header(id, magic, vec![0; len])).await;
            assert!(matches!(sent, Err(SendError::Encode { .. })), "{sent:?}");
        }
    });
}

#[test]
fn class_without_a_decoder_is_logged_again_after_ten_seconds() {
    const RECEIVER: &str = "member without decoders";
    warnings::start_recording();
    let is_logged = |sender| warnings::all(RECEIVER, "RG0451").iter().any(|w| w.contains(sender));
    simulate(async |net| {
        net.set_latency(ms(1), ms(0));
        let (receiver, _events) = net.host(RECEIVER).builder().connect("test").await.unwrap();
        let first = join(net.host("first").builder()).await;
        let early = join(net.host("early").builder()).await;
        let punctual = join(net.host("punctual").builder()).await;
        // Warnings are emitted by another thread, and dropped if it lags.
        for _ in 0..20 {
            for (delay, sender) in [(secs(20), &first), (ms(9_999), &early), (ms(1), &punctual)] {
                sleep(delay).await;
                let message = Message::unicast(receiver.address(), "");
                sender.send(message.with_java_header(1901, 1900, "abcd")).await.unwrap();
            }
            sleep(secs(1)).await;
            std::thread::sleep(ms(100));
            if is_logged("punctual") {
                break;
            }
        }
        assert!(is_logged("punctual"));
        assert!(!is_logged("early"));
    });
}

#[test]
fn streamable_argument_needs_a_decoder_unless_it_is_last() {
    simulate(async |net| {
        let a = net.host("A").builder().join("test").await.unwrap();
        let builder = net.host("B").builder().decoders(DECODERS);
        let builder =
            builder.serve_values("second", |_, mut args| std::future::ready(Ok(args.remove(1))));
        let b = builder.join("test").await.unwrap();
        until(|| size(&a) == 2).await;
        let known = ObjectValue::from(Streamable::with_magic(1900, b"abcd"));
        let unknown = ObjectValue::from(Streamable::named("Order", b"apple"));
        let call = async |first: &ObjectValue, second: &ObjectValue| {
            let call = ValueCall::new("second").arg(first.clone()).arg(second.clone());
            a.call_values(b.address(), call, CallOptions::default()).await.unwrap().require_all()
        };
        assert_eq!(call(&known, &unknown).await.unwrap(), [(b.address(), unknown.clone())]);
        assert!(call(&unknown, &known).await.is_err());
    });
}
