//! Groups with a cluster key or TLS, on real sockets.

use crate::common::{
    self, Kind, Member, TIMEOUT, await_view, cluster, join, message, number, numbered,
};
use crate::warnings;
use rgroups::security::{ClusterKey, Keyring, Rejection};
use rgroups::{Address, Config, Event, Message, block_on};
use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

fn key() -> ClusterKey {
    ClusterKey::generate().expect("random bytes")
}

#[track_caller]
pub(crate) fn eventually<T>(mut check: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(Instant::now() < end, "timed out");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Sends a large multicast from every member, and checks that all members receive all of them.
pub(crate) fn exchange(members: &mut [Member]) {
    let payload: Vec<u8> = (0..300_000).map(|i| (i % 251) as u8).collect();
    for m in &*members {
        block_on(m.ch.send(Message::multicast(payload.clone()))).expect("sent");
    }
    let count = members.len();
    for m in members {
        (0..count).for_each(|_| assert!(message(m).bytes().is_some_and(|bytes| *bytes == payload)));
    }
}

fn rejected(m: &Member) -> BTreeMap<Rejection, u64> {
    let inspection = block_on(m.ch.inspect()).expect("a running member");
    inspection.rejected.iter().map(|(why, traffic)| (*why, traffic.times)).collect()
}

fn address(m: &Member) -> SocketAddr {
    let physical = block_on(m.ch.inspect()).expect("a running member").physical;
    physical.iter().find(|(member, _)| *member == m.ch.address()).expect("its own address").1
}

/// Returns a TCP stack that discovers members by multicast.
fn tcp_with_mping() -> Config {
    let port = common::config(Kind::Udp).plan().get("UDP", "mcast_port").expect("a port");
    let tcp = common::config(Kind::Tcp).insert_above("TCP", "MPING").expect("valid");
    let plan = tcp.plan().clone().without("TCPPING").with("MPING", "mcast_port", &port);
    Config::from_plan(plan.with("MPING", "ip_ttl", "0").with("MPING", "join_wait", "300ms"))
}

#[test]
fn keyed_group_works_on_every_transport_and_detects_a_crash() {
    let configs = [Kind::Udp, Kind::Tcp, Kind::InProcess].map(common::config);
    for config in configs.into_iter().chain([tcp_with_mping()]) {
        let mut members = cluster(&config.with_cluster_key(key()), 3);
        exchange(&mut members);
        assert!(members.iter().all(|m| rejected(m).keys().all(|why| *why == Rejection::Replayed)));
        members.remove(0).ch.kill();
        await_view(&mut members[1], |view| view.members().len() == 2);
    }
}

#[test]
fn process_without_the_key_stays_outside_and_both_sides_say_why() {
    warnings::start_recording();
    for (n, config) in [common::config(Kind::Udp), common::config(Kind::Tcp), tcp_with_mping()]
        .into_iter()
        .enumerate()
    {
        let name = |role: &str| format!("{role} {n}");
        let group = join(&config.clone().with_cluster_key(key()), &name("keyed"));
        let wrong = join(&config.clone().with_cluster_key(key()), &name("wrong"));
        let plain = join(&config, &name("plain"));
        for (role, code) in
            [("keyed", "RG0512"), ("wrong", "RG0512"), ("keyed", "RG0510"), ("plain", "RG0511")]
        {
            eventually(|| warnings::find(&name(role), code));
        }
        assert!([group, wrong, plain].iter().all(|m| m.ch.view().members().len() == 1));
    }
}

#[test]
fn keyed_observer_learns_that_an_idle_member_has_no_key() {
    for config in [common::config(Kind::Udp), common::config(Kind::Tcp)] {
        let _plain = join(&config, "plain");
        let builder = rgroups::Channel::builder(config.with_cluster_key(key()));
        let mut observer = builder.observe("test").unwrap();
        eventually(|| {
            let _ = block_on(observer.views(Duration::from_millis(200)));
            let rejected = block_on(observer.rejected());
            rejected.into_iter().find(|(why, _)| *why == rgroups::security::Rejection::PlainText)
        });
    }
}

#[test]
fn closing_proxy_and_health_probes_are_not_taken_for_plain_members() {
    warnings::start_recording();
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = common::config(Kind::Tcp);
    let seeds = config.plan().get("TCPPING", "initial_hosts").unwrap();
    let seeds = format!("{seeds},127.0.0.1[{}]", proxy.local_addr().unwrap().port());
    let (accepted, connections) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for connection in proxy.incoming() {
            // Reading the handshake first makes the close orderly.
            let _ = connection.and_then(|mut connection| connection.read(&mut [0; 4096]));
            let _ = accepted.send(());
        }
    });
    let keyed = config.set("TCPPING", "initial_hosts", &seeds).unwrap().with_cluster_key(key());
    let member = join(&keyed, "probed");
    connections.recv_timeout(TIMEOUT).unwrap();

    let send = |bytes: &[u8]| {
        let mut stream = std::net::TcpStream::connect(address(&member)).unwrap();
        std::io::Write::write_all(&mut stream, bytes).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        let _ = stream.read_to_end(&mut Vec::new());
    };
    for probe in [&b""[..], b"GET /healthz HTTP/1.1\r\n\r\n", b"\x16\x03\x01\x02\x00\x01"] {
        send(probe);
    }
    assert_eq!(rejected(&member), [(Rejection::UnknownProtocol, 1)].into());

    send(b"bela\x29\x46\0\x07\x04");
    eventually(|| warnings::find("probed", "RG0510"));
    assert_eq!(rejected(&member)[&Rejection::PlainText], 1);
    assert_eq!(warnings::codes("probed"), ["RG0510".to_owned()].into());
}

