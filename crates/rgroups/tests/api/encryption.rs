//! Groups of rgroups members with SYM_ENCRYPT, ASYM_ENCRYPT and AUTH.

use crate::common::{self, Kind, Member, await_view, cluster, join};
use crate::security::{eventually, exchange, testdata};
use crate::warnings;
use bytes::Bytes;
use futures_util::future::join_all;
use rgroups::security::{AuthPeer, Authenticator, auth_protocol};
use rgroups::testing::TestNet;
use rgroups::topic::Item;
use rgroups::{Channel, Config, Message, block_on};
use rgroups_core::plan::StackPlan;
use std::time::Duration;

fn with(config: &Config, protocol: &str, settings: &[(&str, &str)]) -> Config {
    let above = if protocol == "AUTH" { "GMS" } else { "NAKACK" };
    let protocols = config.protocols();
    let below =
        protocols[protocols.iter().position(|name| name.starts_with(above)).expect("present") - 1];
    let config = config.clone().insert_above(below, protocol).expect("valid");
    settings.iter().fold(config, |c, (name, value)| c.set(protocol, name, value).expect("valid"))
}

fn sym(config: &Config, alias: &str) -> Config {
    let settings = [
        ("keystore_name", &*testdata("aes.p12")),
        ("store_password", "store-secret"),
        ("alias", alias),
    ];
    with(config, "SYM_ENCRYPT", &settings)
}

fn asym(config: &Config) -> Config {
    let settings = [
        ("sym_algorithm", "AES/CBC/PKCS5Padding"),
        ("sym_iv_length", "16"),
        ("change_key_on_leave", "true"),
    ];
    with(config, "ASYM_ENCRYPT", &settings)
}

fn x509(config: &Config, value: &str) -> Config {
    let settings = [
        ("auth_class", "org.jgroups.auth.X509Token"),
        ("auth_token.auth_value", value),
        ("auth_token.keystore_path", &testdata("rsa.p12")),
        ("auth_token.keystore_password", "store-secret"),
    ];
    with(config, "AUTH", &settings)
}

fn join_error(config: &Config, name: &str) -> String {
    block_on(Channel::builder(config.clone()).name(name).join("test"))
        .expect_err("is rejected")
        .to_string()
}

/// Runs a joiner until it has logged the warning `code`.
fn join_until_warning(config: Config, name: &str, code: &str) {
    let (mut pump, _events) =
        Channel::builder(config).name(name).connect_pumped("test").expect("bound");
    eventually(|| {
        pump.pump(Duration::ZERO);
        warnings::find(name, code)
    });
}

fn keys_created(m: &Member) -> u64 {
    let counters = block_on(m.ch.inspect()).expect("a running member").counters;
    counters.iter().find(|c| c.1 == "group_keys_created").expect("a counter").2
}

#[test]
fn sym_encrypt_admits_only_members_with_its_key() {
    warnings::start_recording();
    let config = common::config(Kind::Udp);
    let mut members = cluster(&sym(&config, "MYKEY"), 2);
    exchange(&mut members);
    assert!(join_error(&config, "plain").contains("the group runs SYM_ENCRYPT"));
    join_until_warning(sym(&config, "other"), "other SYM key", "RG0512");
    assert_eq!(members[0].ch.view().members().len(), 2);
}

#[test]
fn plain_group_does_not_admit_an_encrypting_member() {
    warnings::start_recording();
    let config = common::config(Kind::Udp);
    let members = cluster(&config, 1);
    join_until_warning(sym(&config, "MYKEY"), "encrypting joiner", "RG0510");
    assert_eq!(members[0].ch.view().members().len(), 1);
    let encrypting = sym(&config, "MYKEY");
    let difference = encrypting.plan().signature_difference("A", ("B", config.plan()));
    assert_eq!(difference.as_deref(), Some("A runs SYM_ENCRYPT, but B does not"));
}

#[test]
fn asym_encrypt_changes_the_key_when_members_and_coordinators_go() {
    let config = common::config(Kind::Tcp);
    let mut members = cluster(&x509(&asym(&config), "value"), 4);
    assert!(
        join_error(&x509(&asym(&config), "other"), "intruder").contains("authentication failed")
    );
    exchange(&mut members);
    block_on(members.remove(3).ch.close()).unwrap();
    members.iter_mut().for_each(|m| drop(await_view(m, |view| view.members().len() == 3)));
    exchange(&mut members);
    assert_eq!(keys_created(&members[0]), 2);
    members.remove(0).ch.kill();
    members.iter_mut().for_each(|m| drop(await_view(m, |view| view.members().len() == 2)));
    exchange(&mut members);
    assert_eq!(keys_created(&members[0]), 1);
}

