//! Protocols and discovery providers written outside the library, on sockets and in the simulator.

#[path = "../../examples/custom_discovery.rs"]
mod custom_discovery;
#[path = "../../examples/custom_protocol.rs"]
mod custom_protocol;

use crate::common::{Kind, TIMEOUT, cluster, config, join, message, number, numbered};
use bytes::Bytes;
use custom_discovery::DirPingConfig;
use custom_protocol::ZoneConfig;
use rgroups::discovery::{DiscoveryProvider, MemberRecord, ProviderError};
use rgroups::protocol::{
    Batch, ConnId, Cx, Dir, Facility, Flow, Interests, Listener, NetEvent, NetOp, Operation,
    ProtId, Protocol, ProtocolConfig, ProtocolFactory, SendToken, ServiceId, ServiceRequest, Spec,
    StreamEvent, StreamOp, Traffic, Uuid, attributes,
};
use rgroups::{AckOptions, Config, ConfigLoader, Endpoint, Message, SendError, block_on};
use rgroups_core::protocols::transport::TransportConfig;
use rgroups_sim::cluster::{Cluster, Outgoing, Settings};
use std::net::SocketAddr;
use std::time::Duration;

fn with_layer(config: &Config, layer: impl Into<ProtocolConfig>) -> Config {
    let mut plan = config.plan().clone();
    plan.protocols.push(layer.into());
    Config::from_plan(plan)
}

/// Returns a stack with ZONE, the layer from the `custom_protocol` example. Its counter `crossed`
/// counts the messages received from other zones.
fn zone_stack(zone: &str) -> Config {
    let xml = r#"<config>
        <UDP/> <PING/> <pbcast.NAKACK2/> <UNICAST3/> <pbcast.STABLE/> <pbcast.GMS/> <MFC/> <UFC/>
        <FRAG2/> <ZONE zone="${zone}"/>
    </config>"#;
    let loader = ConfigLoader::new().register(ZoneConfig::default()).define("zone", zone);
    loader.load_xml(xml).expect("a valid stack")
}

#[test]
fn examples_run_and_have_fewer_than_100_lines() {
    custom_protocol::main().expect("the protocol example runs");
    custom_discovery::main().expect("the discovery example runs");
    assert!(include_str!("../../examples/custom_protocol.rs").lines().count() < 100);
    assert!(include_str!("../../examples/custom_discovery.rs").lines().count() < 100);
}

#[test]
fn custom_header_travels_over_sockets() {
    let base = config(Kind::Udp);
    let zone =
        |zone| with_layer(&base, zone_stack(zone).plan().find("ZONE").expect("loaded").clone());
    let (mut a, b) = (join(&zone("1"), "A"), join(&zone("2"), "B"));
    // The last message is fragmented.
    for (n, len) in [(0, 10), (1, 10), (2, 200_000)] {
        block_on(b.ch.send(Message::multicast(numbered(n, len)))).expect("sent");
        assert_eq!(number(&message(&mut a)).1, n);
    }
    let counters = block_on(a.ch.inspect()).expect("open").counters;
    assert!(counters.contains(&("ZONE".into(), "crossed".into(), 3)), "{counters:?}");
}

#[test]
fn custom_protocol_from_xml_runs_in_the_simulator() {
    let mut c = Cluster::new(Settings::new(1, zone_stack("1").plan().clone()));
    c.form(&["A"]);
    c.start_with("B", zone_stack("2").plan());
    assert!(c.run_until(TIMEOUT, |c| c.view("B").is_some_and(|v| v.members.len() == 2)));
    for from in ["A", "B", "B"] {
        c.send(from, &Outgoing::new(None, 100));
    }
    c.run_for(Duration::from_secs(1));
    let mut crossed = None;
    c.node("A").expect("running").inspect(&mut |layer, _, value| {
        crossed = crossed.or((layer == "ZONE").then_some(value));
    });
    assert_eq!(crossed, Some(2));
}

#[test]
fn custom_attributes_are_validated() {
    let xml = r#"<config><SHARED_LOOPBACK/><ZONE zone="north"/></config>"#;
    let error =
        ConfigLoader::new().register(ZoneConfig::default()).load_xml(xml).expect_err("invalid");
    assert!(error.to_string().contains("ZONE.zone"), "{error}");
}