#[test]
fn member_with_only_a_removed_key_is_excluded_and_reads_nothing() {
    for kind in [Kind::Udp, Kind::Tcp] {
        let (old, keyring) = (key(), Keyring::new(key()));
        keyring.use_key(keyring.add(old.clone()).unwrap()).unwrap();
        let config = common::config(kind)
            .set("FD_ALL3", "timeout", "2s")
            .and_then(|c| c.set("FD_ALL3", "interval", "300ms"))
            .unwrap();
        let mut members = cluster(&config.clone().with_cluster_key(keyring.clone()), 2);
        let mut stale = join(&config.with_cluster_key(old.clone()), "stale");
        await_view(&mut members[1], |view| view.members().len() == 3);
        keyring.use_key(keyring.keys()[1].id()).unwrap();
        keyring.remove(old.id()).unwrap();
        block_on(members[0].ch.send(Message::multicast("secret"))).unwrap();
        await_view(&mut members[1], |view| view.members().len() == 2);
        eventually(|| (stale.ch.view().members().len() == 1).then_some(()));
        assert!(
            std::iter::from_fn(|| stale.events.try_next())
                .all(|event| !matches!(event, Event::Message(_)))
        );
    }
}

#[test]
fn rotation_under_load_loses_no_message_and_changes_no_view() {
    const MESSAGES: u32 = 2_000;
    for kind in [Kind::Udp, Kind::Tcp] {
        let first = key();
        let keyrings = [(); 3].map(|()| Keyring::new(first.clone()));
        let members = common::cluster_with(&common::config(kind), 3, |i, b| {
            b.cluster_key(keyrings[i].clone())
        });
        let view = members[0].ch.view();
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    let (old, new) = (keyrings[0].primary(), key());
                    let steps: [&dyn Fn(&Keyring) -> bool; 3] =
                        [&|k| k.add(new.clone()).is_ok(), &|k| k.use_key(new.id()).is_ok(), &|k| {
                            k.remove(old).is_ok()
                        }];
                    for step in steps {
                        assert!(keyrings.iter().all(step));
                        std::thread::sleep(Duration::from_millis(200));
                    }
                }
            });
            let readers = members.into_iter().map(|mut m| {
                let channel = m.ch.clone();
                scope.spawn(move || {
                    for n in 0..MESSAGES {
                        block_on(channel.send(Message::multicast(numbered(n, 1_000)))).unwrap();
                        std::thread::sleep(Duration::from_millis(1));
                    }
                });
                scope.spawn(move || {
                    let mut next: BTreeMap<Address, u32> = BTreeMap::new();
                    for _ in 0..3 * MESSAGES {
                        let (from, n) = number(&message(&mut m));
                        assert_eq!(next.insert(from, n + 1).unwrap_or(0), n);
                    }
                    m
                })
            });
            let results: Vec<_> =
                readers.collect::<Vec<_>>().into_iter().map(|reader| reader.join()).collect();
            done.store(true, Ordering::Relaxed);
            assert!(results.iter().all(|m| m.as_ref().is_ok_and(|m| m.ch.view() == view)));
        });
        assert_ne!(keyrings[0].primary(), first.id());
    }
}

