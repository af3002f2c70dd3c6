//! Locks, maps and backups, while the voters restart and crash.

use super::production::{Deployment, Node, in_production, under_load};
use crate::simulated::{begin, change, has_voters, is_leader, ms, secs, until};
use futures_util::future::join_all;
use rgroups::{Channel, StoreBackup, StoreObjectKind, StoreObjectState};
use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex};
use tokio::time::sleep;

/// Restarts each voter, and then cuts the power of the store leader and starts it again.
async fn roll_out_and_crash(deployment: &Deployment, voters: &mut [Node; 3]) {
    sleep(secs(1)).await;
    deployment.roll_out(voters).await;
    sleep(secs(1)).await;
    let leader = voters.iter_mut().find(|voter| is_leader(voter)).expect("a leader");
    leader.host.crash();
    deployment.restart(leader).await;
    until(|| has_voters(leader, 3)).await;
    sleep(secs(1)).await;
}

#[test]
fn holder_keeps_its_lock_and_waiters_keep_their_order() {
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let clients = [deployment.client("D").await, deployment.client("E").await];
        let holder = clients[0].lock("l").lock().await.unwrap();
        let grants = RefCell::new(Vec::new());
        let wait = async |position: usize| {
            // Consecutive waiters are in the same member or in different ones.
            let guard = clients[position / 2 % 2].lock("l").lock().await.unwrap();
            grants.borrow_mut().push((position, guard.token()));
        };
        let mut waiters = Vec::new();
        for position in 0..20 {
            waiters.push(begin(wait(position)).await);
        }
        let release = async {
            roll_out_and_crash(deployment, &mut voters).await;
            assert_eq!((holder.loss(), grants.borrow().len()), (None, 0));
            holder.unlock().await.unwrap();
        };
        tokio::join!(biased; join_all(waiters), release);
        let grants = grants.borrow();
        assert!(grants.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1), "{grants:?}");
    });
}

#[test]
fn waiter_of_a_member_whose_session_has_ended_queues_again() {
    in_production(async |deployment| {
        let [holder, later, _c] = deployment.voters().await;
        let paused = deployment.client("paused").await;
        let guard = holder.lock("l").lock().await.unwrap();
        let locks = [paused.lock("l"), later.lock("l")];
        let (first, second) = (begin(locks[0].lock()).await, begin(locks[1].lock()).await);
        let session = || paused.store_status().unwrap().session;
        let original = session();
        paused.host.pause(secs(20));
        until(|| session().is_some() && session() != original).await;

        guard.unlock().await.unwrap();
        let token = second.await.unwrap().token();
        assert!(first.await.unwrap().token() > token);
    });
}

#[test]
fn semaphore_has_no_more_holders_than_permits() {
    const PERMITS: u32 = 3;
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let clients = [deployment.client("D").await, deployment.client("E").await];
        let (holders, most) = (Cell::new(0), Cell::new(0));
        let contend = async |task: u32| {
            let semaphore = clients[task as usize % 2].semaphore("s", PERMITS);
            loop {
                let guard = semaphore.acquire().await.unwrap();
                holders.set(holders.get() + 1);
                most.set(most.get().max(holders.get()));
                guard.while_held(sleep(ms(100))).await.unwrap();
                holders.set(holders.get() - 1);
            }
        };
        let load = join_all((0..10 * PERMITS).map(contend));
        under_load(load, roll_out_and_crash(deployment, &mut voters)).await;
        assert_eq!(most.get(), PERMITS);
    });
}

#[test]
fn jobs_of_leaders_never_overlap_and_their_terms_increase() {
    in_production(async |deployment| {
        // The term of the running job, at each of its steps.
        let steps = Arc::<Mutex<Vec<u64>>>::default();
        let log = Arc::clone(&steps);
        let campaign = move |channel: Channel| {
            let log = Arc::clone(&log);
            let job = move |term| {
                let log = Arc::clone(&log);
                async move {
                    loop {
                        log.lock().unwrap().push(term);
                        sleep(ms(10)).await;
                    }
                }
            };
            channel.election("cron").while_leader(job).unwrap();
            async { Ok(()) }
        };
        let mut voters =
            deployment.voters_with(move |builder| builder.on_join(campaign.clone())).await;
        roll_out_and_crash(deployment, &mut voters).await;
        for (index, voter) in voters.iter().enumerate() {
            let others = voters.iter().cycle().skip(index + 1).take(2);
            deployment.net.partition([&voter.host], others.map(|other| &other.host));
            sleep(secs(15)).await;
            deployment.net.heal();
            deployment.settle().await;
        }
        let mut terms = steps.lock().unwrap();
        terms.dedup();
        assert!(terms.len() >= 4 && terms.is_sorted(), "{terms:?}");
    });
}