#[test]
fn auth_accepts_and_rejects_by_address_name_and_custom_token() {
    struct Password(&'static str);
    impl Authenticator for Password {
        fn class_name(&self) -> &str {
            "test.Password"
        }
        fn token(&self) -> Bytes {
            self.0.into()
        }
        fn authenticate(&self, token: &[u8], _peer: AuthPeer<'_>) -> bool {
            assert_ne!(token, b"panic");
            token == self.0.as_bytes()
        }
    }
    let custom = |config: &Config, password| {
        Config::from_plan(
            config.plan().clone().insert_below("GMS", auth_protocol(Password(password))),
        )
    };
    let config = common::config(Kind::Udp);
    let _group = cluster(&custom(&config, "open"), 2);
    assert!(join_error(&custom(&config, "panic"), "X").contains("authentication failed"));
    assert!(join_error(&config, "X").contains("no AUTH token"));

    let by_name = [
        ("auth_class", "org.jgroups.auth.RegexMembership"),
        ("auth_token.match_string", "A|B"),
        ("auth_token.match_logical_name", "true"),
    ];
    let config = with(&common::config(Kind::Udp), "AUTH", &by_name);
    let _group = cluster(&config, 2);
    assert!(join_error(&config, "AB").contains("authentication failed"));

    let config = common::config(Kind::Tcp);
    let port: u16 = config.plan().get("TCP", "bind_port").unwrap().parse().unwrap();
    let list = format!("localhost/{port}, 192.0.2.1");
    let config = with(
        &config,
        "AUTH",
        &[
            ("auth_class", "org.jgroups.auth.FixedMembershipToken"),
            ("auth_token.fixed_members_value", &list),
        ],
    );
    let _first = join(&config, "A");
    assert!(join_error(&config, "X").contains("authentication failed"));

    // An entry without a port admits every port of its host.
    let by_host = [
        ("auth_class", "org.jgroups.auth.FixedMembershipToken"),
        ("auth_token.fixed_members_value", "192.0.2.1, 127.0.0.1"),
    ];
    let _group = cluster(&with(&common::config(Kind::Tcp), "AUTH", &by_host), 2);
}

/// Four members multicast while packets are lost, the group splits and merges, and the coordinator
/// crashes. Afterwards every surviving member must be able to read the others.
#[test]
fn encrypted_groups_survive_loss_merges_and_crashes() {
    let keyed = Config::udp().with_cluster_key(rgroups::security::ClusterKey::generate().unwrap());
    let configs = [
        asym(&Config::udp()),
        x509(&asym(&Config::from_plan(StackPlan::udp_new())), "v"),
        sym(&Config::udp(), "myKey"),
        keyed,
    ];
    for (seed, config) in (0..8).zip(configs.iter().cycle()) {
        TestNet::run(seed, async |net| {
            let hosts = net.hosts(["a", "b", "c", "d"]);
            let mut channels = Vec::new();
            for host in &hosts {
                let channel = host.builder_with(config.clone()).join("test").await.unwrap();
                let (sender, load) = (channel.clone(), Message::multicast(vec![0; 2_000]));
                tokio::spawn(async move {
                    while sender.send(load.clone()).await.is_ok() {
                        tokio::time::sleep(Duration::from_millis(300)).await;
                    }
                });
                channels.push(channel);
            }
            let settle = async |channels: &[Channel], size: usize| {
                let end = net.elapsed() + Duration::from_secs(200);
                while channels.iter().any(|c| c.view().members().len() != size) {
                    assert!(
                        net.elapsed() < end,
                        "seed {seed}: {:?}",
                        Vec::from_iter(channels.iter().map(|c| c.describe(&c.view())))
                    );
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            };
            net.set_loss(0.05);
            let [a, b, c, d] = &hosts;
            net.partition([a, c], [b, d]);
            settle(&channels, 2).await;
            net.heal();
            settle(&channels, 4).await;
            let coordinator =
                channels.iter().position(|c| c.address() == c.view().coordinator()).unwrap();
            channels.remove(coordinator).kill();
            settle(&channels, 3).await;
            // A lost confirmation would give the subscriptions a gap.
            net.set_loss(0.0);
            tokio::time::sleep(Duration::from_secs(5)).await;
            let mut subscriptions =
                join_all(channels.iter().map(|c| c.topic::<u8>("last").subscribe())).await;
            net.set_loss(0.05);
            for channel in &channels {
                channel.topic::<u8>("last").publish(&1).await.unwrap();
            }
            for subscription in &mut subscriptions {
                for _ in 0..3 {
                    let next =
                        tokio::time::timeout(Duration::from_secs(30), subscription.next()).await;
                    assert!(matches!(next, Ok(Some(Item::Message(_)))), "seed {seed}");
                }
            }
        });
    }
}
