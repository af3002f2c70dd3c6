//! Raw messages: delivery, agreement after a crash, total order, view synchrony and state transfer.

use super::production::{CLUSTER, Node, in_production, in_production_with, timed, under_load};
use crate::common::{number, numbered};
use crate::simulated::{ms, secs, until};
use futures_util::future::join_all;
use rgroups::{Address, Channel, Config, Event, Flags, Message, TrySendError, View};
use std::cell::Cell;
use tokio::time::sleep;

/// The sender and the number of a message.
type Id = (Address, u32);

/// Returns the messages that `node` has delivered. Checks that each sender was in its view.
fn delivered(node: &Node) -> Vec<Message> {
    let mut view = None::<View>;
    let mut messages = Vec::new();
    for event in node.events() {
        match event {
            Event::View(next) => view = Some(next),
            Event::Message(message) => {
                assert!(view.as_ref().is_some_and(|view| view.contains(number(&message).0)));
                messages.push(message);
            }
            _ => {}
        }
    }
    messages
}

/// Multicasts numbered messages without a pause, until the channel closes.
async fn flood(channel: Channel, len: usize) {
    for number in 0.. {
        if channel.send(Message::multicast(numbered(number, len))).await.is_err() {
            return;
        }
    }
}

#[test]
fn accepted_messages_arrive_once_and_in_order_through_a_rollout_and_a_close() {
    const COUNT: u32 = 300;
    /// One message of each kind exceeds the credit, and many are fragmented.
    fn payload(number: u32) -> Vec<u8> {
        let len = if number == 100 { 4_500_000 } else { [10, 1_000, 70_000][number as usize % 3] };
        let mut payload = numbered(number, len);
        payload[4..].fill(number as u8);
        payload
    }
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let sender = deployment.client("sender").await;
        let addressee = deployment.client("addressee").await;
        let send = async |to: Option<Address>, flags| {
            for number in 0..COUNT {
                let message = match to {
                    Some(to) => Message::unicast(to, payload(number)),
                    None => Message::multicast(payload(number)),
                };
                sender.send(message.with_flags(flags)).await.unwrap();
            }
        };
        let streams = [
            (None, Flags::empty()),
            (Some(addressee.address()), Flags::empty()),
            (Some(addressee.address()), Flags::OOB),
        ];
        let send_and_close = async {
            join_all(streams.map(|(to, flags)| send(to, flags))).await;
            sender.channel.clone().close().await.unwrap();
        };
        tokio::join!(biased; send_and_close, deployment.roll_out(&mut voters));
        deployment.settle().await;

        let messages = delivered(&addressee);
        assert!(messages.iter().all(|m| m.bytes().is_some_and(|b| *b == payload(number(m).1))));
        for (to, flags) in streams {
            let stream =
                messages.iter().filter(|m| m.dest() == to && m.flags() & Flags::OOB == flags);
            let mut numbers = Vec::from_iter(stream.map(|message| number(message).1));
            if flags == Flags::OOB {
                numbers.sort_unstable();
            }
            assert_eq!(numbers, Vec::from_iter(0..COUNT), "to {to:?} with {flags:?}");
        }
        for node in deployment.all_nodes().iter().filter(|n| n.address() != addressee.address()) {
            let messages = delivered(node);
            assert!(messages.iter().all(|message| message.dest().is_none()));
            assert!(messages.is_sorted_by(|a, b| number(a).1 + 1 == number(b).1), "a gap");
        }
    });
}

#[test]
fn refused_message_is_never_delivered() {
    in_production(async |deployment| {
        let [a, b, c] = deployment.voters().await;
        c.host.pause(secs(2));
        let mut accepted = Vec::new();
        for number in 0..600 {
            match a.try_send(Message::multicast(numbered(number, 30_000))) {
                Ok(()) => accepted.push(number),
                Err(TrySendError::Full { .. }) => {}
                Err(error) => panic!("{error}"),
            }
            sleep(ms(5)).await;
        }
        assert!((100..500).contains(&accepted.len()), "{}", accepted.len());
        assert!(a.flush(Some(secs(10))).await.unwrap().is_success());
        for node in [&b, &c] {
            assert_eq!(Vec::from_iter(delivered(node).iter().map(|m| number(m).1)), accepted);
        }
    });
}

#[test]
fn try_send_accepts_the_first_unicast_after_a_join_and_after_a_merge() {
    in_production(async |deployment| {
        let [a, b, c] = deployment.voters().await;
        for (sender, receiver) in [(&a, &c), (&c, &a), (&a, &a)] {
            sender.try_send(Message::unicast(receiver.address(), numbered(0, 10))).unwrap();
        }
        deployment.net.partition([&a.host, &b.host], [&c.host]);
        until(|| a.view().members().len() == 2).await;
        deployment.net.heal();
        until(|| a.view().members().len() == 3).await;
        a.try_send(Message::unicast(c.address(), numbered(1, 10))).unwrap();
        until(|| delivered(&c).iter().any(|m| number(m).1 == 1)).await;
    });
}

#[test]
fn last_multicast_arrives_soon_after_an_outage() {
    for outage in [ms(100), secs(3), ms(5_500)] {
        in_production(async |deployment| {
            let [a, b, c] = deployment.voters().await;
            deployment.net.partition([&a.host, &b.host], [&c.host]);
            b.send(Message::multicast(numbered(0, 10))).await.unwrap();
            sleep(outage).await;
            deployment.net.heal();
            let ((), took) = timed(until(|| !delivered(&c).is_empty())).await;
            // This is `xmit_interval` of the TCP preset.
            assert!(took <= secs(1) + ms(20), "{took:?} after an outage of {outage:?}");
        });
    }
}

