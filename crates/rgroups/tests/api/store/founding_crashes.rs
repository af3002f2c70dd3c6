//! A crash of a founder at each step of a founding.

use super::*;
use crate::simulated::{is_available, secs, size};
use rgroups_test_support::number_or;
use std::sync::{Arc, Mutex};

/// The latency of the network in milliseconds, and the distance between two crashes. Each message is thus
/// under way during one of the crashes.
const LATENCY: u64 = 10;

/// What follows the crash.
#[derive(Clone, Copy, Debug)]
enum Sequel {
    /// The founder restarts with its data directory.
    Restart,
    /// The founder stays down. An empty replica joins later.
    Replacement,
}

/// The keys of the writes that have been acknowledged.
type Acknowledged = Arc<Mutex<Vec<u32>>>;

/// A founding that is about to begin, because the view has just got its third replica.
struct Founding {
    hosts: [Host; 3],
    /// The members that have joined and not crashed. A join can outlast the founding.
    members: Arc<Mutex<Vec<Channel>>>,
    acknowledged: Acknowledged,
}

impl Founding {
    /// Starts A, B and C. Each of them writes a key as soon as it can.
    async fn begin(net: &TestNet, settings: Settings) -> Self {
        net.set_latency(ms(LATENCY), Duration::ZERO);
        let founding = Self {
            hosts: net.hosts(["A", "B", "C"]),
            members: Arc::default(),
            acknowledged: Arc::default(),
        };
        for (index, host) in founding.hosts.iter().enumerate() {
            until(|| founding.members().len() == index).await;
            let builder = settings(host.builder());
            let members = Arc::clone(&founding.members);
            let acknowledged = Arc::clone(&founding.acknowledged);
            host.spawn(async move {
                let channel = join(builder).await;
                members.lock().expect("not poisoned").push(channel.clone());
                let key = index as u32;
                if channel.map::<u32, u32>("m").put(key, key).await.is_ok() {
                    acknowledged.lock().expect("not poisoned").push(key);
                }
            });
        }
        while size(&founding.members()[0]) < 3 {
            sleep(ms(1)).await;
        }
        founding
    }

    fn members(&self) -> Vec<Channel> {
        self.members.lock().expect("not poisoned").clone()
    }

    fn acknowledged(&self) -> Vec<u32> {
        self.acknowledged.lock().expect("not poisoned").clone()
    }

    fn crash(&self, victim: usize) {
        let host = &self.hosts[victim];
        host.crash();
        self.members.lock().expect("not poisoned").retain(|member| member.name() != host.name());
    }

    async fn start(&self, host: &Host, settings: Settings) {
        let channel = join(settings(host.builder())).await;
        self.members.lock().expect("not poisoned").push(channel);
    }
}

/// Returns the milliseconds from the beginning of an undisturbed founding until all founders have written.
fn duration_of_a_founding(seed: u64) -> u64 {
    TestNet::run(seed, async |net| {
        let founding = Founding::begin(&net, durable).await;
        let began = net.elapsed();
        until(|| founding.acknowledged().len() == 3).await;
        (net.elapsed() - began).as_millis() as u64
    })
}

/// Crashes a founder after `offset`, and checks the store that results. Returns whether a write had been
/// acknowledged before the crash.
async fn crash_founder(net: &TestNet, victim: usize, offset: Duration, sequel: Sequel) -> bool {
    let founding = Founding::begin(net, durable).await;
    sleep(offset).await;
    let was_written = !founding.acknowledged().is_empty();
    let known_ids =
        Vec::from_iter(founding.members().iter().filter_map(|member| status(member).id));
    founding.crash(victim);

    match sequel {
        Sequel::Restart => {
            sleep(secs(1)).await;
            founding.start(&founding.hosts[victim], durable).await;
        }
        Sequel::Replacement => {
            // Two founders cannot found a store, but they are a majority of one that exists.
            if was_written {
                until(|| founding.members().iter().all(is_available)).await;
            }
            sleep(secs(3)).await;
            founding.start(&net.host("D"), durable).await;
        }
    }
    until(|| founding.members().len() == 3 && founding.members().iter().all(is_available)).await;

    let members = founding.members();
    let id = status(&members[0]).id.expect("an available store has an id");
    assert!(known_ids.iter().all(|known| *known == id), "{known_ids:?} was replaced by {id}");
    write(&members[0], 9, 9).await;
    for member in &members {
        let status = status(member);
        assert_eq!((status.id, status.state_losses), (Some(id), 0), "{status}");
        assert!(status.conflict.is_empty(), "{status}");
        for key in founding.acknowledged().into_iter().chain([9]) {
            assert_eq!(read(member, key).await, Some(key), "at {}", member.name());
        }
    }
    was_written
}

