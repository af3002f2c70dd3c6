//! `bench`: measures performance with one process per member, and compares it with that of JGroups
//! and etcd. The crate `rgroups-compare` has the comparisons with other messaging systems.
//!
//! The command's own process is the *parent*, and its child processes are the *workers*. A *round*
//! is one measured repetition of the workload.
//!
//! The parent starts the worker processes ([`workers`]), starts each round on all of them at once,
//! and aggregates their reports: throughput ([`mcast`], [`result`]), round-trip latency
//! ([`calls`]), RPCs ([`rpc`]), the store ([`store`]) and membership changes ([`changes`]). A worker
//! is a group member ([`member`], [`caller`], [`invoker`], [`store_member`], [`watcher`]).
//! [`load`] defines the payloads and reports. [`hosts`] places the workers: on
//! this machine, behind the emulated links of [`network`], or on other machines, whose time offsets
//! [`clock`] estimates.

mod baseline;
mod caller;
mod calls;
mod changes;
mod clock;
mod compare;
mod comparison;
mod etcd;
mod grpc;
mod hosts;
mod idle;
mod invoker;
mod java;
mod key;
mod load;
mod machine;
mod mcast;
mod member;
pub(crate) mod network;
mod process;
mod publisher;
mod receiver;
mod result;
mod rpc;
mod schedule;
mod sender;
mod store;
mod store_member;
mod table;
mod watcher;
mod workers;

use crate::args::{BenchAction, BenchArgs, BenchMemberArgs, WorkerRole};
use changes::Change;
use rgroups_cli::failure::Failure;
use rgroups_cli::signals::Signals;

/// Runs the command.
pub(crate) async fn run(a: &BenchArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let done = tokio::select! {
        done = measure(&a.action, json) => done,
        code = signals.next() => Ok(code),
    };
    java::clean_up();
    done
}

async fn measure(action: &BenchAction, json: bool) -> Result<u8, Failure> {
    match action {
        BenchAction::Mcast(a) => mcast::run(a, json).await,
        BenchAction::Table(a) => table::run(table::targets(a), a, json).await,
        BenchAction::Overload(a) => table::run(table::overload(a), a, json).await,
        BenchAction::Rtt(a) => calls::run(a, None, false, json).await,
        BenchAction::Rsvp { calls, level, order, topic } => {
            let mut calls = calls.clone();
            calls.workers.order = *order;
            calls::run(&calls, Some(*level), *topic, json).await
        }
        BenchAction::Idle(a) => idle::run(a, json).await.map(|()| 0),
        BenchAction::Rpc(a) => rpc::run(a, json).await,
        BenchAction::Store(a) => store::run(a, json).await.map(|()| 0),
        BenchAction::Join(a) => changes::run(a, Change::Join, json).await,
        BenchAction::Crash(a) => changes::run(a, Change::Crash, json).await,
        BenchAction::Compare { before, after, tolerance } => {
            compare::run(before, after, *tolerance, json)
        }
    }
}

/// Runs the hidden `bench-member` command: one worker process, until its parent exits.
pub(crate) async fn process(a: &BenchMemberArgs) -> Result<u8, Failure> {
    let done = match a.peer {
        WorkerRole::Member => member::run(a).await,
        WorkerRole::Caller => caller::run(a).await,
        WorkerRole::Pumped => caller::run_pumped(a).await,
        WorkerRole::Invoker | WorkerRole::InlineInvoker => invoker::run(a).await,
        WorkerRole::Store => store_member::run(a).await,
        WorkerRole::Watcher => watcher::run(a).await,
        WorkerRole::Java => {
            Err("cannot run a JGroups worker: it needs a JVM, not `bench-member`".to_owned())
        }
    };
    if let Err(reason) = done {
        process::send_report(&load::Report::Failed { reason });
    }
    Ok(0)
}
