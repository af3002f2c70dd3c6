//! Runs an application's own code, with real channels, on a simulated network in virtual time.
//! Requires the cargo feature `testing`.
//!
//! A [`TestNet`] has any number of [`Host`]s. A host's [`builder`](Host::builder) is an ordinary
//! [`ChannelBuilder`](crate::ChannelBuilder), so the code under test does not change. Time is tokio's
//! paused clock, which jumps to the next timer whenever all tasks are idle.
//!
//! ```
//! use std::time::Duration;
//!
//! use rgroups::testing::TestNet;
//!
//! TestNet::run(7, async |net| {
//!     let hosts = net.hosts(["a", "b", "c"]);
//!     let mut channels = Vec::new();
//!     for host in &hosts {
//!         let builder = host.builder().voters(3).data_dir("store");
//!         channels.push(builder.join("shop").await.unwrap());
//!     }
//!     channels[2].counter("orders").set(0).await.unwrap();
//!     let [a, b, c] = &hosts;
//!     net.partition([a, b], [c]);
//!     tokio::time::sleep(Duration::from_secs(30)).await;
//!     assert_eq!(channels[0].counter("orders").increment().await, Ok(1));
//!     assert!(channels[2].counter("orders").increment().await.is_err());
//! });
//! ```
//!
//! # Determinism
//! The same seed gives the same run, provided that the application is deterministic too. It must use
//! `tokio::time` for time, write `biased;` in `tokio::select!`, and avoid threads, real I/O, OS
//! randomness, the iteration order of a `HashMap`, and `tokio::sync::watch` with several receivers.
//!
//! # Limits
//! - A member uses the transport settings and the discovery of the [UDP or TCP preset](Host::builder_with).
//!   Over UDP it has no FD_SOCK2.
//! - A TCP connection buffers 256 KiB in each direction. It has no congestion control and no TLS, so
//!   members with different keys or certificates can connect. Over UDP, a cluster key works as usual.
//! - Computation takes no virtual time.
//! - Timers and packet delays are rounded up to whole milliseconds.
//! - `connect_pumped`, STATE_SOCK and `jgroups::ReplicatedMap` use threads or
//!   sockets, and are not supported.

mod checks;
#[cfg(feature = "store")]
mod disk;
mod host;
mod network;
mod port;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub use self::host::Host;
use self::network::{Network, Panics};
use crate::watch::Listener;

/// A simulated network. Clones refer to the same network. See the [module documentation](self).
#[derive(Clone, Debug)]
pub struct TestNet(Arc<Network>);

impl Drop for TestNet {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.propagate_panic();
        }
    }
}

impl TestNet {
    /// Creates a lossless network with a latency below 1 ms. `seed` determines all its randomness and
    /// that of its members.
    ///
    /// # Panics
    /// Panics unless it is called in a tokio runtime whose clock is paused, as in
    /// `#[tokio::test(start_paused = true)]`.
    pub fn new(seed: u64) -> Self {
        let (origin, real) = (tokio::time::Instant::now(), std::time::Instant::now());
        while real.elapsed().is_zero() {}
        assert!(
            origin.elapsed().is_zero(),
            "TestNet needs tokio's paused clock: use #[tokio::test(start_paused = true)] or \
             TestNet::run"
        );
        crate::types::names::isolate_thread();
        let network = Arc::new(Network::new(seed, origin));
        tokio::spawn(Arc::clone(&network).run());
        Self(network)
    }

    /// Runs `test` with a new network on a runtime of its own, and returns its output.
    ///
    /// # Panics
    /// Panics if it is called inside a tokio runtime, and as soon as
    /// [a task on a host panics](TestNet::allow_panics).
    pub fn run<T>(seed: u64, test: impl AsyncFnOnce(TestNet) -> T) -> T {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build();
        runtime.expect("a runtime without I/O needs no OS resources").block_on(async {
            let net = Self::new(seed);
            let mut test = pin!(test(net.clone()));
            let mut listener = Listener::default();
            poll_fn(|cx| {
                // This only arranges a wakeup for the next change.
                let _ = listener.poll(&net.0.panics, cx, |_| None::<()>);
                net.propagate_panic();
                test.as_mut().poll(cx)
            })
            .await
        })
    }

    /// Lets tasks on hosts panic without failing the test. Call it before the first such panic.
    ///
    /// By default, a panic in an RPC handler, a `while_leader` job or a task of [`Host::spawn`] makes
    /// [`TestNet::run`] panic. A network from [`TestNet::new`] panics when it is dropped.
    pub fn allow_panics(&self) {
        self.propagate_panic();
        *self.0.panics.borrow() = Panics::Allowed;
    }

