//! Runs a discovery provider off the driver's thread.

use super::{DiscoveryProvider, MemberRecord, ProviderError};
use crate::Endpoint;
use crate::panic::contain;
use rgroups_core::stack::provider::{ProviderOutcome, ProviderRequest};
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::mpsc;
use std::task::Waker;

/// Turns the panics of a provider into errors.
struct CatchPanics(Box<dyn DiscoveryProvider>);

fn catch<T>(method: impl FnOnce() -> Result<T, ProviderError>) -> Result<T, ProviderError> {
    contain(method).unwrap_or_else(|| Err("the provider panicked".into()))
}

impl DiscoveryProvider for CatchPanics {
    fn lookup(&mut self, cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        catch(|| self.0.lookup(cluster))
    }

    fn publish(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        catch(|| self.0.publish(member))
    }

    fn remove(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        catch(|| self.0.remove(member))
    }

    fn take_warnings(&mut self) -> Vec<String> {
        catch(|| Ok(self.0.take_warnings())).unwrap_or_else(|e| vec![e.to_string()])
    }
}

/// The handle to a provider's thread. The thread ends after the handle is dropped.
#[derive(Debug)]
pub(crate) struct Worker {
    requests: mpsc::Sender<ProviderRequest>,
    outcomes: mpsc::Receiver<(ProviderRequest, ProviderOutcome)>,
    /// The number of submitted requests whose outcome has not been polled.
    pending: usize,
}

impl Worker {
    /// Starts the thread. It calls `waker` whenever an outcome is ready.
    pub(crate) fn spawn(provider: Box<dyn DiscoveryProvider>, waker: Waker) -> io::Result<Self> {
        let mut provider = CatchPanics(provider);
        let (requests, queue) = mpsc::channel::<ProviderRequest>();
        let (results, outcomes) = mpsc::channel();
        std::thread::Builder::new().name("rgroups discovery".into()).spawn(move || {
            for request in queue {
                let outcome = request.run(&mut provider, resolve);
                // Ignore a send error, which means that the member has ended. The requests that are
                // still queued run regardless.
                let _ = results.send((request, outcome));
                waker.wake_by_ref();
            }
        })?;
        Ok(Self { requests, outcomes, pending: 0 })
    }

    pub(crate) fn submit(&mut self, request: ProviderRequest) {
        self.pending += usize::from(self.requests.send(request).is_ok());
    }

    /// Returns the next finished request.
    #[inline(never)]
    pub(crate) fn poll(&mut self) -> Option<(ProviderRequest, ProviderOutcome)> {
        let finished = self.outcomes.try_recv().ok()?;
        self.pending -= 1;
        Some(finished)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending == 0
    }
}

/// Resolves a host name with the system's resolver. Blocks.
pub(crate) fn resolve(host: &str) -> Result<Vec<IpAddr>, ProviderError> {
    Ok((host, 0).to_socket_addrs()?.map(|addr| addr.ip()).collect())
}
