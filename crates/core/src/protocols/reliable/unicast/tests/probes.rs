//! Tail loss probes between rgroups members, for a stream of one message every 100 ms.

use super::*;
use crate::testing::cluster::rgroups_uuid;
use crate::wire::Extension;

const INTERVAL: Duration = Duration::from_millis(100);

fn pair() -> Vec<TestStack> {
    let members = [1, 2].map(rgroups_uuid);
    let view = Arc::new(View::new(1, members[0], members.to_vec()));
    let member = |n| {
        let layer: Box<dyn Protocol> = Box::new(ReliableUnicast::new(Unicast3Config::default()));
        let mut stack = TestStack::with_uuid(n, rgroups_uuid(n), [layer].into());
        stack.install(Arc::clone(&view));
        stack
    };
    [1, 2].map(member).into()
}

fn send(g: &mut [TestStack]) {
    g[0].send(wire::Message::unicast(rgroups_uuid(2), Body::bytes(&b"tick"[..])), None);
}

/// Sends `messages` without loss, and returns the number of probes.
fn stream(g: &mut [TestStack], messages: u32) -> u32 {
    let mut probes = 0;
    for _ in 0..messages {
        send(g);
        pass_time(g, INTERVAL, |_, _, m| {
            let extension = m.headers.extension_of(ProtId::UNICAST3);
            probes += u32::from(matches!(extension, Some(Extension::UnicastProbe { .. })));
            false
        });
    }
    probes
}

/// Loses one last message, and returns the time until its delivery.
fn repair_time(g: &mut [TestStack]) -> Duration {
    g[1].delivered();
    send(g);
    exchange(g, lose_first(1, |m| seqno_of(m).is_some()));
    let mut time = Duration::ZERO;
    while g[1].delivered().is_empty() {
        assert!(time < ROUND * 4, "the message is retransmitted");
        pass_time(g, MS, |_, _, _| false);
        time += MS;
    }
    time
}

#[test]
fn slow_stream_without_loss_stops_being_probed() {
    let mut g = pair();
    assert!(stream(&mut g, 20) > 0);
    assert_eq!(stream(&mut g, 100), 0);
}

#[test]
fn first_loss_restores_the_early_probes_for_a_minute() {
    let mut g = pair();
    stream(&mut g, 20);
    let first = repair_time(&mut g);
    assert!(first < MS * 170, "{first:?}");

    stream(&mut g, 500);
    let second = repair_time(&mut g);
    assert!(second < MS * 20, "{second:?}");

    stream(&mut g, 650);
    assert_eq!(stream(&mut g, 100), 0);
}
