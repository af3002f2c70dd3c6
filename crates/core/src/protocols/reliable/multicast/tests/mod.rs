//! Tests of reliable multicast between minimal stacks: loss, order, joining, leaving and stability.

use super::*;
use crate::stack::query::WindowGauge;
use crate::testing::test_stack::{TestStack, exchange, id, pass_time, view};
use crate::types::attributes::{Attributes, ByteSize};
use crate::wire::{Address, Body, ProtId, SeqnoPair};
use crate::{AppEvent, Digest, DropReason, Duration, MembershipEvent, Time, wire};
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

mod acks;
mod joining;
mod loss;
mod order;
mod stability;

const MS: Duration = Duration::from_millis(1);
/// The default `xmit_interval`.
const ROUND: Duration = Duration::from_secs(1);

/// Returns a configuration that retransmits by unicast, as the TCP presets do.
fn tcp() -> Nakack2Config {
    Nakack2Config { use_mcast_xmit: false, ..Nakack2Config::default() }
}

/// Returns member `me` of the group `all`, ready to receive.
fn member(me: u64, all: &[u64], config: Nakack2Config) -> TestStack {
    let mut s =
        TestStack::new(me, [Box::new(ReliableMulticast::new(config)) as Box<dyn Protocol>].into());
    s.install(view(1, all));
    s.event_down(Event::Membership(MembershipEvent::BecomeServer));
    s
}

fn group(all: &[u64], config: &Nakack2Config) -> Vec<TestStack> {
    all.iter().map(|m| member(*m, all, config.clone())).collect()
}

fn text(s: &str) -> wire::Message {
    wire::Message::multicast(Body::bytes(String::from(s).into_bytes()))
}

fn oob(s: &str) -> wire::Message {
    text(s).with_flags(Flags::OOB)
}

fn delivered_texts(s: &mut TestStack) -> Vec<String> {
    s.delivered().into_iter().map(|(_, b)| String::from_utf8_lossy(&b).into_owned()).collect()
}

/// Returns the NAKACK2 header of `m`.
fn nak(m: &wire::Message) -> Option<&NakAckHeader> {
    match m.headers.get(ProtId::NAKACK2) {
        Some(Header::NakAck(h)) => Some(h),
        _ => None,
    }
}

/// Returns the sequence number of an original message or a multicast retransmission.
fn seqno_of(m: &wire::Message) -> Option<i64> {
    match nak(m) {
        Some(NakAckHeader::Msg(n)) => Some(*n),
        _ => None,
    }
}

fn gauge(s: &TestStack, name: &str) -> u64 {
    let mut found = None;
    s.stack.inspect(&mut |_, n, v| {
        if n == name {
            found = Some(v);
        }
    });
    found.expect("the gauge exists")
}

/// Builds a digest from (member, delivered, received) entries.
fn digest_from(list: &[(u64, i64, i64)]) -> Digest {
    let pair = |(m, delivered, received): &(u64, i64, i64)| {
        (id(*m), SeqnoPair { delivered: *delivered, received: *received })
    };
    list.iter().map(pair).collect()
}

/// Returns a snapshot of the window of `s` for sender `of`.
fn windows(s: &TestStack, of: u64) -> WindowGauge {
    let Some(all) = s.ask(|reply| Query::Windows(reply)) else { panic!("no windows") };
    *all.iter().find(|w| w.peer == id(of)).expect("the member has a window")
}

/// Adds a NAKACK2 header with sequence number `n` to a multicast.
fn numbered(n: i64, m: wire::Message) -> wire::Message {
    m.with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(n)))
}