    fn propagate_panic(&self) {
        let panics = self.0.panics.borrow().clone();
        match panics {
            Panics::Forbidden | Panics::Allowed => {}
            Panics::BrokenInvariant { host, message } => {
                panic!("a member on host {host} broke an invariant: {message}");
            }
            Panics::Failed { host, message } => {
                panic!("a task on host {host} panicked: {message} (see TestNet::allow_panics)");
            }
        }
    }

    /// Adds a host. Its name is the default name of its members.
    pub fn host(&self, name: &str) -> Host {
        Host::new(Arc::clone(&self.0), name)
    }

    /// Adds one host for each name.
    pub fn hosts<const N: usize>(&self, names: [&str; N]) -> [Host; N] {
        names.map(|name| self.host(name))
    }

    /// Returns the virtual time since the network was created.
    pub fn elapsed(&self) -> Duration {
        self.0.origin.elapsed()
    }

    /// Drops all packets between the hosts of `left` and those of `right`, until [`TestNet::heal`].
    /// Other hosts still reach both sides, and earlier partitions remain.
    pub fn partition<'a>(
        &self,
        left: impl IntoIterator<Item = &'a Host>,
        right: impl IntoIterator<Item = &'a Host>,
    ) {
        let right: Vec<&Host> = right.into_iter().collect();
        for a in left {
            for b in &right {
                self.block(a, b);
                self.block(b, a);
            }
        }
    }

    /// Drops the packets from one host to another, in that direction only, until [`TestNet::heal`].
    /// This stalls both directions of their TCP connections.
    pub fn block(&self, from: &Host, to: &Host) {
        self.0.lock().links.block_link(from.id(), to.id());
    }

    /// Ends all partitions. With the presets, the groups merge within about a minute.
    pub fn heal(&self) {
        self.0.lock().heal();
    }

    /// Sets the probability, from 0 to 1, that a packet between two hosts is lost. Default: 0.
    /// TCP retransmits a lost segment after 200 ms.
    ///
    /// # Panics
    /// Panics if `probability` is outside that range.
    pub fn set_loss(&self, probability: f64) {
        assert!((0.0..=1.0).contains(&probability), "loss must be between 0 and 1: {probability}");
        self.0.lock().links.default_link.loss = probability;
    }

    /// Sets the one-way latency between hosts to `delay` plus a random time of up to `jitter`, which
    /// reorders packets. Default: 0.1 ms and 0.2 ms.
    pub fn set_latency(&self, delay: Duration, jitter: Duration) {
        let link = &mut self.0.lock().links.default_link;
        (link.delay, link.jitter) = (delay, jitter);
    }

    /// Sets the rate of every host's link, in bits per second in each direction, also for hosts that are
    /// added later. `None` removes the limit, and is the default. See also [`Host::set_link_rate`].
    ///
    /// All hosts are connected to one switch, which queues 256 KiB for each and drops further datagrams.
    /// A sender drops datagrams while 16 MB wait for its own link.
    /// A multicast crosses its sender's link once over UDP, and once per receiver over TCP. Data that is
    /// already queued keeps its arrival time when a rate changes.
    ///
    /// # Panics
    /// Panics if the rate is below 8 bits per second.
    pub fn set_link_rate(&self, bits_per_second: Option<u64>) {
        let rate = bits_per_second.map(bytes_per_second);
        self.0.lock().set_rates(rate);
    }

    /// Sets the size of the largest IP packet, in bytes, such as 9,000 for jumbo frames.
    ///
    /// It affects only UDP. Call it before members join, because they size their datagrams then. A larger
    /// datagram is fragmented, and is lost with any of its fragments.
    ///
    /// By default, a member that joins with a [link rate](TestNet::set_link_rate) assumes Ethernet's 1,500 bytes.
    /// Any other member assumes loopback's 65,535 bytes, and its congestion control ignores delay. If a test
    /// limits the rate only later, it should therefore set the MTU first, or seconds of data can queue for the link.
    ///
    /// # Panics
    /// Panics if `bytes` is below 576.
    pub fn set_mtu(&self, bytes: u16) {
        assert!(bytes >= 576, "the MTU must be at least 576 bytes: {bytes}");
        self.0.lock().set_mtu(bytes.into());
    }
}

fn bytes_per_second(bits_per_second: u64) -> u64 {
    assert!(bits_per_second >= 8, "a link rate must be at least 8 bit/s: {bits_per_second}");
    bits_per_second / 8
}