#[test]
fn custom_discovery_from_xml_runs_in_the_simulator() {
    let location = format!("{}/dir-ping-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let loader =
        ConfigLoader::new().register(DirPingConfig::default()).define("location", &location);
    let config = loader.load_xml(custom_discovery::STACK).expect("a valid stack");
    let mut c = Cluster::new(Settings::new(1, config.plan().clone()));
    c.form(&["A", "B", "C"]);
    assert_eq!(c.view("A").map(|v| v.members.len()), Some(3));
    std::fs::remove_dir_all(location).expect("the provider created it");
}

/// A discovery provider whose lookups, after the first, block for a long time or panic.
struct FaultyProvider {
    blocks: bool,
    has_answered: bool,
}

impl DiscoveryProvider for FaultyProvider {
    fn lookup(&mut self, _cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        if std::mem::replace(&mut self.has_answered, true) {
            assert!(self.blocks, "a faulty provider");
            std::thread::sleep(TIMEOUT * 10);
        }
        Ok(Vec::new())
    }
}

#[test]
fn stuck_or_panicking_provider_does_not_stop_its_member() {
    for blocks in [true, false] {
        let mut plan = config(Kind::Tcp).plan().clone();
        plan.protocols[1] = ProtocolConfig::discovery("BROKEN", ProtId(902), move || {
            FaultyProvider { blocks, has_answered: false }
        });
        let mut member = join(&Config::from_plan(plan), "A");
        block_on(member.ch.send(Message::multicast(numbered(7, 4)))).expect("sent");
        assert_eq!(number(&message(&mut member)).1, 7);
        block_on(member.ch.close()).expect("leaves");
    }
}

#[test]
fn observer_does_not_take_a_stuck_or_failed_lookup_for_an_empty_cluster() {
    for blocks in [true, false] {
        let mut plan = config(Kind::Tcp).plan().clone();
        plan.protocols[1] = ProtocolConfig::discovery("BROKEN", ProtId(902), move || {
            FaultyProvider { blocks, has_answered: true }
        });
        let mut observer =
            rgroups::Channel::builder(Config::from_plan(plan)).observe("test").unwrap();
        let error = block_on(observer.views(Duration::from_millis(300))).unwrap_err();
        assert!(error.to_string().starts_with("no lookup"), "{error}");
    }
}

/// Pads outgoing payloads, removes the padding again, and drops received odd numbers.
#[derive(Debug)]
struct Filter;

impl Protocol for Filter {
    fn spec(&self) -> Spec {
        let interests = Interests { payloads: Traffic::Both, ..Interests::default() };
        Spec { interests, ..Spec::new("FILTER") }
    }

    fn on_payload(&mut self, dir: Dir, _src: Uuid, payload: &mut Bytes, _cx: &mut Cx<'_>) -> Flow {
        match dir {
            Dir::Down => *payload = [&payload[..], &[0; 1_000]].concat().into(),
            Dir::Up if payload[3] % 2 == 1 => return Flow::Stop,
            Dir::Up => payload.truncate(payload.len() - 1_000),
        }
        Flow::Pass
    }
}

#[test]
fn payload_hook_returns_the_credit_of_dropped_and_resized_messages() {
    const COUNT: u32 = 12_000;
    let config = with_layer(&config(Kind::InProcess), ProtocolConfig::custom("FILTER", || Filter));
    let mut members = cluster(&config, 2);
    let (mut receiver, sender) = (members.remove(1), members.remove(0).ch);
    // Several times the credit: the sender stalls unless all of it is returned.
    let sending = std::thread::spawn(move || {
        for n in 0..COUNT {
            block_on(sender.send(Message::multicast(numbered(n, 200)))).expect("sent");
        }
        block_on(sender.send_and_wait(Message::multicast(numbered(1, 200)), AckOptions::default()))
    });
    for n in (0..COUNT).step_by(2) {
        let received = message(&mut receiver);
        assert_eq!((number(&received).1, received.len()), (n, 200));
    }
    while receiver.events.try_next().is_some() {}
    let outcome = sending.join().expect("no panic").expect("sent");
    assert!(outcome.failed.contains(&receiver.ch.address()), "{outcome:?}");
}

attributes! {
    /// Echoes frames over its own TCP connections.
    pub struct EchoConfig for "ECHO" {
        /// The offset of its port from the transport's port.
        offset: u16 = 200,
    }
}

const ECHO: ProtId = ProtId(903);

impl ProtocolFactory for EchoConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(Echo { offset: self.offset, waiting: None })
    }

    fn listener(&self) -> Option<Listener> {
        Some(Listener::new(self.offset.into(), 0))
    }
}

/// Sends a frame to the coordinator, and yields the reply.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Ping;

impl ServiceRequest for Ping {
    const SERVICE: ServiceId = ServiceId("ECHO");
    type Output = Bytes;
}

