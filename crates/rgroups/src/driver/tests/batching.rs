//! Tests members that only their tokio task runs. No thread stands by to take a member back, so a
//! stalled runtime does not change who runs it.

use crate::driver::runners::task;
use crate::rpc::CallOptions;
use crate::{Channel, Config, Pump};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs the members on this thread until they form one group.
fn form_group(pumps: &mut [Pump]) {
    let (size, deadline) = (pumps.len(), Instant::now() + Duration::from_secs(60));
    let has_all = |pump: &Pump| pump.channel().is_some_and(|c| c.view().members().len() == size);
    while !pumps.iter().all(has_all) {
        assert!(Instant::now() < deadline, "the group did not form");
        for pump in &mut *pumps {
            pump.pump(POLL_INTERVAL);
        }
    }
}

/// Lends the member to a task for good.
async fn lend(pump: Pump) -> Channel {
    let channel = pump.channel().expect("has joined");
    let lender = task::spawn(&pump.member, &Handle::current()).expect("has an I/O driver");
    while lender.lock().task.is_none() {
        tokio::task::yield_now().await;
    }
    let task = lender.lock().task.clone().expect("has been polled");
    lender.begin_loan(&mut lender.lock(), Box::new(pump.member), &task);
    // This runs the member's timers in place of its thread.
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            task.wake_by_ref();
        }
    });
    channel
}

// Only the multi-threaded scheduler runs a woken task ahead of the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn concurrent_calls_share_packets() {
    const CALLERS: u64 = 40;
    const CALLS: u64 = 100;
    let cluster = format!("batching-{}", std::process::id());
    let mut pumps = Vec::new();
    for _ in 0..2 {
        let builder =
            Channel::builder(Config::udp()).serve_bytes("echo", |_, args| async { Ok(args) });
        let (pump, _) = builder.connect_pumped(&cluster).expect("binds");
        pumps.push(pump);
        form_group(&mut pumps);
    }
    let (client, server) = (lend(pumps.remove(0)).await, lend(pumps.remove(0)).await);

    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let (client, to) = (client.clone(), server.address());
        callers.spawn(async move {
            for _ in 0..CALLS {
                let responses = client.call_bytes(to, "echo", "x", CallOptions::default()).await;
                responses.expect("is sent").require_all().expect("succeeds");
            }
        });
    }
    callers.join_all().await;
    for member in [client, server] {
        let packets = member.stats().datagrams_sent;
        assert!(packets < CALLERS * CALLS / 4, "{packets} packets");
    }
}