#[test]
fn crash_of_a_founder_at_any_point_leaves_one_store() {
    let seed = number_or("RGROUPS_SEED", 1);
    let duration = duration_of_a_founding(seed);
    // A founds the store. B stands for the other two founders.
    for (victim, name) in ["A", "B"].into_iter().enumerate() {
        for sequel in [Sequel::Restart, Sequel::Replacement] {
            let mut followed_a_write = Vec::new();
            for offset in (0..=duration).step_by(LATENCY as usize) {
                println!("{name} crashes after {offset} of {duration} ms: {sequel:?}");
                let run =
                    async |net: TestNet| crash_founder(&net, victim, ms(offset), sequel).await;
                followed_a_write.push(TestNet::run(seed, run));
            }
            let ends = (followed_a_write.first(), followed_a_write.last());
            assert_eq!(ends, (Some(&false), Some(&true)), "the crashes span the founding");
        }
    }
}

/// A has crashed in a first attempt, whose store has the lower id. That must not end the second attempt, which
/// may be established at a replica that is down.
#[test]
fn remnant_of_an_earlier_founding_leaves_the_majority_of_a_later_one_intact() {
    let seed = number_or("RGROUPS_SEED", 1);
    let duration = duration_of_a_founding(seed);
    let offsets = || (0..=duration).step_by(LATENCY as usize);
    for (first, second) in
        offsets().take(4).flat_map(|first| offsets().map(move |second| (first, second)))
    {
        println!("A crashes after {first} ms, and the power fails {second} ms after D has joined");
        TestNet::run(seed, async |net| {
            let founding = Founding::begin(&net, durable).await;
            sleep(ms(first)).await;
            founding.crash(0);
            sleep(secs(15)).await;
            let d = net.host("D");
            let _first_join = d.spawn(join(durable(d.builder())));
            while size(&founding.members()[0]) < 3 {
                sleep(ms(1)).await;
            }
            sleep(ms(second)).await;
            founding.crash(1);
            founding.crash(2);
            d.crash();

            let [a, b, c] = &founding.hosts;
            for host in [a, c, &d] {
                founding.start(host, durable).await;
            }
            sleep(secs(3)).await;
            founding.start(b, durable).await;
            let is_sound =
                |member: &Channel| is_available(member) && status(member).conflict.is_empty();
            until(|| founding.members().iter().all(is_sound)).await;
        });
    }
}

/// After a crash at any step, the remaining founders either complete the founding or say that they are too few.
#[test]
fn founding_that_cannot_complete_is_reported() {
    let seed = number_or("RGROUPS_SEED", 1);
    let duration = duration_of_a_founding(seed);
    for victims in [&[0][..], &[1, 2]] {
        for offset in (0..=duration).step_by(LATENCY as usize) {
            println!("the founders {victims:?} crash after {offset} of {duration} ms");
            TestNet::run(seed, async |net| {
                let founding = Founding::begin(&net, durable).await;
                sleep(ms(offset)).await;
                victims.iter().for_each(|victim| founding.crash(*victim));
                sleep(secs(15)).await;
                let members = founding.members();
                let remaining = 3 - victims.len();
                assert_eq!(members.len(), remaining, "a join has not returned");
                for status in members.iter().map(status) {
                    match status.availability {
                        Availability::Founding => {
                            let counts = (status.founders.len(), status.target_voters);
                            assert_eq!(counts, (remaining, 3), "{status}");
                        }
                        Availability::Available => {}
                        Availability::NoQuorum if remaining == 1 && status.id.is_some() => {}
                        other => panic!("{other:?}: {status}"),
                    }
                }
            });
        }
    }
}
