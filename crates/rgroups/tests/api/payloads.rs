//! Every payload either arrives unchanged or is refused, and a refusal does not affect later
//! messages.

use crate::common;

use common::{Kind, cluster, cluster_with, config, message};
use rgroups::rpc::{CallOptions, Caller, RpcError, ValueCall};
use rgroups::{Config, Flags, Message, ObjectValue, Payload, SendError, TrySendError, block_on};

/// A message that got a seqno but fit no packet would block all later messages indefinitely.
#[test]
fn oversized_message_is_refused_without_blocking_others() {
    let ordered = config(Kind::Udp).with_total_order().expect("a preset");
    let short_frames = config(Kind::Tcp).plan().clone().with("TCP", "max_length", "65000");
    for plan in [config(Kind::Udp).plan().clone(), ordered.plan().clone(), short_frames] {
        let plan = plan.without("FRAG2");
        let mut members = cluster(&Config::from_plan(plan), 2);
        let (to, ch) = (members[0].ch.address(), members[1].ch.clone());
        let both = |len| [Message::multicast(vec![1; len]), Message::unicast(to, vec![1; len])];
        for (i, large) in both(70_000).into_iter().enumerate() {
            let refused = block_on(ch.send(large.clone()));
            let Err(SendError::TooLarge { limit, .. }) = refused else { panic!("{refused:?}") };
            for len in [10, limit as usize] {
                block_on(ch.send(both(len)[i].clone())).expect("within the limit");
                assert_eq!(message(&mut members[0]).len(), len);
            }
            let tried = ch.try_send(large);
            assert!(matches!(tried, Err(TrySendError::Other(SendError::TooLarge { .. }))));
        }
        assert!(matches!(block_on(ch.send(many_parts())), Err(SendError::TooLarge { .. })));
    }
}

/// Returns a composite message whose payloads fit a datagram, but not with the per-part overhead.
fn many_parts() -> Message {
    Message::multicast(Payload::Parts(vec![Message::multicast("x"); 10_000]))
}

#[test]
fn message_of_many_small_parts_is_fragmented() {
    let mut members = cluster(&config(Kind::Udp), 2);
    block_on(members[0].ch.send(many_parts())).expect("sent");
    assert_eq!(message(&mut members[1]).len(), 10_000);
}

#[test]
fn sender_refuses_message_above_the_sequencer_credit() {
    let ordered = config(Kind::Tcp).with_total_order().expect("a preset");
    let plan = ordered.plan().clone().without("FRAG2").with("MFC", "max_credits", "100000");
    let mut members = cluster(&Config::from_plan(plan), 2);
    let (ch, large) = (members[1].ch.clone(), Message::multicast(vec![1; 99_990]));
    assert!(matches!(ch.try_send(large.clone()), Err(TrySendError::Other(_))));
    let refused = block_on(ch.send(large));
    let Err(SendError::TooLarge { limit, .. }) = refused else { panic!("{refused:?}") };
    block_on(ch.send(Message::multicast(vec![1; limit as usize]))).expect("within the limit");
    assert_eq!(message(&mut members[0]).len() as u64, limit);
}

fn custom(type_id: i16, length: usize) -> Payload {
    Payload::Custom { type_id, body: vec![7; length].into() }
}

fn text(letter: &str, times: usize) -> Payload {
    Payload::Object(ObjectValue::Str(letter.repeat(times)))
}

fn nested(levels: usize, inner: Payload) -> Payload {
    (0..levels).fold(inner, |part, _| Payload::Parts(vec![Message::multicast(part)]))
}

fn parts(count: usize) -> Payload {
    Payload::Parts(vec![Message::multicast("x"); count])
}

fn stacks() -> [Config; 3] {
    [config(Kind::Udp), config(Kind::Tcp), config(Kind::Udp).with_total_order().expect("a preset")]
}

#[test]
fn wire_format_limits_are_enforced_exactly() {
    let within_limits = [
        custom(32, 10),
        custom(33, 0),
        "x".into(),
        custom(32, 100_000),
        text("é", 32_767),
        text("e", 100_000),
        nested(6, text("é", 1)),
        parts(65_536),
    ];
    let over_limits = [
        custom(31, 10),
        custom(-1, 10),
        nested(1, custom(32, 10)),
        text("é", 32_768),
        nested(7, "x".into()),
        parts(65_537),
    ];
    for config in stacks() {
        let mut members = cluster(&config, 2);
        let ch = members[1].ch.clone();
        for payload in &over_limits {
            let refused = block_on(ch.send(Message::multicast(payload.clone())));
            assert!(matches!(refused, Err(SendError::Encode { .. })), "{refused:?}");
        }
        let sent = within_limits.clone().map(Message::multicast);
        sent.iter().for_each(|m| block_on(ch.send(m.clone())).expect("sent"));
        for m in sent {
            let got = message(&mut members[0]);
            assert_eq!(got.len(), m.len());
            // Received parts have a source address, so they differ from the sent ones.
            assert!(matches!(m.payload(), Payload::Parts(_)) || got.payload() == m.payload());
        }
    }
}

#[test]
fn forwarded_message_has_the_forwarder_as_source() {
    for config in stacks() {
        let mut members = cluster(&config, 2);
        let first = Message::multicast("x").with_flags(Flags::DONT_BUNDLE);
        block_on(members[0].ch.send(first)).expect("sent");
        let [_, got] = [0, 1].map(|i| message(&mut members[i]));
        block_on(members[1].ch.send(got)).expect("sent");
        assert_eq!(message(&mut members[0]).source(), Some(members[1].ch.address()));
    }
}

#[test]
fn unsendable_argument_or_result_fails_only_its_rpc() {
    let plan = config(Kind::Udp).plan().clone().without("FRAG2");
    let members = cluster_with(&Config::from_plan(plan), 2, |_, builder| {
        builder.serve_values("twice", |_: Caller, args: Vec<ObjectValue>| async move {
            let [ObjectValue::Str(s)] = &args[..] else { return Err("no text".to_owned()) };
            Ok(ObjectValue::Str(s.repeat(2)))
        })
    });
    let caller = &members[0].ch;
    let call = |s: String| -> Result<ObjectValue, RpcError> {
        let call = ValueCall::new("twice").arg(ObjectValue::Str(s));
        let responses =
            block_on(caller.call_values(members[1].ch.address(), call, CallOptions::default()))?;
        responses.into_iter().next().expect("one response").1
    };
    for (argument, why) in [
        ("é".repeat(40_000), "80000 bytes"),
        ("é".repeat(20_000), "failed to encode the result: string of 80000 bytes"),
        ("e".repeat(40_000), "the result is over the limit"),
        ("e".repeat(80_000), "exceeds the limit"),
    ] {
        let error = call(argument).expect_err("too long").to_string();
        assert!(error.contains(why), "{error}");
        assert_eq!(call("a".into()), Ok(ObjectValue::Str("aa".into())));
    }
}
