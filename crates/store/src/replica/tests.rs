//! openraft's storage suite and the choice of voters.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft_rt::AsyncRuntime;

use super::log::Log;
use super::machine::Machine;
use super::seats::{Candidate, Health, Seats, Step};
use super::types::{Node, Types};
use crate::health::DiskState;
use crate::message::Identity;
use crate::runtime::Runtime;
use crate::storage::{Meta, Storage, SyncTimer, Write};
use crate::{Medium, SimulatedDisk, StoreId};

struct Builder(fn() -> Medium);

impl StoreBuilder<Types, Log, Machine> for Builder {
    async fn build(&self) -> Result<((), Log, Machine), StorageError<Types>> {
        let (storage, _) =
            Storage::open(&self.0(), SyncTimer::default()).await.expect("the medium is empty");
        let meta = Meta { cluster: "test".into(), id: 1, store: None, has_copy: true };
        storage.write(vec![Write::Reset(meta)]).await.expect("the disk works");
        let identity = Identity::new(StoreId { created: 1, nonce: 1 }, &[]);
        let (replica, _) = tokio::sync::mpsc::unbounded_channel();
        let log = Log::new(storage.clone(), None, None, Vec::new());
        let machine = Machine::new(identity, storage, None, replica, log.audit.clone());
        Ok(((), log, machine))
    }
}

#[test]
fn storage_suite_of_openraft_passes() {
    let media: [fn() -> Medium; 2] =
        [|| Medium::Memory, || Medium::Simulated(SimulatedDisk::default())];
    for medium in media {
        Runtime.block_on(async {
            tokio::time::pause();
            Suite::test_all(Builder(medium)).await.unwrap();
        });
    }
}

#[test]
fn watch_channel_passes_the_suite_of_openraft() {
    type Suite = openraft_rt::testing::Suite<Runtime>;
    Runtime.block_on(async {
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
    });
}

fn candidate(id: u64, health: Health) -> Candidate {
    let node = Node { name: id.to_string(), zone: None, is_durable: true };
    Candidate {
        id,
        node,
        health,
        is_reachable: health != Health::Gone,
        matched: Some(10),
        host: None,
        disk: DiskState::Working,
    }
}

fn seats(target: usize, voters: &[Health]) -> Seats {
    let voters = (1..).zip(voters).map(|(id, health)| candidate(id, *health)).collect();
    Seats { leader: 1, target, voters, standbys: Vec::new(), learners: Vec::new(), caught_up: 10 }
}

#[test]
fn leadership_moves_only_to_another_voter() {
    let mut seats = seats(1, &[Health::Leaving]);
    assert_eq!(seats.next_step(), None);
    assert_eq!(seats.released(true), [1]);
    seats.standbys.push(Candidate { matched: Some(3), ..candidate(2, Health::Good) });
    seats.learners.push(2);
    assert_eq!(seats.next_step(), Some(Step::Wait));
    seats.standbys[0].matched = Some(10);
    assert_eq!(seats.next_step(), Some(Step::Promote(2)));
    seats.voters.append(&mut seats.standbys);
    seats.learners.clear();
    assert_eq!(seats.next_step(), Some(Step::Transfer(2)));
}

#[test]
fn failures_never_shrink_the_set_and_never_make_it_less_durable() {
    let mut seats = seats(3, &[Health::Good, Health::Good, Health::Gone]);
    assert_eq!(seats.next_step(), None);
    let mut standby = candidate(4, Health::Good);
    standby.node.is_durable = false;
    seats.standbys.push(standby);
    assert_eq!(seats.next_step(), None);
    seats.standbys[0].node.is_durable = true;
    assert!(matches!(seats.next_step(), Some(Step::AddLearner(4, _))));
    seats.voters.append(&mut seats.standbys);
    assert_eq!(seats.next_step(), Some(Step::Demote(3)));
}

#[test]
fn zones_take_precedence_over_hosts() {
    let place = |id, zone: &str, host: &str| {
        let mut replica = Candidate { host: Some(host.into()), ..candidate(id, Health::Good) };
        replica.node.zone = Some(zone.into());
        replica
    };
    let mut seats = seats(3, &[]);
    seats.voters = vec![place(1, "east", "x"), place(2, "east", "x"), place(3, "west", "y")];
    seats.standbys.push(place(4, "west", "y"));
    assert_eq!(seats.next_step(), None);
    seats.standbys.push(place(5, "east", "z"));
    assert!(matches!(seats.next_step(), Some(Step::AddLearner(5, _))));
    seats.standbys.push(place(6, "north", "x"));
    assert!(matches!(seats.next_step(), Some(Step::AddLearner(6, _))));
    seats.voters.extend(seats.standbys.pop());
    assert_eq!(seats.next_step(), Some(Step::Demote(2)));
}

#[test]
fn voter_on_probation_loses_its_seat_only_if_its_replacement_has_begun() {
    let mut seats = seats(3, &[Health::Good; 3]);
    seats.voters[2].disk = DiskState::OnProbation;
    seats.standbys.push(candidate(4, Health::Good));
    assert_eq!(seats.next_step(), None);
    seats.learners.push(4);
    assert_eq!(seats.next_step(), Some(Step::Promote(4)));
    seats.voters.append(&mut seats.standbys);
    seats.learners.clear();
    assert_eq!(seats.next_step(), Some(Step::Demote(3)));
}

#[test]
#[should_panic(expected = "the step Demote(2) is unsafe")]
fn demotion_that_loses_the_majority_fails_the_check() {
    let seats = seats(2, &[Health::Good, Health::Good, Health::Gone]);
    seats.check_invariants(Some(&Step::Demote(3)), &[]);
    seats.check_invariants(Some(&Step::Demote(2)), &[]);
}
