//! Whole stores in which the memory of one replica is damaged.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use rgroups_wire::Uuid;
use tokio::time::{Instant, sleep};

use super::{Audit, INTERVAL, PATIENCE};
use crate::engine::Input;
use crate::replica::types::{Entry, LogId, Vote};
use crate::state::{Batch, Command, Operation, State};
use crate::{
    Config, DEFAULT_TIMEOUT, Datagram, Execute, Host, Lifetime, MapAction, Medium, Notice, Outcome,
    ReplicaConfig, Role, SimulatedDisk, Status, Store, ViewMember, lock,
};

/// The running members, between which datagrams arrive at once.
type Group = Arc<Mutex<Vec<Arc<Store>>>>;

#[derive(Debug)]
struct TestHost {
    name: String,
    address: Uuid,
    started: Instant,
    group: Group,
    notices: Mutex<Vec<Notice>>,
}

impl Host for TestHost {
    fn address(&self) -> Uuid {
        self.address
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn cluster(&self) -> &str {
        "test"
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn sleep_until(&self, at: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + Sync>> {
        Box::pin(tokio::time::sleep(at.saturating_sub(self.now())))
    }

    fn wall_clock(&self) -> u64 {
        crate::micros(self.now())
    }

    fn send(&self, datagrams: Vec<Datagram>) {
        for Datagram { to, payload, .. } in datagrams {
            if let Some(store) = lock(&self.group).iter().find(|store| store.cx.local == to) {
                store.receive(self.address, vec![payload]);
            }
        }
    }

    fn notify(&self, notice: Notice) {
        if !matches!(notice, Notice::Tick | Notice::Lease(_)) {
            lock(&self.notices).push(notice);
        }
    }
}

struct Member {
    host: Arc<TestHost>,
    store: Arc<Store>,
    disk: SimulatedDisk,
}

fn in_map(action: MapAction) -> Execute {
    Execute::Map { name: "m".into(), action, lifetime: Lifetime::Unlimited, fence: None }
}

fn put(key: &'static str, value: impl Into<Bytes>) -> Execute {
    in_map(MapAction::PutAll(vec![(key.into(), value.into())]))
}

/// Changes a value, and nothing else.
fn alter_value(state: &mut State) {
    let mut altered = state.clone();
    let session = *state.sessions.keys().next().unwrap();
    let op = Operation::Execute(put("key", "wrong"));
    let commands = vec![Command::Request { session, id: u64::MAX, floor: 0, op }];
    altered.apply(&Batch { term: 0, time: 0, quota: u64::MAX, commands }, &mut Vec::new());
    state.maps = altered.maps;
}

impl Member {
    fn start(group: &Group, disk: SimulatedDisk) -> Self {
        let mut stores = lock(group);
        let number = stores.len() as u64;
        let host = Arc::new(TestHost {
            name: format!("m{number}"),
            address: Uuid::new(1, number),
            started: Instant::now(),
            group: Arc::clone(group),
            notices: Mutex::default(),
        });
        let replica =
            ReplicaConfig { medium: Medium::Simulated(disk.clone()), ..Default::default() };
        let config = Config { replica: Some(replica), ..Config::default() };
        let (store, task) = Store::new(config, host.clone(), number);
        tokio::spawn(task);
        let store = Arc::new(store);
        stores.push(Arc::clone(&store));
        let describe =
            |store: &Arc<Store>| ViewMember { address: store.cx.local, is_replica: true };
        for store in stores.iter() {
            store.install_view(stores.iter().map(describe).collect());
        }
        Self { host, store, disk }
    }

    fn status(&self) -> Status {
        for notice in lock(&self.host.notices).iter().rev() {
            if let Notice::Status(status) = notice {
                return status.clone();
            }
        }
        Status::default()
    }

    fn count_notices(&self, is_selected: impl Fn(&Notice) -> bool) -> usize {
        lock(&self.host.notices).iter().filter(|notice| is_selected(notice)).count()
    }

    fn damage(&self) {
        self.store.cx.submit(Input::Damage(alter_value));
    }

    async fn crash(&self) {
        self.store.abort();
        sleep(Duration::from_millis(1)).await;
        self.disk.cut_power(0);
    }

    async fn execute(&self, execute: Execute) -> Outcome {
        self.store.execute(execute, DEFAULT_TIMEOUT).await.unwrap()
    }

    async fn assert_reads_right_value(&self) {
        match self.execute(in_map(MapAction::Get("key".into()))).await {
            Outcome::Map { previous: Some(record), .. } => assert_eq!(record.value, "right"),
            other => panic!("{other:?}"),
        }
    }

    /// Writes so much that a new replica needs a snapshot.
    async fn outgrow_log(&self) {
        for _ in 0..10 {
            self.execute(put("filler", vec![0; 900_000])).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Runs `test` in virtual time, with three voters that have compared their states. The first leads.
fn with_voters(test: impl AsyncFnOnce(Group, [Member; 3])) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap().block_on(async {
        let group = Group::default();
        let mut voters = [(); 3].map(|()| Member::start(&group, SimulatedDisk::default()));
        sleep(Duration::from_secs(8)).await;
        voters.sort_by_key(|voter| voter.status().leader != Some(voter.host.address));
        assert!(voters.iter().all(|voter| voter.store.metrics().verified_index > 0));
        voters[0].execute(put("key", "right")).await;
        sleep(Duration::from_secs(1)).await;
        test(group, voters).await;
    });
}

#[test]
fn leader_or_follower_that_differs_is_named_and_stays_out() {
    for victim in [0, 1] {
        with_voters(async |group, voters| {
            let victim = &voters[victim];
            victim.damage();
            sleep(INTERVAL + 2 * PATIENCE).await;
            for voter in &voters {
                assert_eq!(voter.status().corrupt_replicas, [victim.host.name.as_str()]);
                assert_eq!(voter.count_notices(|notice| matches!(notice, Notice::Disputed(_))), 0);
                voter.assert_reads_right_value().await;
            }
            assert_eq!(victim.status().role, Role::Failed);
            assert_eq!(victim.count_notices(|notice| matches!(notice, Notice::Corrupt(_))), 1);

            victim.crash().await;
            let restarted = Member::start(&group, victim.disk.clone());
            sleep(Duration::from_secs(1)).await;
            let is_refusal =
                |n: &Notice| matches!(n, Notice::Started(Err(why)) if why.contains("corrupt"));
            assert_eq!(restarted.count_notices(is_refusal), 1);
        });
    }
}

#[test]
fn damaged_leader_does_not_copy_its_state_before_the_next_comparison() {
    with_voters(async |group, [leader, follower, _]| {
        leader.outgrow_log().await;
        leader.damage();
        let recruit = Member::start(&group, SimulatedDisk::default());
        follower.execute(Execute::SetVoters(4)).await;
        sleep(2 * PATIENCE).await;
        assert_eq!(follower.status().corrupt_replicas, [leader.host.name.as_str()]);
        assert_eq!(recruit.status().role, Role::Voter);
        assert!(recruit.store.metrics().verified_index > 0);
        recruit.assert_reads_right_value().await;
    });
}

#[test]
fn tie_is_reported_and_blocks_copies_until_the_third_voter_decides() {
    with_voters(async |group, [leader, follower, absent]| {
        leader.outgrow_log().await;
        absent.crash().await;
        leader.damage();
        let recruit = Member::start(&group, SimulatedDisk::default());
        sleep(4 * PATIENCE).await;
        assert_eq!(recruit.status().role, Role::Standby);
        assert_eq!(recruit.status().disputed_replicas.len(), 2);
        assert_eq!(follower.count_notices(|notice| matches!(notice, Notice::Disputed(_))), 1);

        Member::start(&group, absent.disk);
        sleep(2 * PATIENCE).await;
        let status = recruit.status();
        assert_eq!(status.corrupt_replicas, [leader.host.name.as_str()]);
        assert_eq!((status.role, status.disputed_replicas.len()), (Role::Voter, 0));
        recruit.assert_reads_right_value().await;
    });
}

#[test]
fn damaged_entry_is_withheld_and_fails_the_replica() {
    let audit = Audit::default();
    let mut entry = Entry::new(LogId::new(Vote::new(1, 1).leader_id, 7), EntryPayload::Blank);
    assert!(audit.verify(vec![entry.clone()]).is_ok() && audit.check_log().is_ok());
    entry.log_id.leader_id.term ^= 2;
    assert!(audit.verify(vec![entry]).is_err());
    assert_eq!(audit.check_log().unwrap_err().to_string(), "log entry 7 was damaged in memory");
}