/// Records all IP packets of this host while `life` runs.
fn capture(life: impl FnOnce()) -> Vec<Vec<u8>> {
    // AF_PACKET and ETH_P_IP.
    let protocol = socket2::Protocol::from(i32::from(0x0800u16.to_be()));
    let mut tap = socket2::Socket::new(17.into(), socket2::Type::DGRAM, Some(protocol))
        .expect("capturing packets requires Linux and CAP_NET_RAW");
    tap.set_recv_buffer_size(8 << 20)
        .and(tap.set_read_timeout(Some(Duration::from_millis(100))))
        .expect("valid options");
    let done = std::sync::Arc::new(AtomicBool::new(false));
    let stop = std::sync::Arc::clone(&done);
    let reader = std::thread::spawn(move || {
        let (mut packets, mut buffer) = (Vec::new(), vec![0; 70_000]);
        while !stop.load(Ordering::Relaxed) {
            // Large packets belong to other tests.
            packets.extend(
                tap.read(&mut buffer).ok().filter(|n| *n < 4_000).map(|n| buffer[..n].to_vec()),
            );
        }
        packets
    });
    life();
    std::thread::sleep(Duration::from_millis(300));
    done.store(true, Ordering::Relaxed);
    reader.join().expect("no panic")
}

/// Transfers `text` as the state from `a` to `b`.
fn transfer_state(a: &mut Member, b: &Member, text: &str) {
    std::thread::scope(|scope| {
        let fetch = scope.spawn(|| block_on(b.ch.fetch_state(None, TIMEOUT)));
        let request = eventually(|| match a.events.try_next()? {
            Event::StateRequested(request) => Some(request),
            _ => None,
        });
        block_on(request.send(text.to_owned())).expect("provided");
        let state = fetch.join().expect("no panic").expect("fetched").expect("a state");
        assert_eq!(state.bytes(), text.as_bytes());
    });
}

#[test]
fn idle_connections_do_not_block_a_state_transfer() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).unwrap();
    let config = common::config(Kind::Tcp).with_state_protocol("STATE_SOCK").unwrap();
    let config = config.set("STATE_SOCK", "bind_port", &free.port().to_string()).unwrap();
    let mut members = cluster(&config.with_cluster_key(key()), 2);
    let [a, b] = &mut members[..] else { unreachable!() };
    // The first transfer opens the port.
    transfer_state(a, b, "first");
    let [mut oldest, _others @ ..] = [(); 20].map(|()| std::net::TcpStream::connect(free).unwrap());
    transfer_state(a, b, "second");
    // JGroups would take an orderly close for an empty state.
    let end = std::io::Read::read(&mut oldest, &mut [0]).map_err(|e| e.kind());
    assert_eq!(end, Err(std::io::ErrorKind::ConnectionReset));
}

/// JGroups would take an orderly close for an empty state.
#[test]
fn state_connection_that_gets_no_state_is_reset() {
    use std::io::{ErrorKind, Read, Write};
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).unwrap();
    let config = common::config(Kind::Tcp).with_state_protocol("STATE_SOCK").unwrap();
    let config = config.set("STATE_SOCK", "bind_port", &free.port().to_string()).unwrap();
    let mut members = cluster(&config, 2);
    let [a, b] = &mut members[..] else { unreachable!() };
    transfer_state(a, b, "opens the port");
    let mut unexpected = std::net::TcpStream::connect(free).unwrap();
    unexpected.write_all(&[2; 17]).unwrap();
    assert_eq!(unexpected.read(&mut [0]).map_err(|e| e.kind()), Err(ErrorKind::ConnectionReset));
}

