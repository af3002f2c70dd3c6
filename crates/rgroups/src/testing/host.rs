//! A simulated host, which runs members and application tasks, and can be paused or crashed.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use rgroups_core::Time;
use rgroups_core::plan::StackPlan;
use rgroups_sim::network as model;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::checks::{self, CheckedMember};
use super::network::Network;
use super::port::Port;
use crate::driver::Member;
use crate::driver::runtime::{Clock, SimulatedHost, Task, first};
use crate::net::SimulatedPort;
use crate::panic::observe;
use crate::watch::{Listener, Watch};
use crate::{Channel, ChannelBuilder, Config};

/// The wall-clock time at which every test network starts: 2030-01-01, in microseconds since 1970.
const WALL_CLOCK_ORIGIN: u64 = 1_893_456_000_000_000;

/// A host of a [`TestNet`](super::TestNet). Clones refer to the same host.
///
/// Its members, their RPC handlers and `while_leader` jobs, and the tasks started by
/// [`Host::spawn`] all pause and crash with it. Tasks started by `tokio::spawn` do not.
#[derive(Clone, Debug)]
pub struct Host {
    network: Arc<Network>,
    runtime: Handle,
    id: model::Host,
    name: Arc<str>,
    state: Arc<Watch<State>>,
}

#[derive(Debug, Default)]
struct State {
    crashes: u64,
    paused_until: Option<Time>,
    #[cfg(feature = "store")]
    disk: super::disk::Disk,
}

impl Host {
    pub(super) fn new(network: Arc<Network>, name: &str) -> Self {
        let id = network.lock().add_host();
        Self { network, runtime: Handle::current(), id, name: name.into(), state: Arc::default() }
    }

    pub(super) fn id(&self) -> model::Host {
        self.id
    }

    /// Returns the host's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a builder for a member on this host, with the stack of [`Config::udp`].
    pub fn builder(&self) -> ChannelBuilder {
        self.builder_with(Config::udp())
    }

    /// Like [`Host::builder`], with another stack.
    ///
    /// A stack with TCP, such as `Config::tcp([])`, runs over simulated TCP, and its seeds are the hosts
    /// that the network has when the member joins. Any other stack runs over simulated UDP with multicast
    /// discovery. In both cases, the preset's transport and discovery replace those of `config`.
    pub fn builder_with(&self, config: Config) -> ChannelBuilder {
        Channel::builder(config).name(&*self.name).simulated(Arc::new(self.clone()))
    }

    /// Sets the rate of this host's link, in bits per second in each direction. `None` removes the
    /// limit. Default: the rate of [`TestNet::set_link_rate`](super::TestNet::set_link_rate).
    ///
    /// # Panics
    /// Panics if the rate is below 8 bits per second.
    pub fn set_link_rate(&self, bits_per_second: Option<u64>) {
        let rate = bits_per_second.map(super::bytes_per_second);
        self.network.lock().links.set_host_rate(self.id, rate);
    }