#[derive(Debug)]
struct Echo {
    offset: u16,
    /// The pending `Ping` request, if this member is the client.
    waiting: Option<SendToken>,
}

impl Protocol for Echo {
    fn spec(&self) -> Spec {
        Spec { id: Some(ECHO), provides: &[Facility::Service(Ping::SERVICE)], ..Spec::new("ECHO") }
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        self.waiting = operation.op.map(|op| cx.app_token(op));
        let group = cx.group();
        let at = group.coordinator().and_then(|m| group.addresses.physical(m)).expect("known");
        let to = SocketAddr::new(at.ip(), at.port() + self.offset);
        cx.net(NetOp::Stream(ECHO, StreamOp::Connect { conn: ConnId(0), to }));
    }

    fn on_net(&mut self, ev: NetEvent, cx: &mut Cx<'_>) {
        let NetEvent::Stream(_, ev) = ev else { return };
        match ev {
            StreamEvent::Connected { conn } => {
                cx.net(NetOp::Stream(ECHO, StreamOp::Send { conn, frame: "hello".into() }));
            }
            StreamEvent::Frame { peer, frame } => match self.waiting.take() {
                Some(token) => cx.complete::<Ping>(token, frame),
                None => {
                    let frame = frame.to_ascii_uppercase().into();
                    cx.net(NetOp::Stream(ECHO, StreamOp::Reply { peer, frame }));
                }
            },
            StreamEvent::Proxied => {}
            StreamEvent::Failed { .. } | StreamEvent::Closed { .. } => {
                if let Some(token) = self.waiting.take() {
                    cx.complete::<Ping>(token, Bytes::new());
                }
            }
        }
    }
}

#[test]
fn custom_service_uses_its_own_streams_beside_fd_sock2() {
    let members = cluster(&with_layer(&config(Kind::Udp), EchoConfig::default()), 2);
    assert_eq!(block_on(members[1].ch.request(Ping, None)), Ok("HELLO".into()));
}

#[test]
fn request_for_a_missing_service_fails() {
    let member = join(&config(Kind::InProcess), "A");
    assert_eq!(block_on(member.ch.request(Ping, None)), Err(SendError::NoService("ECHO")));
}

/// Finds the configured hosts, but panics when it publishes.
struct PanicsOnPublish(Endpoint);

impl DiscoveryProvider for PanicsOnPublish {
    fn lookup(&mut self, _cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        Ok(vec![self.0.clone()])
    }

    fn publish(&mut self, _member: &MemberRecord) -> Result<(), ProviderError> {
        panic!("a faulty provider")
    }
}

#[test]
fn panic_in_publish_does_not_prevent_the_lookup() {
    let config = config(Kind::Tcp);
    let _first = join(&config, "A");
    let Some(TransportConfig::Tcp(tcp)) = config.plan().transport() else { panic!("not TCP") };
    let endpoint = Endpoint::from(SocketAddr::from(([127, 0, 0, 1], tcp.bind_port)));
    let mut plan = config.plan().clone();
    // B's discovery layer uses the protocol id of TCPPING, so that A's TCPPING responds to its
    // requests.
    plan.protocols[1] = ProtocolConfig::discovery("FAULTY", ProtId::TCPPING, move || {
        PanicsOnPublish(endpoint.clone())
    });
    assert_eq!(join(&Config::from_plan(plan), "B").ch.view().members().len(), 2);
}

/// Drops all incoming multicasts except those with 4 bytes.
#[derive(Debug)]
struct BatchFilter;

impl Protocol for BatchFilter {
    fn spec(&self) -> Spec {
        let interests = Interests { up: Traffic::Multicast, ..Interests::default() };
        Spec { interests, ..Spec::new("BATCH_FILTER") }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        cx.retain(batch, |message, _| message.length() == 4);
    }
}

#[test]
fn batch_filter_returns_the_credit_of_dropped_messages() {
    let layer = ProtocolConfig::custom("BATCH_FILTER", || BatchFilter);
    let mut members = cluster(&with_layer(&config(Kind::InProcess), layer), 2);
    let (mut receiver, sender) = (members.remove(1), members.remove(0).ch);
    std::thread::spawn(move || {
        // 15 MB, several times the credit.
        for size in [5_000; 3_000].into_iter().chain([4]) {
            block_on(sender.send(Message::multicast(numbered(7, size)))).expect("sent");
        }
        block_on(sender.close())
    });
    assert_eq!(message(&mut receiver).len(), 4);
}
