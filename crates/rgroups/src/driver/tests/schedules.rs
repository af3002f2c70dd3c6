//! Explores the thread schedules of the lender, the command queue and the inboxes.
//!
//! Each test runs a real member, which is alone in its group and receives its own messages.

use crate::driver::Member;
use crate::driver::command_queue::Request;
use crate::driver::mutant::Mutant;
use crate::driver::runners::lender::{Lender, State, TICK};
use crate::driver::runners::task::Task;
use crate::driver::runtime::first;
use crate::sync::explorer::{advance, block_on, explore};
use crate::testing::TestNet;
use crate::topic::Topic;
use crate::{Channel, Pump};
use rgroups_core::stack::invariants::Scope;
use shuttle::thread::{self, JoinHandle};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

const PUBLISHERS: u8 = 2;
const MESSAGES: u8 = 2;

/// The number of a publisher, and that of its message.
type Numbered = (u8, u8);

fn found_group() -> (Member, Channel) {
    let (mut pump, _) = TestNet::new(1).host("a").builder().connect_pumped("test").unwrap();
    pump.member.enable_ledger();
    loop {
        pump.member.simulated_turn();
        if let Some(channel) = pump.channel() {
            let Pump { member, .. } = pump;
            return (member, channel);
        }
        advance(Duration::from_secs(1));
    }
}

fn topic(channel: &Channel) -> Topic<Numbered> {
    channel.topic("t")
}

/// Publishes from several threads, and requires that a subscriber gets all messages in order. The
/// last message of each publisher is synchronous, so its receipt must reach the driver.
fn exchange_messages(channel: &Channel) {
    let mut subscription = block_on(topic(channel).subscribe());
    let mut publishers = Vec::new();
    for publisher in 0..PUBLISHERS {
        let topic = topic(channel);
        publishers.push(thread::spawn(move || {
            for number in 1..MESSAGES {
                block_on(topic.publish(&(publisher, number))).unwrap();
            }
            let outcome = block_on(topic.publish_and_wait(&(publisher, MESSAGES))).unwrap();
            assert!(outcome.missing.is_empty(), "{outcome:?}");
        }));
    }
    let mut counts = [0; PUBLISHERS as usize];
    for _ in 0..PUBLISHERS * MESSAGES {
        let item = block_on(subscription.next()).expect("the member is running");
        let (publisher, number) = item.into_message().expect("nothing is lost").value;
        counts[usize::from(publisher)] += 1;
        assert_eq!(number, counts[usize::from(publisher)]);
    }
    subscription.ack();
    for publisher in publishers {
        publisher.join().unwrap();
    }
}

/// Makes the driver run a turn, and waits for it.
fn flush(channel: &Channel) {
    block_on(channel.flush(None)).unwrap();
}

/// The default driver: the member's thread, and a thread that polls its task in place of a runtime.
struct LendingDriver {
    channel: Channel,
    lender: Arc<Lender>,
    /// Makes the runtime stop polling the task.
    stop_runtime: Arc<Notify>,
    resume_runtime: Arc<Notify>,
    runtime: JoinHandle<()>,
    thread: JoinHandle<()>,
}

/// What a runtime does when it stops.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// It drops the task.
    ShutDown,
    /// It keeps the task, and can resume.
    Stall,
}

impl LendingDriver {
    fn start(stop: Stop) -> Self {
        let (member, channel) = found_group();
        let lender = Arc::new(Lender::default());
        let stop_runtime = Arc::new(Notify::new());
        let resume_runtime = Arc::new(Notify::new());
        let mut task = Task::new(Arc::clone(&lender));
        let stopped = Arc::clone(&stop_runtime);
        let resumed = Arc::clone(&resume_runtime);
        let runtime = thread::spawn(move || {
            block_on(async {
                first(stopped.notified(), &mut task).await;
                if stop == Stop::Stall {
                    resumed.notified().await;
                    task.await;
                }
            });
        });
        let owner = Arc::clone(&lender);
        let thread = thread::spawn(move || owner.run(Box::new(member)));
        Self { channel, lender, stop_runtime, resume_runtime, runtime, thread }
    }

    fn is_lent(&self) -> bool {
        matches!(self.lender.lock().state, State::Lent(_))
    }

    fn await_loan(&self) {
        while !self.is_lent() {
            flush(&self.channel);
            thread::yield_now();
        }
    }