#[test]
fn increments_count_once_and_are_in_every_later_backup() {
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let clients = [deployment.client("D").await, deployment.client("E").await];
        let values = RefCell::new(Vec::new());
        let highest = || values.borrow().iter().copied().max().unwrap_or(0);
        let increment = async |task: usize| {
            let counter = clients[task % 2].counter("n");
            loop {
                let before = highest();
                let value = counter.increment().await.unwrap();
                assert!(value > before, "{value} after {before}");
                values.borrow_mut().push(value);
                sleep(ms(50)).await;
            }
        };
        let backups = Cell::new(0);
        let back_up = async {
            loop {
                sleep(ms(200)).await;
                let (acknowledged, mut file) = (highest(), Vec::new());
                if clients[0].backup_store(&mut file).await.is_err() {
                    continue;
                }
                let backup = StoreBackup::read(&file[..]).unwrap();
                let counter = backup.objects(StoreObjectKind::Counter).find(|c| c.name == "n");
                let StoreObjectState::Counter { value, .. } = counter.unwrap().state else {
                    panic!("not a counter");
                };
                assert!(value >= acknowledged, "{value} after {acknowledged}");
                backups.set(backups.get() + 1);
            }
        };
        let load = async { tokio::join!(biased; join_all((0..4).map(increment)), back_up) };
        under_load(load, roll_out_and_crash(deployment, &mut voters)).await;

        // Each task may have had one increment in flight at the end.
        let count = values.borrow().len() as i64;
        let total = clients[0].counter("n").get().await.unwrap();
        assert!((count..=count + 4).contains(&total), "{total} after {count} increments");
        assert!(backups.get() > 10, "{backups:?}");
    });
}

#[test]
fn transfers_are_atomic_and_pages_have_each_lasting_key_once() {
    const ACCOUNTS: u32 = 10;
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let clients = [deployment.client("D").await, deployment.client("E").await];
        let accounts = clients[0].map::<u32, i64>("accounts");
        accounts.put_all((0..ACCOUNTS).map(|account| (account, 0))).await.unwrap();
        let (commits, conflicts) = (Cell::new(0), Cell::new(0));
        let transfer = async |task: u32| {
            let client = &clients[task as usize % 2];
            let accounts = client.map::<u32, i64>("accounts");
            for round in 0..u32::MAX {
                let from = round % ACCOUNTS;
                let to = (round + 1 + task) % ACCOUNTS;
                let mut transaction = client.transaction();
                for (account, amount) in [(from, -1), (to, 1)] {
                    let old = accounts.get_versioned(&account).await.unwrap().unwrap();
                    transaction = transaction.if_version(&accounts, &account, old.version);
                    transaction = transaction.put(&accounts, &account, &(old.value + amount));
                }
                let outcome = transaction.commit().await.unwrap();
                let count = if outcome.is_committed() { &commits } else { &conflicts };
                count.set(count.get() + 1);
                sleep(ms(50)).await;
            }
        };
        let audit = async {
            loop {
                let whole = accounts.list_page(100, None).await.unwrap();
                assert_eq!(whole.items.iter().map(|(_, entry)| entry.value).sum::<i64>(), 0);
                let (mut keys, mut cursor) = (Vec::new(), None);
                loop {
                    let page = accounts.list_page(3, cursor.as_ref()).await.unwrap();
                    keys.extend(page.items.iter().map(|(key, _)| *key));
                    cursor = page.next;
                    sleep(ms(20)).await;
                    if cursor.is_none() {
                        break;
                    }
                }
                assert_eq!(keys, Vec::from_iter(0..ACCOUNTS));
            }
        };
        let load = async { tokio::join!(biased; join_all((0..4).map(transfer)), audit) };
        under_load(load, roll_out_and_crash(deployment, &mut voters)).await;
        assert!(commits.get() > 20 && conflicts.get() > 0, "{commits:?} {conflicts:?}");
    });
}

#[test]
fn stream_of_changes_yields_each_once_and_in_order() {
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let (writer, watcher) = (deployment.client("D").await, deployment.client("E").await);
        let replica = watcher.map::<u8, u32>("m").replica().await.unwrap();
        let mut changes = replica.changes();
        let written = Cell::new(0);
        let write = async {
            loop {
                writer.map::<u8, u32>("m").put(0, written.get()).await.unwrap();
                written.set(written.get() + 1);
                sleep(ms(20)).await;
            }
        };
        under_load(write, roll_out_and_crash(deployment, &mut voters)).await;
        assert!(written.get() > 50);
        for value in 0..written.get() {
            assert_eq!(change(changes.next().await), (0, value.checked_sub(1), Some(value)));
        }
    });
}
