//! The protocol stacks that swarms use.
//!
//! They are the presets with small buffers and short timeouts, so that a one-minute run reaches
//! conditions that would take a day in production.

use super::Configuration;
use crate::cluster::transport_addresses;
use crate::discovery::named_endpoint;
use crate::network::Host;
use crate::oracle::WindowCapacity;
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::failure::{FdAllConfig, FdSockConfig};
use rgroups_core::protocols::frag::{Frag3Config, Frag4Config};
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::protocols::state::StateConfig;
use rgroups_core::services::counter::CounterConfig;
use rgroups_core::types::attributes::{AttrValue, ByteSize};
use rgroups_core::{Duration, Rng};
use std::str::FromStr;

/// The transport of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// UDP with IP multicast.
    Udp,
    /// TCP.
    Tcp,
    /// The in-process transport.
    InProcess,
}

impl Transport {
    /// Returns the name used on the command line and in saved scenarios.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Transport::Udp => "udp",
            Transport::Tcp => "tcp",
            Transport::InProcess => "inproc",
        }
    }
}

impl FromStr for Transport {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let all = [Transport::Udp, Transport::Tcp, Transport::InProcess];
        let found = all.into_iter().find(|t| t.name() == s);
        found.ok_or_else(|| {
            format!("unknown simulated transport {s:?}: expected udp, tcp or inproc")
        })
    }
}

/// The preset stack of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stack {
    /// Credit-based flow control: NAKACK2, UNICAST3, STABLE, MFC and UFC.
    #[default]
    CreditBased,
    /// Flow control by bounded send windows: NAKACK4 and UNICAST4.
    WindowBased,
}

impl Stack {
    /// Returns the name used on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Stack::CreditBased => "default",
            Stack::WindowBased => "new",
        }
    }
}

impl FromStr for Stack {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let all = [Stack::CreditBased, Stack::WindowBased];
        let found = all.into_iter().find(|k| k.name() == s);
        found.ok_or_else(|| {
            format!(
                "unknown protocol stack {s:?}: expected \
            `default` (NAKACK2) or `new` (NAKACK4)"
            )
        })
    }
}

/// The stack parameters that vary randomly between runs. Sizes and credits are in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StackParams {
    /// Transport.
    pub transport: Transport,
    /// `max_credits` of MFC and UFC.
    pub max_credits: u64,
    /// `min_threshold` of MFC and UFC in percent, or `None` for the default.
    pub min_threshold: Option<u64>,
    /// `STABLE.max_bytes`.
    pub stable_max_bytes: u64,
    /// `FRAG2.frag_size`.
    pub frag_size: u64,
    /// The window capacities, if the stack has NAKACK4 and UNICAST4.
    pub windows: Option<WindowCapacity>,
    /// The transport's `max_size`.
    pub max_size: u64,
    /// `STATE.window`. If set, STATE replaces STATE_TRANSFER.
    pub state_window: Option<u64>,
    /// `SEQUENCER.uniform`, if the stack has SEQUENCER.
    pub uniform: bool,
    /// `NAKACK2.discard_delivered_msgs`, which disables tail repair. Only saved scenarios set it.
    pub discard_delivered_msgs: bool,
}

/// The transports' default `max_size`.
const MAX_SIZE: u64 = 64_000;

/// MERGE3's maximum interval in swarms.
pub(super) const MERGE_INTERVAL: Duration = Duration::from_secs(6);
/// FD_ALL3's timeout in swarms.
pub(super) const FAILURE_TIMEOUT: Duration = Duration::from_secs(8);
/// FD_ALL3's interval in swarms.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);
/// How long VERIFY_SUSPECT2 waits for a reply.
pub(super) const VERIFICATION: Duration = Duration::from_secs(1);
/// STABLE's average interval in swarms.
pub(super) const STABLE_INTERVAL: Duration = Duration::from_secs(5);