/// Runs a group through a join, messages, a state transfer over STATE_SOCK and a leave. Returns the
/// cluster name, a member name, a payload and the state, which all start with `tag`.
fn life(config: &Config, tag: &str) -> [String; 4] {
    let texts = ["cluster", "name", "payload", "state"].map(|kind| format!("{tag}-{kind}"));
    let config = config.clone().with_state_protocol("STATE_SOCK").expect("valid");
    let [mut a, mut b] = [(); 2].map(|()| {
        let (ch, events) =
            block_on(rgroups::Channel::builder(config.clone()).name(&texts[1]).connect(&texts[0]))
                .expect("joins");
        Member { ch, events }
    });
    await_view(&mut a, |view| view.members().len() == 2);
    block_on(a.ch.send(Message::multicast(texts[2].clone()))).expect("sent");
    assert_eq!(message(&mut b).text(), Some(texts[2].as_str()));
    transfer_state(&mut a, &b, &texts[3]);
    assert!([b, a].into_iter().all(|m| block_on(m.ch.close()).is_ok()));
    texts
}

#[test]
fn keyed_group_works_with_each_kind_of_discovery() {
    for config in [common::config(Kind::Udp), common::config(Kind::Tcp), tcp_with_mping()] {
        life(&config.with_cluster_key(key()), "keyed");
    }
}

#[test]
#[ignore = "needs CAP_NET_RAW"]
fn capture_of_a_keyed_group_has_no_payload_and_no_name() {
    for (n, make) in [|| common::config(Kind::Udp), || common::config(Kind::Tcp), tcp_with_mping]
        .into_iter()
        .enumerate()
    {
        let (mut plain, mut keyed) = Default::default();
        let packets = capture(|| {
            plain = life(&make(), &format!("exposed{n}"));
            keyed = life(&make().with_cluster_key(key()), &format!("hidden{n}"));
        });
        let contains = |text: &String| {
            packets.iter().any(|p| p.windows(text.len()).any(|w| w == text.as_bytes()))
        };
        // A busy capture may miss a packet, but it must be able to find the texts.
        assert!(plain.iter().filter(|text| contains(text)).count() >= 2, "{plain:?}");
        assert_eq!(keyed.iter().find(|text| contains(text)), None);
    }
}

/// Returns a nonblocking socket that receives the multicasts of a UDP group.
fn multicast_tap(config: &Config) -> UdpSocket {
    let port: u16 =
        config.plan().get("UDP", "mcast_port").expect("a port").parse().expect("a number");
    let tap =
        socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None).expect("a socket");
    tap.set_reuse_address(true)
        .and(tap.bind(&SocketAddr::from(([239, 8, 8, 8], port)).into()))
        .expect("bound");
    tap.join_multicast_v4(&[239, 8, 8, 8].into(), &[127, 0, 0, 1].into())
        .and(tap.set_nonblocking(true))
        .expect("joined");
    tap.into()
}

/// Returns the datagrams that wait in a nonblocking socket.
fn received(tap: &UdpSocket) -> Vec<Vec<u8>> {
    let mut buffer = vec![0; 70_000];
    std::iter::from_fn(|| tap.recv(&mut buffer).ok().map(|n| buffer[..n].to_vec())).collect()
}

