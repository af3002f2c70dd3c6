//! The worker process of `rpc`: a member that invokes and serves two methods. `get` returns a
//! payload and `put` accepts one. Nothing is stored, since only the messaging cost is measured.

use super::load::{Instruction, Measurements, Report, RpcRound, histogram, recorded};
use super::machine;
use super::member::{await_members, builder};
use super::process::{instructions, send_report};
use crate::args::{BenchMemberArgs, WorkerRole};
use bytes::Bytes;
use rgroups::rpc::CallOptions;
use rgroups::{Address, Channel, Flags};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;

type Latencies = hdrhistogram::Histogram<u64>;

/// The latencies of reads and writes.
struct Timings {
    reads: Latencies,
    writes: Latencies,
}

/// Runs the worker until its parent exits.
pub(super) async fn run(a: &BenchMemberArgs) -> Result<(), String> {
    let (value, stored) = watch::channel(Bytes::new());
    let builder = match a.peer {
        WorkerRole::InlineInvoker => builder(a)?.serve_on_driver_thread(),
        _ => builder(a)?,
    };
    let (ch, mut events) = builder
        .serve_bytes("get", move |_, _key| std::future::ready(Ok(stored.borrow().clone())))
        .serve_bytes("put", |_, _value| async { Ok(Bytes::new()) })
        .connect(&a.cluster)
        .await
        .map_err(|e| format!("cannot join the benchmark cluster: {e}"))?;
    let mut instructions = instructions();
    let members = await_members(a.nodes, &ch, &mut events).await?;
    // Drain the events so that they do not accumulate.
    tokio::spawn(async move { while events.next().await.is_some() {} });
    send_report(&Report::Ready);
    while let Some(instruction) = instructions.recv().await {
        let Instruction::RpcRound(params) = instruction else { continue };
        value.send_replace(vec![0; params.size].into());
        send_report(&Report::Done(run_round(a.index, params, &members, &ch).await?));
    }
    let _ = ch.close().await;
    Ok(())
}

async fn run_round(
    index: usize,
    params: RpcRound,
    members: &[Address],
    ch: &Channel,
) -> Result<Measurements, String> {
    let (cpu, began) = (machine::process_cpu_micros(), Instant::now());
    let callers = if index < params.clients { usize::from(params.callers) } else { 0 };
    let end = began + Duration::from_millis(params.for_ms);
    let all = Arc::new(Mutex::new(Timings::new()?));
    let start = |n| {
        let caller =
            Invoker { members: members.to_vec(), own_index: index, params, ch: ch.clone() };
        tokio::spawn(caller.call_until(end, n, Arc::clone(&all)))
    };
    let running: Vec<_> = (0..callers).map(start).collect();
    for caller in running {
        caller.await.map_err(|e| format!("an RPC client task failed: {e}"))??;
    }
    if callers == 0 {
        // Keep measuring while this member serves the others' calls.
        tokio::time::sleep_until(end.into()).await;
    }
    let all = all.lock().map_err(|e| format!("cannot read the latencies: {e}"))?;
    Ok(Measurements {
        delivered: all.reads.len() + all.writes.len(),
        wall_us: began.elapsed().as_micros() as u64,
        cpu_us: machine::process_cpu_micros() - cpu,
        peak_kb: machine::peak_kb(),
        latency: recorded(&all.reads),
        writes: recorded(&all.writes),
        ..Measurements::default()
    })
}

impl Timings {
    fn new() -> Result<Self, String> {
        let empty = || histogram().ok_or("cannot allocate the latency histogram");
        Ok(Self { reads: empty()?, writes: empty()? })
    }
}

/// One of the concurrent callers in a process.
struct Invoker {
    members: Vec<Address>,
    /// The index of this process in `members`.
    own_index: usize,
    /// The parameters of the round, including the mix of reads and writes.
    params: RpcRound,
    ch: Channel,
}

impl Invoker {
    /// Makes calls one at a time until `end`.
    async fn call_until(
        self,
        end: Instant,
        number: usize,
        timings: Arc<Mutex<Timings>>,
    ) -> Result<(), String> {
        let RpcRound { reads, size, oob, timeout_ms, .. } = self.params;
        let flags = if oob { Flags::OOB } else { Flags::empty() };
        let timeout = Duration::from_millis(timeout_ms);
        let options = CallOptions::default().with_timeout(timeout).with_flags(flags);
        let (key, payload) = (Bytes::from_static(&[0; 8]), Bytes::from(vec![0; size]));
        let copies = self.write_targets();
        // Stagger the callers, so that they do not all read at the same time or from the same
        // member.
        let (mut read_credit, mut to) = (number * 29 % 100, number);
        loop {
            let began = Instant::now();
            if began >= end {
                return Ok(());
            }
            read_credit += usize::from(reads);
            let is_read = read_credit >= 100;
            let (method, to, args) = if is_read {
                read_credit -= 100;
                to += 1;
                ("get", vec![self.members[to % self.members.len()]], key.clone())
            } else {
                ("put", copies.clone(), payload.clone())
            };
            let responses = self.ch.call_bytes(to, method, args, options.clone()).await;
            responses
                .and_then(|responses| responses.require_all())
                .map_err(|e| format!("RPC {method} failed: {e}"))?;
            let mut timings =
                timings.lock().map_err(|e| format!("cannot record the latency: {e}"))?;
            let all = if is_read { &mut timings.reads } else { &mut timings.writes };
            all.saturating_record(began.elapsed().as_nanos() as u64);
        }
    }

    /// Returns the members that a write calls.
    fn write_targets(&self) -> Vec<Address> {
        let n = self.members.len();
        (1..=self.params.copies).map(|i| self.members[(self.own_index + i) % n]).collect()
    }
}