impl Default for StackParams {
    fn default() -> Self {
        Self {
            transport: Transport::Udp,
            max_credits: 50_000,
            min_threshold: None,
            stable_max_bytes: 50_000,
            frag_size: 8_000,
            windows: None,
            max_size: MAX_SIZE,
            state_window: None,
            uniform: false,
            discard_delivered_msgs: false,
        }
    }
}

impl StackParams {
    /// Draws parameters for `stack`.
    #[must_use]
    pub fn draw(rng: &mut Rng, stack: Stack) -> Self {
        let transport = match rng.below(10) {
            0..=4 => Transport::Udp,
            5..=8 => Transport::Tcp,
            _ => Transport::InProcess,
        };
        let max_credits = *rng.pick(&[20_000, 50_000, 50_000, 200_000]).unwrap_or(&50_000);
        let frag_size = *rng.pick(&[1_000, 4_000, 8_000, 60_000]).unwrap_or(&8_000);
        let windows = match stack {
            Stack::CreditBased => None,
            Stack::WindowBased => Some(WindowCapacity {
                messages: *rng.pick(&[8, 30, 100, 1_000]).unwrap_or(&30),
                bytes: max_credits,
            }),
        };
        let stable_max_bytes = max_credits;
        Self { transport, max_credits, stable_max_bytes, frag_size, windows, ..Self::default() }
    }

    /// Redraws `max_credits`, `min_threshold` and `STABLE.max_bytes` from wide ranges, so that they
    /// are no longer aligned with each other.
    #[must_use]
    pub fn with_unaligned_limits(self, rng: &mut Rng) -> Self {
        let max_credits = rng.between(4_000, 300_000);
        let stable_max_bytes = rng.between(max_credits / 2, max_credits * 4);
        let frag_size = self.frag_size.min(max_credits / 2);
        let min_threshold = Some(rng.between(1, 95));
        Self { max_credits, stable_max_bytes, frag_size, min_threshold, ..self }
    }

    /// Returns these parameters with small fragments and packets that hold little more than one
    /// fragment (`small`), or with large fragments and packets.
    #[must_use]
    pub fn with_packet_sizes(&self, small: bool) -> Self {
        let (frag_size, max_size) = if small { (1_000, 1_500) } else { (60_000, MAX_SIZE) };
        Self { frag_size, max_size, ..self.clone() }
    }

    /// Returns the stack plan with these parameters.
    #[must_use]
    pub fn plan(&self, nodes: usize) -> StackPlan {
        let mut base = match &self.windows {
            None => self.with_credits(nodes),
            Some(w) => self.with_windows(nodes, w),
        };
        if let Some(window) = self.state_window.filter(|_| base.find("STATE_TRANSFER").is_some()) {
            let state = StateConfig { window: ByteSize(window), ..StateConfig::default() };
            base = base.insert_above("STATE_TRANSFER", state).without("STATE_TRANSFER");
        }
        let transport =
            ["UDP", "TCP", "SHARED_LOOPBACK"].into_iter().find(|t| base.find(t).is_some());
        base.with(transport.unwrap_or("UDP"), "max_size", &self.max_size.to_string())
            .with("FRAG2", "frag_size", &self.frag_size.to_string())
            .with("MERGE3", "min_interval", "2000")
            .with("MERGE3", "max_interval", &millis(MERGE_INTERVAL))
            .with("FD_ALL3", "interval", &millis(HEARTBEAT))
            .with("FD_ALL3", "timeout", &millis(FAILURE_TIMEOUT))
    }

    /// Returns the preset with credit-based flow control, for `nodes` nodes.
    fn with_credits(&self, nodes: usize) -> StackPlan {
        let base = match self.transport {
            Transport::Udp => StackPlan::udp(),
            Transport::Tcp => StackPlan::tcp(transport_addresses(nodes)),
            Transport::InProcess => StackPlan::in_process(),
        };
        let credits = self.max_credits.to_string();
        let mut base = base;
        if self.discard_delivered_msgs {
            base = base.with("NAKACK2", "discard_delivered_msgs", "true");
        }
        for pool in ["MFC", "UFC"] {
            base = base.with(pool, "max_credits", &credits);
            if let Some(percent) = self.min_threshold {
                let share = percent as f64 / 100.0;
                base = base.with(pool, "min_threshold", &share.to_string());
            }
        }
        base.with("STABLE", "max_bytes", &self.stable_max_bytes.to_string()).with(
            "STABLE",
            "desired_avg_gossip",
            &millis(STABLE_INTERVAL),
        )
    }

