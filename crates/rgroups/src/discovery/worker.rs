//! Runs a discovery provider off the driver's thread.

use super::{DiscoveryProvider, MemberRecord, ProviderError};
use crate::Endpoint;
use crate::net::bind::discovery_conflict;
use crate::panic::{CatchDrop, contain};
use rgroups_core::plan::StackPlan;
use rgroups_core::stack::provider::{ProviderOutcome, ProviderRequest};
pub(crate) use rgroups_discovery::resolve_host as resolve;
use std::io;
use std::sync::mpsc;
use std::task::Waker;
use std::time::Duration;

/// The number of lookups before binding, and the time after which the next one starts. A resolver
/// would repeat a lost query only after 5 s.
const EARLY_LOOKUPS: (u32, Duration) = (3, Duration::from_secs(1));

/// Turns the panics of a provider into errors.
struct CatchPanics(CatchDrop<Box<dyn DiscoveryProvider>>);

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
        let mut provider = CatchPanics(CatchDrop::new(provider));
        let (requests, queue) = mpsc::channel::<ProviderRequest>();
        let (results, outcomes) = mpsc::channel();
        std::thread::Builder::new().name("rgroups discovery".into()).spawn(move || {
            for request in queue {
                let mut outcome = request.run(&mut provider, resolve);
                // The source may have listed this host only after the member was bound.
                if let (ProviderRequest::Refresh(own), Some(listed)) =
                    (&request, &outcome.addresses)
                    && own.coordinator
                    && own.peers.is_empty()
                {
                    outcome.errors.extend(discovery_conflict(own.address.ip(), listed));
                }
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

/// Returns the endpoints that the providers of `plan` list, without publishing a member. Blocks
/// within the limits of [`EARLY_LOOKUPS`]. Errors are left to the member's own lookups to report.
pub(crate) fn look_up_before_binding(plan: &StackPlan, cluster: &str) -> Vec<Endpoint> {
    let (attempts, interval) = EARLY_LOOKUPS;
    let (results, first_result) = mpsc::channel();
    for _ in 0..attempts {
        let providers: Vec<_> =
            plan.providers().map(|(_, provider)| CatchPanics(CatchDrop::new(provider))).collect();
        let (results, cluster) = (results.clone(), cluster.to_owned());
        let look_up = move || {
            let found =
                providers.into_iter().flat_map(|mut p| p.lookup(&cluster).unwrap_or_default());
            // The receiver is gone if another attempt was faster.
            let _ = results.send(found.collect());
        };
        let thread = std::thread::Builder::new().name("rgroups discovery".into()).spawn(look_up);
        if thread.is_ok()
            && let Ok(endpoints) = first_result.recv_timeout(interval)
        {
            return endpoints;
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::plan::ProtocolConfig;
    use rgroups_core::wire::ProtId;

    struct PanicsOnDrop;

    impl DiscoveryProvider for PanicsOnDrop {
        fn lookup(&mut self, _cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
            Ok(vec![std::net::SocketAddr::from(([127, 0, 0, 1], 7800)).into()])
        }
    }

    impl Drop for PanicsOnDrop {
        fn drop(&mut self) {
            panic!("a faulty destructor");
        }
    }

    #[test]
    fn panics_in_provider_destructors_lose_no_endpoint() {
        let protocol = |id| ProtocolConfig::discovery("FAULTY", ProtId(id), || PanicsOnDrop);
        let plan = StackPlan::new([protocol(2000), protocol(2001)]);
        assert_eq!(look_up_before_binding(&plan, "test").len(), 2);
    }
}
