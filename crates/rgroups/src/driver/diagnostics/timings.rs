//! The latency histograms of a channel. They record nothing until a `Monitor` is created.

/// A kind of operation whose duration is recorded.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(all(feature = "metrics", feature = "store")), expect(dead_code))]
pub(crate) enum Timed<'a> {
    /// An RPC to the named method.
    Rpc(&'a str),
    SyncSend,
    Coordination,
}

pub(crate) use imp::Timings;

#[cfg(not(feature = "metrics"))]
mod imp {
    #[derive(Debug, Default)]
    pub(crate) struct Timings;

    impl Timings {
        pub(crate) fn enable(&self) {}

        pub(crate) fn start(&self, _operation: super::Timed<'_>) -> Option<()> {
            None
        }
    }
}

#[cfg(feature = "metrics")]
mod imp {
    use super::Timed;
    use prometheus::{Histogram, HistogramOpts, HistogramTimer, HistogramVec, Registry};
    use std::collections::BTreeMap;
    use std::sync::{Mutex, OnceLock, PoisonError};

    /// The upper bounds of the buckets, in seconds.
    const BUCKETS: [f64; 12] =
        [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.05, 0.25, 1.0, 5.0, 30.0];
    /// The number of RPC methods with their own series. Further ones share the label `other`.
    const MAX_METHODS: usize = 64;

    #[derive(Debug, Default)]
    pub(crate) struct Timings(OnceLock<Histograms>);

    #[derive(Debug)]
    struct Histograms {
        rpc: HistogramVec,
        methods: Mutex<BTreeMap<String, Histogram>>,
        sync_send: Histogram,
        coordination: Histogram,
    }

    impl Histograms {
        fn new() -> prometheus::Result<Self> {
            let options = |name, help| HistogramOpts::new(name, help).buckets(BUCKETS.into());
            let rpc = options("rpc_seconds", "Duration of the RPCs that this member made.");
            let sync_send = options("sync_send_seconds", "Duration of synchronous sends.");
            let coordination =
                options("coordination_seconds", "Duration of counter and map operations.");
            Ok(Self {
                rpc: HistogramVec::new(rpc, &["method"])?,
                methods: Mutex::default(),
                sync_send: Histogram::with_opts(sync_send)?,
                coordination: Histogram::with_opts(coordination)?,
            })
        }

        #[inline(never)]
        fn start_rpc(&self, method: &str) -> HistogramTimer {
            let mut methods = self.methods.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(histogram) = methods.get(method) {
                return histogram.start_timer();
            }
            if methods.len() >= MAX_METHODS {
                return self.rpc.with_label_values(&["other"]).start_timer();
            }
            let histogram = self.rpc.with_label_values(&[method]);
            methods.entry(method.to_owned()).or_insert(histogram).start_timer()
        }
    }

    impl Timings {
        pub(crate) fn enable(&self) {
            self.0.get_or_init(|| Histograms::new().expect("the names and buckets are valid"));
        }

        /// Returns a guard that records the duration of the operation when it is dropped.
        pub(crate) fn start(&self, operation: Timed<'_>) -> Option<HistogramTimer> {
            let histograms = self.0.get()?;
            Some(match operation {
                Timed::Rpc(method) => histograms.start_rpc(method),
                Timed::SyncSend => histograms.sync_send.start_timer(),
                Timed::Coordination => histograms.coordination.start_timer(),
            })
        }

        pub(crate) fn register(&self, registry: &Registry) -> prometheus::Result<()> {
            let Some(histograms) = self.0.get() else { return Ok(()) };
            registry.register(Box::new(histograms.rpc.clone()))?;
            registry.register(Box::new(histograms.sync_send.clone()))?;
            registry.register(Box::new(histograms.coordination.clone()))
        }
    }
}
