//! Warnings about Java classes and the JGroups-compatible map.

use crate::{contrast, contrast_among_others, join, wait};
use rgroups::jgroups::ReplicatedMap;
use rgroups::rpc::{CallOptions, ValueCall};
use rgroups::streamable::{Decoder, Streamable};
use rgroups::testing::TestNet;
use rgroups::{Config, Message, ObjectValue};

const RIGHT_DECODER: &[Decoder] = &[Decoder::magic(1900, |r| r.take(4, "trace").map(drop))];
const WRONG_DECODER: &[Decoder] = &[Decoder::magic(1900, |r| r.take(1_000, "trace").map(drop))];
/// The number of the map's `put` method.
const PUT: i16 = 1;

/// Sends a Java header to a member with these decoders. Returns whether that member stays in the group.
async fn send_header(net: &TestNet, decoders: &'static [Decoder]) -> bool {
    let a = join(net.host("A").builder_with(Config::tcp([]))).await;
    let builder = net.host("B").builder_with(Config::tcp([])).decoders(decoders);
    let (b, _events) = builder.connect("test").await.expect("joins");
    wait(5).await;
    let message = Message::unicast(b.address(), "").with_java_header(1901, 1900, "abcd");
    a.send(message).await.expect("sent");
    wait(60).await;
    b.is_open()
}

#[test]
fn header_is_logged_as_skipped_only_without_a_decoder() {
    contrast(&["RG0451"], async |net, lacks_decoder| {
        let decoders = if lacks_decoder { &[] } else { RIGHT_DECODER };
        assert!(send_header(&net, decoders).await);
    });
}

#[test]
fn header_is_logged_as_unreadable_only_if_it_cannot_be_skipped() {
    contrast_among_others("RG0452", async |net, has_wrong_decoder| {
        let decoders = if has_wrong_decoder { WRONG_DECODER } else { &[] };
        assert_eq!(send_header(&net, decoders).await, !has_wrong_decoder);
    });
}

#[test]
fn map_update_is_logged_only_if_it_cannot_be_applied() {
    contrast(&["RG1006"], async |net, is_unusable| {
        let config = Config::udp().with_total_order().unwrap();
        let builder = ReplicatedMap::builder(net.host("A").builder_with(config.clone()));
        let map = builder.open("test").await.unwrap();
        // B bypasses the checks of the map's handle, as a Java member does.
        let b = join(net.host("B").builder_with(config)).await;
        let value: ObjectValue =
            if is_unusable { Streamable::named("Order", b"apple").into() } else { "apple".into() };
        let put = ValueCall::new(PUT).arg("key").arg(value);
        b.call_values(map.channel().address(), put, CallOptions::default()).await.unwrap();
        wait(5).await;
        assert_eq!(map.is_empty(), is_unusable);
    });
}