    /// Spawns a task on this host. Its output is `None` if the host crashes first. A panic in the task
    /// [fails the test](super::TestNet::allow_panics).
    pub fn spawn<F>(&self, task: F) -> JoinHandle<Option<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let state = Arc::clone(&self.state);
        let crashes = state.borrow().crashes;
        let mut hosted = Box::pin(async move {
            let (mut task, mut listener) = (pin!(task), Listener::default());
            poll_fn(|cx| {
                let crashed = listener.poll(&state, cx, |s| (s.crashes != crashes).then_some(()));
                match crashed {
                    Poll::Ready(()) => Poll::Ready(None),
                    Poll::Pending if state.borrow().paused_until.is_some() => Poll::Pending,
                    Poll::Pending => Poll::Ready(Some(ready!(task.as_mut().poll(cx)))),
                }
            })
            .await
        });
        let network = Arc::clone(&self.network);
        let name = Arc::clone(&self.name);
        self.runtime.spawn(poll_fn(move |cx| {
            observe(|| hosted.as_mut().poll(cx), |message| network.report_panic(&name, message))
        }))
    }

    /// Stops all members and tasks of this host at once, like a power failure. Handles to its
    /// channels then report that they are closed. The host can start new members afterwards.
    ///
    /// Its [data directories](ChannelBuilder::data_dir) keep what was synced. Later writes are lost or
    /// torn.
    pub fn crash(&self) {
        self.network.lock().power_off(self.id);
        self.state.modify(|state| {
            state.crashes += 1;
            state.paused_until = None;
            #[cfg(feature = "store")]
            state.disk.cut_power(|| self.random());
        });
    }

    /// Flips one random bit in one of the host's [data directories](ChannelBuilder::data_dir), usually
    /// in data that was written recently. The host may be running or crashed.
    ///
    /// The flip has no effect if the bit is unused, or is overwritten before it is read. Otherwise the
    /// running replica [fails](crate::StoreRole::Failed), or a later join returns
    /// [`ConnectError::Store`](crate::ConnectError::Store). The remedy is [`Host::erase_disk`].
    #[cfg(feature = "store")]
    pub fn flip_disk_bit(&self) {
        self.state.borrow().disk.flip_bit(|| self.random());
    }

    /// Replaces the host's disk by an empty one. Crash the host or close its members first.
    #[cfg(feature = "store")]
    pub fn erase_disk(&self) {
        self.state.borrow().disk = Default::default();
    }

    /// Makes the writes to the host's disk fail for lack of space, or succeed again.
    ///
    /// The fault outlasts a [crash](Host::crash). While it lasts, the join of a member with a data
    /// directory fails with [`ConnectError::Store`](crate::ConnectError::Store).
    #[cfg(feature = "store")]
    pub fn set_disk_full(&self, is_full: bool) {
        self.state.borrow().disk.configure(|faults| faults.is_failing = is_full);
    }

    /// Makes the syncs of the host's disk hang, or lets them complete.
    ///
    /// A [crash](Host::crash) loses or tears the writes of a hung sync, and the fault outlasts it.
    /// While it lasts, the join of a member with a data directory waits.
    #[cfg(feature = "store")]
    pub fn hang_syncs(&self, is_hanging: bool) {
        self.state.borrow().disk.configure(|faults| faults.is_hanging = is_hanging);
    }

    /// Makes each later sync of the host's disk take `delay` longer than the usual 1 to 8 ms.
    /// Default: zero.
    #[cfg(feature = "store")]
    pub fn delay_syncs(&self, delay: Duration) {
        self.state.borrow().disk.configure(|faults| faults.sync_delay = delay);
    }

    /// Makes the host's disk confirm syncs without making anything durable, or work again. No store
    /// survives a [crash](Host::crash) of a majority with such disks.
    #[cfg(feature = "store")]
    pub fn ignore_syncs(&self, ignores_syncs: bool) {
        self.state.borrow().disk.configure(|faults| faults.ignores_syncs = ignores_syncs);
    }

    /// Stops running the members and tasks of this host for `duration`, like a long garbage collection
    /// or a suspended virtual machine. It returns immediately. Clocks keep running, and packets wait.
    pub fn pause(&self, duration: Duration) {
        let until = self.network.now() + duration;
        self.state.modify(|state| state.paused_until = state.paused_until.max(Some(until)));
        let (state, clock) = (Arc::clone(&self.state), self.clock());
        self.runtime.spawn(async move {
            clock.sleep_until(until).await;
            state.modify(|state| state.paused_until.take_if(|latest| *latest <= until));
        });
    }

    fn clock(&self) -> Clock {
        Clock::Simulated(self.network.origin, WALL_CLOCK_ORIGIN)
    }
}

impl SimulatedHost for Host {
    fn origin(&self) -> (Instant, u64) {
        (self.network.origin, WALL_CLOCK_ORIGIN)
    }

    fn random(&self) -> u64 {
        self.network.lock().rng.next_u64()
    }

    fn seeds(&self) -> Vec<SocketAddr> {
        self.network.lock().seeds()
    }

    fn open_port(&self, plan: &StackPlan) -> Arc<dyn SimulatedPort> {
        Arc::new(Port::open(&self.network, self.id, plan))
    }

    fn spawn(&self, task: Task) {
        Host::spawn(self, task);
    }

    fn spawn_checked(&self, task: Task) {
        Host::spawn(
            self,
            checks::supervise(Arc::clone(&self.network), Arc::clone(&self.name), task),
        );
    }

    #[cfg(feature = "store")]
    fn check_scope(&self) -> Option<rgroups_core::stack::invariants::Scope> {
        self.network.checks.scope()
    }

    #[cfg(feature = "store")]
    fn disk(&self, path: &std::path::Path) -> rgroups_store::SimulatedDisk {
        self.state.borrow().disk.directory(path)
    }

    fn drive(&self, member: Member, port: Arc<dyn SimulatedPort>) {
        let clock = self.clock();
        let mut member = CheckedMember::new(member, &self.network);
        self.spawn_checked(Box::pin(async move {
            while let Some(deadline) = member.simulated_turn() {
                match deadline.into_iter().chain(port.next_arrival()).min() {
                    Some(at) if at <= clock.now() => tokio::task::yield_now().await,
                    Some(at) => first(port.wakeup().notified(), clock.sleep_until(at)).await,
                    None => port.wakeup().notified().await,
                }
            }
        }));
    }
}
