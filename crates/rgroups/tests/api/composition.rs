//! Topics, RPCs, maps, locks, counters and elections on one channel, and the builder's settings.

use crate::common::{Kind, TIMEOUT, config};
use crate::simulated::{
    failure, is_available, is_leader, join, ms, secs, simulate, size, start, start_leader_first,
    until, voter,
};
use futures_util::StreamExt;
use futures_util::future::join_all;
use rgroups::codec::{Codec, CodecError};
use rgroups::rpc::{CallError, CallOptions, Method, RpcError};
use rgroups::topic::{Gap, Item};
use rgroups::{
    Channel, ChannelBuilder, Config, ConnectError, CoordinationErrorKind, Diagnose, Event, Message,
    View, jgroups,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, TcpListener};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// Sleeps on a tokio timer for this many milliseconds, and returns the number.
const SLEEP: Method<u64, u64> = Method::new("sleep");
/// Reads a key of the map `users` at the target.
const USER: Method<i64, Option<String>> = Method::new("user");

fn service(builder: ChannelBuilder) -> ChannelBuilder {
    builder
        .serve(SLEEP, |_, millis| async move {
            sleep(ms(millis)).await;
            Ok(millis)
        })
        .serve(USER, |caller, id| async move {
            let users = caller.channel().map("users");
            users.get(&id).await.map_err(|e| e.to_string())
        })
}

async fn whole_service_runs_on_one_channel(kind: Kind) {
    let builder = voter(service(Channel::builder(config(kind)))).lease(secs(2));
    let mut members = Vec::new();
    for name in ["A", "B", "C"] {
        members.push(join(builder.clone().name(name)).await);
    }
    until(|| members.iter().all(|member| size(member) == 3)).await;
    let subscriptions =
        |name| join_all(members.iter().map(move |m| m.topic::<i64>(name).subscribe()));
    let (created, expired) = (subscriptions("created").await, subscriptions("expired").await);
    let leadership = members[1].election("cron").campaign().await.expect("elected");

    for member in &members {
        let guard = member.lock("signup").lock().await.expect("acquired");
        let id = member.counter("ids").increment().await.expect("incremented");
        let (users, sessions) = (member.map("users"), member.map("sessions"));
        assert_eq!(users.put(id, member.name().to_owned()).await, Ok(None));
        assert_eq!(sessions.put(id, true).await, Ok(None));
        assert_eq!(sessions.len().await, Ok(id as usize));
        member.topic("created").publish(&id).await.expect("published");
        member.topic("expired").publish(&-id).await.expect("published");
        let slept = member.call_all(SLEEP, &1).await.expect("sent");
        assert_eq!(slept.ok().count(), 3, "{slept:?}");
        let names = member.call_all(USER, &id).await.expect("sent");
        assert_eq!(names.ok().filter(|(_, n)| n.as_deref() == Some(member.name())).count(), 3);
        let leader = member.election("cron").leader().await.expect("known").expect("elected");
        assert_eq!((leader.member, leader.term), (members[1].address(), leadership.token()));
        guard.unlock().await.expect("released");
    }
    for member in &members {
        member.shutdown(TIMEOUT).await.expect("leaves");
    }
    for (subscriptions, expected) in [(created, [1, 2, 3]), (expired, [-1, -2, -3])] {
        for subscription in subscriptions {
            let ids: Vec<_> =
                subscription.map(|m| m.into_message().expect("a message").value).collect().await;
            assert_eq!(ids, expected);
        }
    }
}