/// Crashes the coordinator while it and another member flood the group, and one survivor lacks its last
/// messages. Passes `check` the deliveries of the coordinator, and those of each survivor before and after
/// the view that removes it.
fn crash_coordinator_in_a_flood(config: Config, check: impl Fn(Vec<Id>, [[Vec<Id>; 2]; 3])) {
    in_production_with(config, async |deployment| {
        let [a, b, c] = deployment.voters().await;
        let d = deployment.client("D").await;
        a.host.spawn(flood(a.channel.clone(), 20_000));
        let sending = async {
            for number in 0..300 {
                d.send(Message::multicast(numbered(number, 20_000))).await.expect("accepted");
                sleep(ms(5)).await;
            }
        };
        let crash = async {
            sleep(ms(500)).await;
            deployment.net.block(&a.host, &b.host);
            sleep(ms(100)).await;
            a.host.crash();
        };
        tokio::join!(biased; sending, crash);
        deployment.settle().await;
        d.flush(Some(secs(30))).await.expect("open");

        let ids = |events: &[Event]| {
            let messages = events.iter().filter_map(|event| match event {
                Event::Message(message) => Some(number(message)),
                _ => None,
            });
            Vec::from_iter(messages)
        };
        let survivors = [&b, &c, &d].map(|node| {
            let events = node.events();
            let is_signal = |event: &&Event| {
                matches!(event, Event::FlushIncomplete { .. } | Event::NotSynchronous { .. })
            };
            assert_eq!(events.iter().find(is_signal), None, "at {}", node.name());
            let of_d = ids(&events).into_iter().filter(|(sender, _)| *sender == d.address());
            assert!(of_d.map(|(_, number)| number).eq(0..300), "at {}", node.name());
            let last_view = events.iter().rposition(|event| matches!(event, Event::View(_)));
            let (before, after) = events.split_at(last_view.expect("a view"));
            [ids(before), ids(after)]
        });
        check(ids(&a.events()), survivors);
    });
}

#[test]
fn survivors_deliver_the_same_last_multicasts_of_a_crashed_sender() {
    crash_coordinator_in_a_flood(Config::tcp([]), |at_crashed, survivors| {
        // The crashed member delivers its own first multicast before any other.
        let crashed = at_crashed[0].0;
        let [b, c, d] = survivors.map(|[mut before, after]| {
            assert!(after.iter().all(|(sender, _)| *sender != crashed));
            before.retain(|(sender, _)| *sender == crashed);
            before
        });
        assert!(!b.is_empty() && b == c && b == d, "{} {} {}", b.len(), c.len(), d.len());
    });
}

#[test]
fn view_synchrony_holds_when_the_coordinator_crashes_in_a_flood() {
    let config = Config::tcp([]).set("GMS", "view_synchrony", "true").unwrap();
    crash_coordinator_in_a_flood(config, |_, mut survivors| {
        survivors.iter_mut().flatten().for_each(|deliveries| deliveries.sort_unstable());
        assert!(survivors.iter().all(|deliveries| *deliveries == survivors[0]));
    });
}

#[test]
fn total_order_holds_when_the_sequencer_crashes_in_a_flood() {
    crash_coordinator_in_a_flood(Config::tcp([]).with_total_order().unwrap(), |_, survivors| {
        assert!(survivors.iter().all(|deliveries| *deliveries == survivors[0]));
    });
}

#[test]
fn survivors_deliver_all_that_a_crashed_member_has_delivered_in_uniform_order() {
    let config = Config::tcp([]).with_uniform_order().unwrap();
    crash_coordinator_in_a_flood(config, |at_crashed, survivors| {
        assert!(!at_crashed.is_empty());
        assert!(survivors.iter().all(|[before, _]| before.starts_with(&at_crashed)));
    });
}

#[test]
fn joiners_get_a_state_and_exactly_the_remaining_multicasts_of_a_flood() {
    in_production(async |deployment| {
        // The state is the number of the next message, and padding beyond the credit.
        let host = deployment.net.host("provider");
        let (provider, mut events) = deployment.builder(&host).connect(CLUSTER).await.unwrap();
        host.spawn(async move {
            let mut next = 0;
            while let Some(event) = events.next().await {
                match event {
                    Event::Message(_) => next += 1,
                    Event::StateRequested(request) => {
                        request.send(numbered(next, 5_000_000)).await.unwrap();
                    }
                    _ => {}
                }
            }
        });
        let [a, _b, _c] = deployment.voters().await;
        let followers = Cell::new(0);
        let follow = async |name| {
            let builder = deployment.builder(&deployment.net.host(name));
            let (_channel, mut events, state) =
                builder.connect_with_state(CLUSTER, secs(30)).await.unwrap();
            let state = state.unwrap();
            assert_eq!(state.provider(), provider.address());
            let first = u32::from_be_bytes(*state.bytes().first_chunk().unwrap());
            let mut next = first;
            while let Some(event) = events.next().await {
                let Event::Message(message) = event else { continue };
                assert_eq!(number(&message).1, next);
                next += 1;
                if next == first + 200 {
                    followers.set(followers.get() + 1);
                }
            }
        };
        a.host.spawn(flood(a.channel.clone(), 20_000));
        sleep(ms(500)).await;
        under_load(join_all(["D", "E"].map(follow)), until(|| followers.get() == 2)).await;
    });
}