    /// Leaves the group, and requires that both threads end.
    fn finish(self) {
        self.channel.shared().commands.close();
        // A leave has timers of its own.
        while !matches!(self.lender.lock().state, State::Ended) {
            advance(TICK);
            thread::yield_now();
        }
        self.thread.join().unwrap();
        self.runtime.join().unwrap();
    }
}

/// A second subscriber reads one message and is dropped, so it shares some of the receipts.
fn exchange_on_thread() {
    let (mut member, channel) = found_group();
    let is_done = Arc::new(AtomicBool::new(false));
    let should_stop = Arc::clone(&is_done);
    let driver = thread::spawn(move || {
        while !should_stop.load(Ordering::Relaxed) {
            assert!(member.wait_and_turn(None));
        }
        member
    });
    let mut subscription = block_on(topic(&channel).subscribe());
    let quitter = thread::spawn(move || drop(block_on(subscription.next())));
    exchange_messages(&channel);
    quitter.join().unwrap();
    flush(&channel);

    is_done.store(true, Ordering::Relaxed);
    // Any request wakes the driver.
    channel.shared().commands.push(Request::GateChanged);
    let mut member = driver.join().unwrap();
    member.simulated_turn();
    member.check_invariants(Scope::AtRest);
}

fn exchange_during_runtime_shutdown() {
    let driver = LendingDriver::start(Stop::ShutDown);
    driver.await_loan();
    let channel = driver.channel.clone();
    let application = thread::spawn(move || exchange_messages(&channel));
    flush(&driver.channel);
    driver.stop_runtime.notify_one();
    application.join().unwrap();
    driver.finish();
}

#[test]
fn thread_delivers_all_messages_and_regains_all_receipts() {
    explore(exchange_on_thread);
}

#[test]
fn start_of_a_loan_loses_no_request() {
    explore(|| {
        let driver = LendingDriver::start(Stop::ShutDown);
        exchange_messages(&driver.channel);
        driver.await_loan();
        driver.finish();
    });
}

#[test]
fn end_of_an_idle_loan_loses_no_request() {
    explore(|| {
        let driver = LendingDriver::start(Stop::ShutDown);
        driver.await_loan();
        advance(Duration::from_secs(2));
        exchange_messages(&driver.channel);
        driver.finish();
    });
}

#[test]
fn runtime_shutdown_loses_no_request() {
    explore(exchange_during_runtime_shutdown);
}

#[test]
fn thread_takes_over_from_a_stalled_runtime() {
    explore(|| {
        let driver = LendingDriver::start(Stop::Stall);
        driver.await_loan();
        driver.stop_runtime.notify_one();
        let channel = driver.channel.clone();
        let application = thread::spawn(move || exchange_messages(&channel));
        while driver.is_lent() {
            advance(TICK);
            thread::yield_now();
        }
        application.join().unwrap();
        driver.resume_runtime.notify_one();
        driver.finish();
    });
}

#[test]
fn leave_ends_all_operations_and_subscriptions() {
    explore(|| {
        let driver = LendingDriver::start(Stop::ShutDown);
        driver.await_loan();
        let channel = driver.channel.clone();
        let reader = thread::spawn(move || {
            let mut subscription = block_on(topic(&channel).subscribe());
            while block_on(subscription.next()).is_some() {}
        });
        let topic = topic(&driver.channel);
        let publisher = thread::spawn(move || drop(block_on(topic.publish_and_wait(&(0, 1)))));
        driver.finish();
        reader.join().unwrap();
        publisher.join().unwrap();
    });
}

#[test]
#[should_panic(expected = "deadlock! blocked tasks")]
fn lost_wakeup_in_the_inbox_is_found() {
    Mutant::ReaderRegistersLate.inject(|| explore(exchange_on_thread));
}

#[test]
#[should_panic(expected = "deadlock! blocked tasks")]
fn lost_wakeup_in_the_command_queue_is_found() {
    Mutant::SleepAnnouncedLate.inject(|| explore(exchange_on_thread));
}

#[test]
#[should_panic(expected = "deadlock! blocked tasks")]
fn lost_wakeup_in_the_lender_is_found() {
    Mutant::RecallNotSignalled.inject(|| explore(exchange_during_runtime_shutdown));
}