#[test]
fn forged_and_replayed_datagrams_are_counted_and_have_no_effect() {
    let config = common::config(Kind::Udp).with_cluster_key(key());
    let tap = multicast_tap(&config);
    let mut members = cluster(&config, 2);
    // Only the replay window stops an unreliable message from being delivered again.
    let unreliable = Message::multicast("once").with_flags(rgroups::Flags::NO_RELIABILITY);
    block_on(members[0].ch.send(unreliable)).unwrap();
    message(&mut members[1]);
    let recorded = received(&tap);
    members.push(join(&config, "later"));
    let attacker = UdpSocket::bind("127.0.0.1:0").unwrap();
    let view = await_view(&mut members[1], |view| view.members().len() == 3);
    for victim in &mut members[1..] {
        let (at, before) = (address(victim), rejected(victim).values().sum::<u64>());
        for (n, packet) in recorded.iter().cycle().take(1_000).enumerate() {
            let mut mutated = packet.clone();
            mutated[n % packet.len()] ^= 1 << (n % 7);
            attacker.send_to(packet, at).and(attacker.send_to(&mutated, at)).unwrap();
            if n % 50 == 49 {
                eventually(|| (victim.ch.stats().datagrams_received > 2 * n as u64).then_some(()));
            }
        }
        eventually(|| (rejected(victim).values().sum::<u64>() >= before + 2_000).then_some(()));
        assert!(
            std::iter::from_fn(|| victim.events.try_next())
                .all(|event| !matches!(event, Event::Message(_)))
        );
        assert_eq!(victim.ch.view(), view);
    }
}

#[test]
fn forged_datagram_and_replaying_address_are_logged() {
    const VICTIM: &str = "victim of replays";
    warnings::start_recording();
    let config = common::config(Kind::Udp).with_cluster_key(key());
    let tap = multicast_tap(&config);
    // The sender is gone before the replays, so that nothing responds to the victim's challenges.
    let sender = join(&config, "recorded");
    let recorded = eventually(|| received(&tap).pop());
    block_on(sender.ch.close()).unwrap();
    let victim = join(&config, VICTIM);
    let (attacker, at) = (UdpSocket::bind("127.0.0.1:0").unwrap(), address(&victim));
    let source = attacker.local_addr().unwrap().to_string();
    let send_until_logged = |datagram: &[u8], code| {
        eventually(|| {
            attacker.send_to(datagram, at).unwrap();
            warnings::find(VICTIM, code)
        })
    };

    let warning = send_until_logged(&recorded, "RG0534");
    assert!(warning.contains(&source), "{warning}");
    assert_eq!(warnings::find(VICTIM, "RG0513"), None, "the replays are authentic");

    let mut forged = recorded;
    *forged.last_mut().unwrap() ^= 1;
    let warning = send_until_logged(&forged, "RG0513");
    assert!(warning.contains(&source), "{warning}");
}

#[test]
fn non_member_that_exceeds_the_byte_budget_is_logged() {
    use rgroups_wire::tcp::Handshake;
    use rgroups_wire::{Encode as _, Version};
    use std::io::Write as _;

    const VICTIM: &str = "victim of a large frame";
    const FRAME_SIZE: u32 = 60_000_000;
    warnings::start_recording();
    let member = join(&common::config(Kind::Tcp), VICTIM);
    let mut stream = std::net::TcpStream::connect(address(&member)).unwrap();
    let source = stream.local_addr().unwrap();
    let handshake = Handshake { version: Version::CURRENT, peer: source.into() };
    stream.write_all(&handshake.to_bytes()).unwrap();
    stream.write_all(&FRAME_SIZE.to_be_bytes()).unwrap();
    // The member may close the connection before the write ends.
    let _ = stream.write_all(&vec![0; FRAME_SIZE as usize - 1]);
    let warning = eventually(|| warnings::find(VICTIM, "RG0516"));
    assert!(warning.contains(&source.to_string()), "{warning}");
}