#[tokio::test]
async fn whole_service_runs_on_one_channel_over_udp() {
    timeout(3 * TIMEOUT, whole_service_runs_on_one_channel(Kind::Udp)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whole_service_runs_on_one_channel_over_tcp() {
    timeout(3 * TIMEOUT, whole_service_runs_on_one_channel(Kind::Tcp)).await.unwrap();
}

#[test]
fn members_that_use_no_coordination_block_nothing() {
    simulate(async |net| {
        // The coordinator does not use the store and never reads its events.
        let (plain, mut events) = net.host("plain").builder().connect("test").await.unwrap();
        let idle_host = net.host("idle");
        let idle = join(idle_host.builder().store_client()).await;
        let (a, b) = (
            join(voter(net.host("A").builder())).await,
            join(voter(net.host("B").builder())).await,
        );
        let map = a.map::<u32, String>("m");
        idle_host.pause(secs(4));
        let began = net.elapsed();
        for key in 0..120 {
            map.put(key, "x".repeat(50_000)).await.unwrap();
        }
        assert!(net.elapsed() - began < secs(4), "the writes waited for the paused member");
        assert_eq!(b.counter("c").increment().await, Ok(1));
        assert!(b.lock("l").try_lock(secs(10)).await.is_ok());
        assert_eq!(idle.map::<u32, String>("m").len().await, Ok(120));
        assert_eq!(plain.view().coordinator(), plain.address());
        assert!(std::iter::from_fn(|| events.try_next()).all(|e| matches!(e, Event::View(_))));
    });
}

#[test]
fn only_the_jgroups_counter_depends_on_the_coordinator() {
    simulate(async |net| {
        let a = join(net.host("A").builder()).await;
        let builder = net.host("B").builder_with(Config::udp().on_top("COUNTER").unwrap());
        let b = join(builder.voters(1)).await;
        assert_eq!(b.counter("n").add(5).await, Ok(5));
        assert!(b.lock("l").try_lock(secs(6)).await.is_ok());

        let counter = jgroups::Counter::new(&b, "n").with_timeout(secs(5));
        let error = counter.increment().await.unwrap_err().to_string();
        assert!(error.contains("timed out waiting for coordinator A"), "{error}");
        a.close().await.unwrap();
        until(|| size(&b) == 1).await;
        assert_eq!(counter.increment().await, Ok(1));
    });
}

#[test]
fn coordination_without_a_store_names_both_choices() {
    simulate(async |net| {
        let (_, [a]) = start(&net, |builder| builder).await;
        for error in [
            a.lock("l").lock().await.unwrap_err(),
            a.lock("l").status(secs(1)).await.unwrap_err(),
            a.semaphore("s", 2).acquire().await.unwrap_err(),
            a.counter("c").increment().await.unwrap_err(),
            a.election("e").campaign().await.unwrap_err(),
            a.election("e").while_leader(|_| async {}).unwrap_err(),
            a.election("e").leaders().unwrap_err(),
            a.map::<u8, u8>("m").get(&1).await.unwrap_err(),
            a.set_voters(1).await.unwrap_err(),
        ] {
            assert_eq!((error.kind(), error.code()), (&CoordinationErrorKind::NoStore, "RG0920"));
            let text = error.to_string();
            assert!(text.contains("voters") && text.contains("store_client"), "{text}");
        }
        assert_eq!(a.store_status(), None);
    });
}

#[tokio::test]
async fn new_member_serves_as_soon_as_it_is_in_the_view() {
    let builder = service(Channel::builder(config(Kind::InProcess)));
    let a = join(builder.clone()).await;
    for _ in 0..30 {
        until(|| size(&a) == 1).await;
        let (caller, mut views) = (a.clone(), a.views());
        let call = std::thread::spawn(move || {
            rgroups::block_on(async {
                while views.next().await.is_some_and(|view| view.members().len() < 2) {}
                caller.call(views.latest().members()[1], SLEEP, &0).await
            })
        });
        let b = join(builder.clone()).await;
        until(|| call.is_finished()).await;
        assert_eq!(call.join().unwrap(), Ok(0));
        b.close().await.unwrap();
    }
}

#[test]
fn method_definition_types_arguments_results_and_errors() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum PriceError {
        Unknown { sku: String },
    }
    const PRICE: Method<String, u32, PriceError> = Method::new("price");
    simulate(async |net| {
        let unknown = |_, sku| async { Err(PriceError::Unknown { sku }) };
        let (_, [a, b]) = start(&net, |builder| service(builder).serve(PRICE, unknown)).await;
        let to = b.address();
        let expected = CallError::Handler(PriceError::Unknown { sku: "pear".into() });
        assert_eq!(a.call(to, PRICE, &"pear".into()).await, Err(expected));
        let other_error = a.call(to, Method::<_, u32, bool>::new("price"), &"pear").await;
        assert!(matches!(other_error, Err(CallError::Rpc(RpcError::Decode { .. }))));

        // A caller with another integer type transmits the same number, or fails.
        let signed = Method::<i32, u64>::new("sleep");
        assert_eq!(a.call(to, signed, &100).await, Ok(100));
        let error = a.call(to, signed, &-100).await.unwrap_err().to_string();
        assert!(error.contains("failed to decode the arguments"), "{error}");
    });
}

struct Json;

impl Codec for Json {
    fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(serde_json::to_vec(value)?)
    }

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

#[test]
fn codec_is_replaceable_for_rpcs_topics_and_maps() {
    const ADD: Method<(u32, u32), u32, String, Json> = Method::new("add");
    simulate(async |net| {
        let add = |_, (x, y)| async move { Ok(x + y) };
        let (_, [a, b]) = start(&net, |builder| voter(builder).serve(ADD, add)).await;
        assert_eq!(a.call(b.address(), ADD, &(1, 2)).await, Ok(3));
        let raw = a.call_bytes(b.address(), "add", "[20, 22]", CallOptions::default()).await;
        assert_eq!(raw.unwrap().into_first().unwrap().1, "42");

        let topic = b.topic::<Vec<u8>>("t");
        let (mut cbor, mut json) =
            (topic.subscribe().await, topic.with_codec::<Json>().subscribe().await);
        a.topic("t").with_codec::<Json>().publish(&[1, 2]).await.unwrap();
        assert_eq!(json.next().await.unwrap().into_message().unwrap().value, [1, 2]);
        assert!(matches!(cbor.next().await, Some(Item::Gap(Gap::Decode { .. }))));

        let cbor = a.map::<String, u32>("m");
        let json = cbor.clone().with_codec::<Json>();
        json.put("key".into(), 1).await.unwrap();
        assert_eq!(json.replica().await.unwrap().entries(), Ok(vec![("key".into(), 1)]));
        assert!(matches!(failure(cbor.list().await), CoordinationErrorKind::Decode(_)));
    });
}

#[test]
fn errors_show_member_names() {
    simulate(async |net| {
        // With data directories, voters keep their seats when they leave.
        let ([host_a, _, _], [a, b, c]) = start(&net, |b| voter(b).data_dir("store")).await;
        assert!(is_leader(&a));
        let error = c.call(b.address(), SLEEP, &0).await.unwrap_err();
        assert_eq!(error.to_string(), "RPC failed: B has no method sleep");
        host_a.pause(secs(3));
        let error = c.counter("n").with_timeout(ms(400)).increment().await.unwrap_err();
        assert!(error.to_string().contains("counter \"n\": voter A timed out"), "{error}");
        assert!(error.may_have_applied());
        let options = CallOptions::default().with_timeout(secs(1));
        let error = c.call_with(a.address(), SLEEP, &0, options).await.unwrap_err();
        assert_eq!(error.to_string(), "RPC to A timed out");

        sleep(secs(3)).await;
        let gone = b.address();
        b.close().await.unwrap();
        a.close().await.unwrap();
        until(|| size(&c) == 1 && !is_available(&c)).await;
        let error = c.send(Message::unicast(gone, "")).await.unwrap_err();
        assert!(error.to_string().contains(" B is not a current member"), "{error}");
        let error = c.counter("n").increment().await.unwrap_err();
        assert!(error.to_string().contains("A, B"), "{error}");
    });
}

#[tokio::test]
async fn typed_settings_select_address_port_seeds_and_metadata() {
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let builder = Channel::builder(Config::udp())
        .seeds([format!("localhost:{port}")])
        .bind_addr(Ipv4Addr::LOCALHOST.into())
        .bind_port(port);
    let a = join(builder.clone().metadata("http", "127.0.0.1:8080")).await;
    let b = join(builder).await;
    let view = b.view();
    assert_eq!(view.members(), [a.address(), b.address()]);
    assert_eq!(view.metadata(a.address(), "http"), Some("127.0.0.1:8080"));
    let physical = b.inspect().await.unwrap().physical;
    assert!(physical.contains(&(a.address(), (Ipv4Addr::LOCALHOST, port).into())), "{physical:?}");
    let json = serde_json::to_string(&view).unwrap();
    assert_eq!(serde_json::from_str::<View>(&json).unwrap(), view);
}

#[test]
fn typed_settings_select_failure_timeout_and_lease() {
    simulate(async |net| {
        let customize = |builder| voter(builder).failure_timeout(secs(1)).lease(ms(500));
        let ([_, _, host_c], [a, _b, c]) = start_leader_first(&net, customize).await;
        let guard = c.lock("l").lock().await.unwrap();
        assert!((ms(250)..=ms(500)).contains(&guard.valid_for()), "{:?}", guard.valid_for());
        host_c.crash();
        // With the defaults this takes 13 s.
        assert!(a.lock("l").try_lock(secs(4)).await.is_ok());
    });
}

#[tokio::test]
async fn invalid_typed_settings_fail_the_join() {
    let builder = || Channel::builder(config(Kind::InProcess));
    for (builder, attribute) in [
        (builder().voters(0), "voters"),
        (voter(builder()).lease(ms(1)), "lease"),
        (builder().voters(16), "voters"),
        (builder().voters(3).founders(4), "founders"),
        (builder().voters(3).named_founders(["A", "A"]), "twice"),
        (builder().election_timeout(ms(1)), "election_timeout"),
        (builder().store_client().data_dir("store"), "voters"),
        (builder().zone("east"), "voters"),
    ] {
        let error = builder.join("test").await.unwrap_err();
        assert!(matches!(error, ConnectError::Store { .. }), "{error}");
        assert!(error.to_string().contains(attribute), "{error}");
    }
    let error = builder().seeds(["no port"]).join("test").await.unwrap_err();
    assert!(matches!(error, ConnectError::Config(_)), "{error}");
    assert!(error.to_string().contains("initial_hosts"), "{error}");
}

#[tokio::test]
async fn cancelled_operations_lose_no_message_and_leak_no_lock() {
    const TIMES: u32 = 2_000;
    let builder = service(Channel::builder(config(Kind::InProcess))).voters(1);
    let (a, mut events) = builder.clone().connect("test").await.unwrap();
    let b = join(builder).await;
    let (lock, mut subscription) = (b.lock("l"), a.topic::<u32>("t").subscribe().await);
    let yields = async |times| {
        for _ in 0..times {
            yield_now().await;
        }
    };
    for n in 0..TIMES {
        tokio::select! {
            biased;
            _ = lock.lock() => {}
            _ = b.call(a.address(), SLEEP, &0) => {}
            () = yields(n % 20) => {}
        }
    }
    let sender = b.clone();
    tokio::spawn(async move {
        for n in 0..TIMES {
            sender.send(Message::multicast(n.to_string())).await.unwrap();
            sender.topic("t").publish(&n).await.unwrap();
        }
    });
    let (mut raw, mut typed) = (0, 0);
    let receive = async {
        while raw < TIMES || typed < TIMES {
            tokio::select! {
                event = events.next() => if let Some(Event::Message(message)) = event {
                    assert_eq!(message.text(), Some(&*raw.to_string()));
                    raw += 1;
                },
                message = subscription.next() => {
                    assert_eq!(message.unwrap().into_message().unwrap().value, typed);
                    typed += 1;
                }
                () = yield_now() => {}
            }
        }
    };
    timeout(TIMEOUT, receive).await.unwrap();
    assert!(a.lock("l").try_lock(TIMEOUT).await.is_ok());
    assert_eq!(b.call(a.address(), SLEEP, &1).await, Ok(1));
}
