//! View changes while multicasts are queued for a slow link. The backlog takes longer
//! to send than any timeout of a view change.

use crate::group::{GROUP_FORMATION_TIMEOUT, NAMES};
use bytes::Bytes;
use rgroups::codec::Raw;
use rgroups::security::ClusterKey;
use rgroups::topic::{Item, Subscription};
use rgroups::{Channel, Config};
use rgroups_test_support::Topology;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

crate::tests![
    join_and_leave_lose_no_queued_multicast,
    merge_loses_no_queued_multicast,
    join_behind_queued_multicasts_of_all_members_excludes_nobody,
];

const TOPIC: &str = "backlog";
const MESSAGES: u8 = 70;
const MESSAGE_BYTES: usize = 50_000;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
struct Stack {
    is_tcp: bool,
    order: Order,
}

#[derive(Clone, Copy, Debug)]
enum Order {
    Fifo,
    ViewSynchrony,
    Total,
}

const STACKS: [Stack; 4] = [
    Stack { is_tcp: true, order: Order::Fifo },
    Stack { is_tcp: true, order: Order::Total },
    Stack { is_tcp: false, order: Order::Fifo },
    Stack { is_tcp: false, order: Order::Total },
];

fn join_and_leave_lose_no_queued_multicast() {
    for stack in STACKS {
        let mut group = Group::of(stack, 4);
        group.publish_during(|group| {
            group.join_next_host();
            let Member { runtime, channel } = &group.members[3];
            let outcome = runtime.block_on(channel.clone().close());
            println!("{stack:?}: the close ended with {outcome:?}");
        });
    }
}

fn merge_loses_no_queued_multicast() {
    for stack in STACKS {
        let mut group = Group::of(stack, 5);
        group.topology.set_bridge_link("down");
        group.await_view_size(0, 3);
        group.await_view_size(3, 2);
        group.publish_during(|group| group.topology.set_bridge_link("up"));
        group.await_view_size(0, 5);
    }
}

/// Every connection to the slow member adds to the queue in which the view waits.
fn join_behind_queued_multicasts_of_all_members_excludes_nobody() {
    let senders = NAMES.len() - 1;
    // At the lower rate, one frame of the slow member takes longer than the timeout of a view change.
    for (slow_hosts, rate) in [(2..=2, "500kbit"), (1..=senders, "1mbit")] {
        let mut group = Group::of(Stack { is_tcp: true, order: Order::ViewSynchrony }, senders);
        for host in slow_hosts.clone() {
            group.topology.throttle_with_long_queues(host, rate);
        }
        let views: Vec<_> = group.members.iter().map(|member| member.channel.view()).collect();
        for Member { channel, runtime } in &group.members {
            let topic = channel.topic::<Bytes>(TOPIC).with_codec::<Raw>();
            runtime.spawn(async move {
                for _ in 0..50 {
                    topic
                        .publish(&Bytes::from(vec![0; 20_000]))
                        .await
                        .expect("the channel is open");
                }
            });
        }
        std::thread::sleep(Duration::from_secs(3));
        group.join_next_host();
        for (member, before) in views.iter().enumerate() {
            group.await_view_size(member, NAMES.len());
            let after = group.members[member].channel.view();
            assert_eq!(after.id().id, before.id().id + 1, "slow hosts {slow_hosts:?}");
        }
    }
}

struct Member {
    channel: Channel,
    runtime: Runtime,
}

/// Members on the first hosts of a topology, in the order of their joins.
struct Group {
    stack: Stack,
    key: ClusterKey,
    members: Vec<Member>,
    topology: Topology,
}

impl Group {
    fn of(stack: Stack, size: usize) -> Self {
        let key = ClusterKey::generate().expect("a key");
        let mut group = Self { stack, key, members: Vec::new(), topology: Topology::create() };
        (0..size).for_each(|_| group.join_next_host());
        group
    }

    fn join_next_host(&mut self) {
        let host = self.members.len() + 1;
        let mut config = Config::udp();
        if self.stack.is_tcp {
            let seeds = (1..=NAMES.len()).map(|host| format!("10.77.0.{host}:7800").parse());
            config = Config::tcp(seeds.map(|seed| seed.expect("an endpoint")));
        }
        let config = match self.stack.order {
            Order::Fifo => Ok(config),
            Order::ViewSynchrony => config.set("GMS", "view_synchrony", "true"),
            Order::Total => config.with_total_order(),
        };
        let config = config.expect("the presets allow every order");
        let builder = Channel::builder(config).cluster_key(self.key.clone()).broadcast(TOPIC);
        let builder = builder.name(NAMES[host - 1]).bind_addr([10, 77, 0, host as u8].into());
        self.members.push(self.topology.on_host(host, || {
            let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
            let runtime = runtime.expect("a runtime");
            let channel = runtime.block_on(builder.join("backlog")).expect("a group to join");
            Member { channel, runtime }
        }));
    }

    fn await_view_size(&self, member: usize, size: usize) {
        let deadline = Instant::now() + GROUP_FORMATION_TIMEOUT;
        while self.members[member].channel.view().members().len() != size {
            assert!(Instant::now() < deadline, "{:?}: no view of {size} members", self.stack);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Lets the coordinator publish over a slow link during `change`, and checks that the members on the
    /// first three hosts receive everything.
    fn publish_during(&mut self, change: impl FnOnce(&mut Self)) {
        let mut readers = Vec::new();
        for Member { channel, runtime } in &self.members[..3] {
            let topic = channel.topic::<Bytes>(TOPIC).with_codec::<Raw>();
            let subscription = runtime.block_on(async { topic.subscribe().await });
            readers.push(runtime.spawn(read_numbers(subscription)));
        }
        // Over TCP, the link carries a copy for each member.
        self.topology.throttle(1, if self.stack.is_tcp { "4mbit" } else { "2mbit" });
        let topic = self.members[0].channel.topic::<Bytes>(TOPIC).with_codec::<Raw>();
        self.members[0].runtime.spawn(async move {
            for number in 0..MESSAGES {
                let payload = Bytes::from(vec![number; MESSAGE_BYTES]);
                topic.publish(&payload).await.expect("the channel is open");
            }
        });
        std::thread::sleep(Duration::from_millis(500));
        change(self);
        for (reader, name) in readers.into_iter().zip(NAMES) {
            let numbers = self.members[0].runtime.block_on(reader).expect("the reader ends");
            assert_eq!(numbers, Vec::from_iter(0..MESSAGES), "{:?}: at {name}", self.stack);
        }
    }
}

/// Returns the numbers of the messages that arrive in time, up to the last one.
async fn read_numbers(mut subscription: Subscription<Bytes, Raw>) -> Vec<u8> {
    let mut numbers = Vec::new();
    let read = async {
        while numbers.last() != Some(&(MESSAGES - 1)) {
            if let Item::Message(message) = subscription.next().await.expect("the channel is open")
            {
                numbers.push(message.value[0]);
            }
        }
    };
    let _ = timeout(DELIVERY_TIMEOUT, read).await;
    numbers
}