    /// Returns the preset with NAKACK4 and UNICAST4, with the window capacities `w`.
    fn with_windows(&self, nodes: usize, w: &WindowCapacity) -> StackPlan {
        let mut base = match self.transport {
            Transport::Udp | Transport::InProcess => StackPlan::udp_new(),
            Transport::Tcp => StackPlan::tcp_new(transport_addresses(nodes)),
        };
        for protocol in ["NAKACK4", "UNICAST4"] {
            base = base.with(protocol, "capacity", &w.messages.to_string()).with(
                protocol,
                "capacity_bytes",
                &w.bytes.to_string(),
            );
        }
        base
    }
}

impl Configuration {
    /// Returns the stack that every member runs.
    #[must_use]
    pub fn plan(&self) -> StackPlan {
        let run_spec = &self.run_spec;
        let mut plan = self.stack_params.plan(run_spec.members);
        if run_spec.names && plan.find("TCPPING").is_some() {
            let hosts: Vec<_> = (0..run_spec.members).map(|i| named_endpoint(Host(i))).collect();
            plan = plan.with("TCPPING", "initial_hosts", &hosts.show());
        }
        if run_spec.is_ordered() {
            let uniform = self.stack_params.uniform;
            let sequencer = SequencerConfig { uniform, ..SequencerConfig::default() };
            plan = match run_spec.variants && !self.seed.is_multiple_of(3) {
                true => plan.insert_above("FRAG2", sequencer),
                false => plan.insert_below("FRAG2", sequencer),
            };
        }
        if run_spec.topics {
            plan = plan.with_routes();
        }
        if run_spec.counters {
            plan.protocols.push(CounterConfig::default().into());
        }
        if run_spec.vsync {
            plan = plan.with("GMS", "view_synchrony", "true");
        }
        plan = plan.with("FD_ALL3", "monitors", &self.monitors().to_string());
        if run_spec.variants { self.with_variants(plan) } else { plan }
    }

    /// Returns `FD_ALL3.monitors`.
    fn monitors(&self) -> u16 {
        if self.run_spec.sparse { 1 } else { FdAllConfig::default().monitors }
    }

    /// Replaces FRAG2, FD_ALL3 and FD_SOCK2. The seed selects FRAG3 or FRAG4.
    fn with_variants(&self, mut plan: StackPlan) -> StackPlan {
        let frag_size = ByteSize(self.stack_params.frag_size);
        for config in &mut plan.protocols {
            *config = match config.name() {
                "FRAG2" if self.seed.is_multiple_of(2) => Frag4Config { frag_size }.into(),
                "FRAG2" => Frag3Config { frag_size }.into(),
                "FD_ALL3" => FdAllConfig {
                    timeout: FAILURE_TIMEOUT,
                    interval: HEARTBEAT,
                    timeout_check_interval: HEARTBEAT / 2,
                    monitors: self.monitors(),
                }
                .into(),
                "FD_SOCK2" => FdSockConfig::default().into(),
                _ => continue,
            };
        }
        plan
    }

    /// Validates the stack as a channel would.
    ///
    /// # Errors
    ///
    /// Returns the reasons why the stack cannot be built.
    pub fn validate(&self) -> Result<(), String> {
        let problems = self.plan().validate();
        let errors: Vec<String> =
            problems.iter().filter(|p| !p.is_warning()).map(ToString::to_string).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }
}

fn millis(d: Duration) -> String {
    d.as_millis().to_string()
}
