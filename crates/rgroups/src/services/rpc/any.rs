//! Calls to any member that serves a method.

use std::collections::BTreeSet;

use bytes::Bytes;
use rgroups_core::SendRefusal;
use rgroups_core::protocols::routes;
use rgroups_core::services::rpc::{Failure, Invocation, MAX_CALLS, Status, Unreachable};
use rgroups_core::wire::check_name;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::{Callee, invoke, typed_outcome};
use super::pool::{Claim, NoWorker};
use super::pools::Pools;
use super::queue::Deadline;
use super::service::is_undecodable;
use super::{CallError, CallOptions, Method, RoutedOptions, RpcError};
use crate::codec::{self, Codec};
use crate::types::error::refusal;
use crate::{Address, Channel, coop};

/// How often a request of an idempotent method is repeated although it may have run. A request that crashes
/// its worker thus cannot crash them all.
const MAX_REPEATS: usize = 2;
/// The number of workers that must fail to decode a request before it counts as invalid.
const MAX_DECODE_FAILURES: usize = 3;

/// A call whose arguments are encoded.
struct Job<'a> {
    method: &'a str,
    args: Bytes,
    limit: usize,
    is_idempotent: bool,
}

impl Channel {
    /// Calls `method` on one of the members that serve it, with a timeout of 10 s, and returns its result.
    ///
    /// The call goes to a *worker* that has a free [slot](Method::limit), which can be this member. If there
    /// is none, it waits here, so slow workers get fewer calls and new ones share the backlog. Members that
    /// are shutting down or administrative get none. See
    /// <https://github.com/rgroups/rgroups/blob/main/docs/guide/sharing-work.md>.
    ///
    /// A request that certainly did not run is sent to another worker. One whose worker has left the view
    /// is sent again only if the method is [idempotent](Method::idempotent).
    ///
    /// ```
    /// use rgroups::rpc::Method;
    /// use rgroups::{Channel, Config};
    ///
    /// const SQUARE: Method<u64, u64> = Method::new("square").limit(4).idempotent();
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let builder = Channel::builder(Config::in_process());
    /// let _worker = builder.clone().serve(SQUARE, |_, n| async move { Ok(n * n) }).join("jobs").await?;
    /// let client = builder.join("jobs").await?;
    /// assert_eq!(client.call_any(SQUARE, &7).await?, 49);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails at the deadline with [`RpcError::NotServed`] if there is no worker, and with
    /// [`RpcError::WorkersBusy`] if none had a free slot. Fails with [`RpcError::TooManyCalls`] if 16,384 calls
    /// of the method wait already, and otherwise like [`Channel::call`]. If any attempt may have run,
    /// [`CallError::may_have_applied`] returns `true`.
    ///
    /// # Cancel safety
    /// See [`Channel::call`].
    pub async fn call_any<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        method: Method<A, T, E, C>,
        args: &A,
    ) -> Result<T, CallError<E>> {
        self.call_any_with(method, args, RoutedOptions::default()).await
    }

    /// Like [`Channel::call_any`], with the given options.
    pub async fn call_any_with<A: Serialize, T: DeserializeOwned, E: DeserializeOwned, C: Codec>(
        &self,
        method: Method<A, T, E, C>,
        args: &A,
        options: RoutedOptions,
    ) -> Result<T, CallError<E>> {
        self.call_any_worker(method, args, options).await?.1
    }

    /// Like [`Channel::call_any_with`], and also returns the worker from which the result comes.
    ///
    /// # Errors
    /// Returns an [`RpcError`] if the call has ended without a result from a worker.
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) async fn call_any_worker<
        A: Serialize,
        T: DeserializeOwned,
        E: DeserializeOwned,
        C: Codec,
    >(
        &self,
        method: Method<A, T, E, C>,
        args: &A,
        options: RoutedOptions,
    ) -> Result<(Address, Result<T, CallError<E>>), RpcError> {
        let args = codec::encode::<C, A>(args).map_err(|reason| RpcError::Encode { reason });
        let job = Job {
            method: method.name(),
            args: coop::charge_error(args).await?,
            limit: method.concurrency(),
            is_idempotent: method.is_idempotent(),
        };
        let (worker, status) = self.run_job(job, options).await?;
        Ok((worker, typed_outcome(method, worker, status)))
    }

    async fn run_job(
        &self,
        job: Job<'_>,
        options: RoutedOptions,
    ) -> Result<(Address, Status), RpcError> {
        let mut lost = Vec::new();
        let result = self.try_workers(&job, options, &mut lost).await;
        let may_have_applied = match &result {
            Ok((_, status)) => !matches!(
                status,
                Status::TimedOut { sent: false } | Status::Failed(Failure::Unreadable)
            ),
            Err(error) => error.may_have_applied(),
        };
        match lost.last() {
            Some(worker) if !may_have_applied => Ok((*worker, Status::Left)),
            _ => coop::charge_error(result).await,
        }
    }

    /// Repeats a job until it has a final result. Adds the workers that left during an attempt to `lost`.
    async fn try_workers(
        &self,
        job: &Job<'_>,
        RoutedOptions { timeout, headers }: RoutedOptions,
        lost: &mut Vec<Address>,
    ) -> Result<(Address, Status), RpcError> {
        let shared = self.shared();
        check_name(job.method).map_err(|why| RpcError::Encode { reason: why.to_string() })?;
        if !shared.has_direct_routes {
            return Err(refusal(SendRefusal::NoService(routes::SERVICE)).into());
        }
        let pool = Pools::pool(shared, job.method).ok_or(RpcError::Closed)?;
        let began = shared.clock.now();
        let mut claim = Claim::new(Deadline { at: began + timeout, timeout }, job.limit);
        let mut unable_to_decode = BTreeSet::new();
        loop {
            let permit =
                pool.acquire(&mut claim).await.map_err(|why| why.into_error(job.method))?;
            if !self.is_open() {
                return Err(RpcError::Closed);
            }
            let worker = permit.worker();
            let callee = Callee::Worker { began, queueing: permit.queueing() };
            let invocation =
                Invocation::Bytes { method: job.method.to_owned(), args: job.args.clone() };
            let options =
                CallOptions::default().with_timeout(timeout).with_headers(headers.clone());
            let responses = invoke(self, callee, worker.into(), invocation, options).await?;
            let status = responses.into_iter().next().ok_or(RpcError::NotMember(worker))?.status;
            match status {
                Status::Left if job.is_idempotent && lost.len() < MAX_REPEATS => {
                    lost.push(worker);
                }
                // During a rollout, one worker may not understand what the others do.
                Status::Failed(ref failure) if is_undecodable(failure) => {
                    unable_to_decode.insert(worker);
                    if unable_to_decode.len() >= MAX_DECODE_FAILURES.min(pool.worker_count()) {
                        permit.finished();
                        return Ok((worker, status));
                    }
                }
                Status::NoSuchMethod
                | Status::Unreachable(Unreachable::NotMember)
                | Status::Failed(
                    Failure::Busy
                    | Failure::Overloaded
                    | Failure::ShuttingDown
                    | Failure::MissingFromState,
                ) => {}
                status => {
                    permit.finished();
                    return Ok((worker, status));
                }
            }
            permit.refused();
        }
    }
}

impl NoWorker {
    fn into_error(self, method: &str) -> RpcError {
        let method = method.to_owned();
        match self {
            Self::TimedOut { workers: 0 } => RpcError::NotServed { method },
            Self::TimedOut { workers } => RpcError::WorkersBusy { method, workers },
            Self::BacklogFull => RpcError::TooManyCalls { limit: MAX_CALLS as u64 },
            Self::Closed => RpcError::Closed,
        }
    }
}
