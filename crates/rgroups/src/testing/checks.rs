//! Checks the internal invariants of the members on a test network (docs/internals/testing.md).
//!
//! The checks visit every queued message after every turn, so they are off by default.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
#[cfg(feature = "unstable")]
use std::time::Duration;

use rgroups_core::stack::invariants::Scope;
use rgroups_core::{Time, Uuid};

use super::network::{Network, Panics};
use crate::driver::Member;
use crate::driver::runtime::Task;
use crate::watch::Watch;

/// The state of the checks of one network.
#[derive(Debug, Default)]
pub(super) struct Checks(Watch<State>);

#[derive(Debug, Default)]
struct State {
    /// `None` while the checks are off.
    scope: Option<Scope>,
    running: BTreeSet<Uuid>,
    /// The members whose next turn ends with the checks at rest.
    due_at_rest: BTreeSet<Uuid>,
}

impl Checks {
    pub(super) fn scope(&self) -> Option<Scope> {
        self.0.borrow().scope
    }
}

#[cfg(feature = "unstable")]
impl super::TestNet {
    /// Makes every member check the invariants of its layers, its driver and its store after each
    /// turn. A violation fails the test, even if it [allows panics](Self::allow_panics).
    ///
    /// # Panics
    /// Panics if a member is already running.
    pub fn enable_checks(&self) {
        let mut state = self.0.checks.0.borrow();
        assert!(state.running.is_empty(), "checks must be enabled before the first member starts");
        state.scope = Some(Scope::Turn);
    }

    /// Waits for a minute, and then requires that no member has unfinished work. End all faults and
    /// all load first, and keep reading the subscriptions.
    ///
    /// STABLE must finish its current round and one more, which can take four times its
    /// `desired_avg_gossip`. If that exceeds the minute, as in the presets, wait for the difference first.
    ///
    /// # Panics
    /// Panics on a violation, if no member is running, and if the checks are not
    /// [enabled](Self::enable_checks).
    ///
    /// # Cancel safety
    /// This method is not cancel safe. Stores may keep requiring that they are at rest.
    pub async fn check_at_rest(&self) {
        const REST: Duration = Duration::from_secs(60);
        /// Every task of a store has several turns in this time.
        const POLL_INTERVAL: Duration = Duration::from_secs(1);

        assert!(self.0.checks.scope().is_some(), "checks are not enabled");
        tokio::time::sleep(REST).await;
        let state = &self.0.checks.0;
        state.modify(|state| {
            assert!(!state.running.is_empty(), "no member is running");
            state.scope = Some(Scope::AtRest);
            state.due_at_rest.clone_from(&state.running);
        });
        let deadline = self.elapsed() + REST;
        while !state.borrow().due_at_rest.is_empty() {
            assert!(self.elapsed() < deadline, "a member has had no turn for {REST:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        state.borrow().scope = Some(Scope::Turn);
        self.propagate_panic();
    }
}

/// Runs a driver or a store. While the checks are on, its panic fails the test.
pub(super) async fn supervise(network: Arc<Network>, host: Arc<str>, mut task: Task) {
    poll_fn(|cx| {
        catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))).unwrap_or_else(|payload| {
            if network.checks.scope().is_some() {
                let message = crate::panic::message(payload.as_ref());
                network.panics.modify(|panics| {
                    if let Panics::Forbidden | Panics::Allowed = panics {
                        *panics = Panics::BrokenInvariant { host: Arc::clone(&host), message };
                    }
                });
            }
            resume_unwind(payload)
        })
    })
    .await;
}

/// A member whose turns are checked if its network asks for that.
pub(super) struct CheckedMember {
    member: Member,
    network: Arc<Network>,
}

impl CheckedMember {
    pub(super) fn new(mut member: Member, network: &Arc<Network>) -> Self {
        network.checks.0.borrow().running.insert(member.address());
        if network.checks.scope().is_some() {
            member.enable_ledger();
        }
        Self { member, network: Arc::clone(network) }
    }

    /// Runs [`Member::simulated_turn`], and panics if that breaks an invariant.
    pub(super) fn simulated_turn(&mut self) -> Option<Option<Time>> {
        let deadline = self.member.simulated_turn()?;
        if self.network.checks.scope().is_some() {
            let address = self.member.address();
            let is_at_rest = self.network.checks.0.borrow().due_at_rest.remove(&address);
            self.member.check_invariants(if is_at_rest { Scope::AtRest } else { Scope::Turn });
        }
        Some(deadline)
    }
}

impl Drop for CheckedMember {
    fn drop(&mut self) {
        let mut state = self.network.checks.0.borrow();
        state.running.remove(&self.member.address());
        state.due_at_rest.remove(&self.member.address());
    }
}

#[cfg(test)]
mod tests {
    use crate::driver::mutant::Mutant;
    use crate::testing::TestNet;
    use std::time::Duration;

    /// Passes one message to a subscriber, which acknowledges it with a receipt.
    fn deliver_one_message() {
        TestNet::run(1, async |net| {
            net.enable_checks();
            net.allow_panics();
            let [a, b] = net.hosts(["a", "b"]);
            let receiver = a.builder().join("test").await.unwrap();
            let mut subscription = receiver.topic::<u8>("t").subscribe().await;
            // With a direct topic, the sender's window would show a leak before the receiver's ledger.
            let sender = b.builder().broadcast("t").join("test").await.unwrap();
            a.spawn(async move {
                while subscription.next().await.is_some() {
                    subscription.defer().ack();
                }
            });
            sender.topic::<u8>("t").publish(&1).await.unwrap();
            net.check_at_rest().await;
        });
    }

    #[test]
    fn correct_driver_passes() {
        deliver_one_message();
    }

    #[test]
    #[should_panic(expected = "host a broke an invariant: receipts have leaked")]
    fn leaked_receipt_fails_the_test() {
        Mutant::LeakedReceipt.inject(deliver_one_message);
    }

    #[test]
    #[should_panic(expected = "host a broke an invariant: credit was returned twice")]
    fn double_credit_return_fails_the_test() {
        Mutant::DoubleCreditReturn.inject(deliver_one_message);
    }

    #[test]
    #[should_panic(expected = "host a broke an invariant: the reader was not woken")]
    fn lost_wakeup_fails_the_test() {
        Mutant::ReaderNotWoken.inject(deliver_one_message);
    }

    #[test]
    #[should_panic(expected = "host a broke an invariant: requests are pending at rest")]
    fn violation_in_the_store_fails_the_test() {
        TestNet::run(1, async |net| {
            net.enable_checks();
            net.allow_panics();
            let host = net.host("a");
            // The other founders never start.
            let channel = host.builder().voters(3).join("test").await.unwrap();
            let counter = channel.counter("c").with_timeout(Duration::from_secs(3_600));
            host.spawn(async move { counter.increment().await });
            net.check_at_rest().await;
        });
    }
}