pub(crate) fn testdata(name: &str) -> String {
    format!("{}/../security/testdata/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn with_tls(config: &Config, keystore: &str) -> Config {
    let path = testdata(keystore);
    let settings = [
        ("enabled", "true"),
        ("client_auth", "NEED"),
        ("keystore_path", &path),
        ("keystore_password", "store-secret"),
    ];
    settings.iter().fold(config.clone(), |c, (name, value)| {
        c.set("TCP", &format!("tls.{name}"), value).expect("valid")
    })
}

#[test]
fn tls_group_rejects_plain_and_untrusted_peers() {
    warnings::start_recording();
    let config = common::config(Kind::Tcp);
    let mut members = cluster(&with_tls(&config, "rsa.p12"), 2);
    exchange(&mut members);
    let outsiders = [join(&with_tls(&config, "ec.jks"), "untrusted"), join(&config, "without TLS")];
    assert!(eventually(|| warnings::find("untrusted", "RG0514")).contains("trust"));
    eventually(|| warnings::find("without TLS", "RG0511"));
    assert!(outsiders.iter().all(|m| m.ch.view().members().len() == 1));
    assert_eq!(members[0].ch.view().members().len(), 2);
    life(&with_tls(&common::config(Kind::Tcp), "version1.pem"), "tls");
}

#[test]
fn security_never_falls_back_to_plain_text() {
    let tcp = common::config(Kind::Tcp);
    for (config, expected) in [
        (with_tls(&tcp, "absent.p12"), "TCP.tls.keystore_path: failed to read"),
        (
            with_tls(&tcp, "rsa.p12").with_cluster_key(key()),
            "cannot be combined with a cluster key",
        ),
        (tcp.clone().set("TCP", "tls.enabled", "true").unwrap(), "requires tls.keystore_path"),
        (tcp.clone().insert_above("BARRIER", "SYM_ENCRYPT").unwrap(), "keystore_name is not set"),
        (tcp.clone().insert_above("STABLE", "AUTH").unwrap(), "AUTH.auth_class"),
    ] {
        let error =
            block_on(rgroups::Channel::builder(config).join("test")).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn load_error(tcp_attributes: &str) -> String {
    let xml = format!(
        "<config><TCP {tcp_attributes}/><TCPPING/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/><pbcast.GMS/></config>"
    );
    let error = rgroups::ConfigLoader::new().load_xml(&xml).expect_err(tcp_attributes);
    format!("{error} {error:?}")
}

#[test]
fn unclear_tls_switch_is_an_error() {
    assert!(load_error("tls.enabled='yes'").contains("RG0110"));
    assert!(load_error("tls.enabled='${UNDEFINED}'").contains("RG0107"));
    let attributes = "tls.enabled='true' tls.keystore_path='k' tls.client_auth='${UNDEFINED}'";
    assert!(load_error(attributes).contains("RG0107"));
}

#[test]
fn secrets_are_not_shown_in_syntax_errors() {
    for attributes in [
        "tls.keystore_password=hunter2",
        "tls.keystore_pasword='hunter2'",
        "tls.keystore_password =\n'hunter2' colour='1'",
        "tls.keystore_password='a'hunter2'",
    ] {
        assert!(!load_error(attributes).contains("hunter2"), "{}", load_error(attributes));
    }
    let key = key().reveal();
    let error = rgroups::security::Keyring::from_file(&key).unwrap_err();
    assert!(!format!("{error} {error:?}").contains(&key));
}

#[test]
fn secrets_are_not_shown() {
    let xml = |extra: &str| {
        format!(
            r#"<config><TCP tls.enabled="true" tls.keystore_path="k" tls.keystore_password = "hunter2 hunter2" {extra}/><TCPPING/>
            <SYM_ENCRYPT keystore_name="k" store_password="${{sym:hunter2}}"/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/>
            <AUTH auth_class="org.jgroups.auth.X509Token" auth_token.auth_value="hunter2" auth_token.keystore_path="k"/>
            <pbcast.GMS/></config>"#
        )
    };
    let loader = rgroups::ConfigLoader::new()
        .set("TCP", "tls.truststore_password", "a hunter2")
        .set("TCP", "diag.passcode", "hunter2");
    let secret = key();
    let config = loader.load_xml(&xml("")).unwrap().with_cluster_key(secret.clone());
    let error = loader
        .clone()
        .set("TCP", "tls.keystore_passwort", "hunter2")
        .load_xml(&xml("colour=\"1\""))
        .unwrap_err();
    let shown = [
        format!("{config:?} {:?} {}", config.explain(), config.report()),
        config.stack().to_xml() + &config.stack().to_toml(),
        format!("{:?} {error} {error:?} {loader:?}", rgroups::Channel::builder(config.clone())),
    ];
    for text in shown {
        assert!(!text.contains("hunter2") && !text.contains(&secret.reveal()), "{text}");
    }
    assert_eq!(config.report().findings().iter().filter(|f| f.code() == "RG0503").count(), 2);
}
