//! Faults that resemble a small path MTU or a failure of IP multicast, which `TestNet` cannot simulate.

use crate::{has_code, secs, start, wait, warnings};
use rgroups::testing::Host;
use rgroups::{Channel, Config, Message};

/// Multicasts a message of many packets once a second.
async fn send_large_messages(sender: &Channel, seconds: u64) {
    for _ in 0..seconds {
        sender.send(Message::multicast(vec![0; 50_000])).await.expect("sent");
        wait(1).await;
    }
}

#[test]
fn loss_and_outages_are_not_taken_for_a_small_mtu_or_a_multicast_failure() {
    let logged = warnings(async |net| {
        net.set_mtu(1_500);
        let (hosts, [a, _b, _c]) = start(&net, Host::builder).await;
        net.set_loss(0.05);
        send_large_messages(&a, 60).await;
        hosts[2].pause(secs(8));
        send_large_messages(&a, 20).await;
        net.block(&hosts[0], &hosts[2]);
        send_large_messages(&a, 8).await;
        net.heal();
        send_large_messages(&a, 20).await;
    });
    for code in ["RG0211", "RG0212"] {
        assert!(!has_code(&logged, code), "{code} in {logged:#?}");
    }
}

#[test]
fn broken_tcp_link_is_not_taken_for_a_small_mtu() {
    let logged = warnings(async |net| {
        let (hosts, [_a, b, _c]) = start(&net, |host| host.builder_with(Config::tcp([]))).await;
        net.partition(&hosts[1..2], &hosts[2..]);
        send_large_messages(&b, 120).await;
    });
    assert!(has_code(&logged, "RG0214"), "{logged:#?}");
    assert!(!has_code(&logged, "RG0218"), "{logged:#?}");
}
