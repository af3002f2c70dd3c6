//! Describes, validates and builds stacks.
//!
//! A plan is plain data. It can be modified by JGroups attribute names ([`StackPlan::set`]),
//! validated ([`StackPlan::validate`], which reports all problems at once) and built.
//!
//! The admission layer and the RPC correlator are not listed in a plan; they are added on top of
//! every stack that has membership. The settings of the admission layer use the protocol name
//! ADMISSION.

mod checks;
mod config;
mod diag;
mod identity;
mod ids;
mod presets;
mod problem;
mod registry;
mod tier;

pub use config::{ProtocolConfig, ProtocolFactory};
pub use diag::{DiagConfig, PREFIX as DIAG_PREFIX};
pub use problem::{PlanProblem, Setting};
pub use registry::Registry;
pub use tier::Tier;

use crate::protocols::admission::{Admission, AdmissionConfig};
use crate::protocols::datagram::DatagramConfig;
use crate::protocols::discovery::MpingConfig;
use crate::protocols::failure::{FdAll3Config, FdAllConfig};
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::gms::GmsConfig;
use crate::protocols::observer::{self, Observer};
use crate::protocols::reliable::Nakack2Config;
use crate::protocols::routes::RoutesConfig;
use crate::protocols::sequencer::SequencerConfig;
use crate::protocols::stable::StableConfig;
use crate::protocols::transport::TransportConfig;
use crate::services::rpc::Correlator;
use crate::stack::net::Listener;
use crate::stack::provider::DiscoveryProvider;
use crate::types::attributes::AttrError;
use crate::types::attributes::{Attributes, ByteSize, nearest};
use crate::types::capabilities;
use crate::types::metadata::Metadata;
use crate::wire::{Context, ProtId};
use crate::{Facility, Protocol};
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// The smallest `port_range` in which observers leave enough ports to the members of their host.
const MIN_SHARED_PORT_RANGE: u16 = 10;

/// The description of a stack: its protocols, bottom first, with their configurations.
#[derive(Clone, Debug, Default)]
pub struct StackPlan {
    /// The protocols, bottom first.
    pub protocols: Vec<ProtocolConfig>,
    /// The settings of the admission layer, which is added above the protocols.
    pub admission: AdmissionConfig,
    /// The settings of the diagnostics handler. They are attributes of the transport, named
    /// `diag.enabled` and so on.
    pub diag: DiagConfig,

    /// The key-value pairs that every view shows for a member with this plan. Default: none.
    pub metadata: Metadata,
    /// Modifications that failed. [`StackPlan::validate`] reports them with the other problems.
    failed_edits: Vec<PlanProblem>,
}

impl StackPlan {
    /// Creates a plan of these protocols, bottom first.
    #[must_use]
    pub fn new(protocols: impl IntoIterator<Item = ProtocolConfig>) -> Self {
        Self { protocols: protocols.into_iter().collect(), ..Self::default() }
    }

    /// Returns the configuration of a protocol. The name is case-insensitive.
    #[must_use]
    pub fn find(&self, protocol: &str) -> Option<&ProtocolConfig> {
        self.protocols.iter().find(|p| p.name().eq_ignore_ascii_case(protocol))
    }

    /// Like [`StackPlan::find`], but returns a mutable reference.
    pub fn find_mut(&mut self, protocol: &str) -> Option<&mut ProtocolConfig> {
        self.protocols.iter_mut().find(|p| p.name().eq_ignore_ascii_case(protocol))
    }

    /// Returns the configuration of type `F`, if the plan has that protocol.
    #[must_use]
    pub fn config<F: ProtocolFactory>(&self) -> Option<&F> {
        self.protocols.iter().find_map(ProtocolConfig::get)
    }

    /// Returns the name of the fragmentation protocol, or FRAG2 if the plan has none.
    #[must_use]
    pub fn fragmentation(&self) -> &'static str {
        self.first_of(&["FRAG2", "FRAG3", "FRAG4"])
    }

    /// Inserts `config` at the lowest position at which messages are complete and in their final
    /// order: above membership, flow control, total order and fragmentation.
    #[must_use]
    pub fn insert_above_delivery(mut self, config: impl Into<ProtocolConfig>) -> Self {
        let at = self.end_of_delivery();
        self.protocols.insert(at, config.into());
        self
    }

    /// Inserts DATAGRAM directly below the reliable unicast layer, or replaces its configuration if
    /// the plan has it already.
    #[must_use]
    pub fn with_datagrams(self, config: DatagramConfig) -> Self {
        if self.config::<DatagramConfig>().is_some() {
            return self.replace(config);
        }
        let unicast = self.first_of(&["UNICAST3", "UNICAST4"]);
        self.insert_below(unicast, config)
    }

    /// Returns the index after the last protocol for membership, flow control, total order or fragmentation.
    fn end_of_delivery(&self) -> usize {
        let lower = [
            Facility::Membership,
            Facility::MulticastCredits,
            Facility::UnicastCredits,
            Facility::TotalOrder,
            Facility::Fragmentation,
        ];
        let is_lower =
            |p: &ProtocolConfig| p.build().spec().provides.iter().any(|f| lower.contains(f));
        self.protocols.iter().rposition(is_lower).map_or(self.protocols.len(), |i| i + 1)
    }

    /// Inserts ROUTES, with the credit and the `slow_member` policies of flow control. It lies
    /// directly [above delivery](StackPlan::insert_above_delivery), or above a COMPRESS that
    /// precedes RSVP. Does nothing if the plan has it already, or has no membership or reliable
    /// unicast.
    #[must_use]
    pub fn with_routes(mut self) -> Self {
        let provides =
            |facility| self.protocols.iter().any(|p| p.build().spec().provides.contains(&facility));
        if self.config::<RoutesConfig>().is_some()
            || !provides(Facility::Membership)
            || !provides(Facility::ReliableUnicast)
        {
            return self;
        }
        let config = RoutesConfig::of(self.config::<MfcConfig>(), self.config::<UfcConfig>());
        // ROUTES must be able to read the route of a message.
        let compress = self.position("COMPRESS").filter(|_| !self.is_below("RSVP", "COMPRESS"));
        let at = self.end_of_delivery().max(compress.map_or(0, |at| at + 1));
        self.protocols.insert(at, config.into());
        self
    }

    /// Returns whether direct topics keep all guarantees that this stack gives to multicasts, apart from the
    /// agreement on a crashed sender's last messages.
    #[must_use]
    pub fn suits_direct_topics(&self) -> bool {
        let is_synchronous = self.config::<GmsConfig>().is_some_and(|c| c.view_synchrony)
            || self.config::<SequencerConfig>().is_some();
        self.config::<RoutesConfig>().is_some()
            && !is_synchronous
            && !self.is_below("RSVP", "ROUTES")
    }

    /// Returns the name of the protocol that sends heartbeats, or FD_ALL3 if the plan has none.
    #[must_use]
    pub fn heartbeats(&self) -> &'static str {
        self.first_of(&["FD_ALL3", "FD_ALL"])
    }

    /// Returns the first of `variants` that the plan has, or else the first of them.
    fn first_of(&self, variants: &[&'static str]) -> &'static str {
        variants.iter().find(|name| self.find(name).is_some()).unwrap_or(&variants[0])
    }

    /// Returns whether the plan has both protocols, in this order.
    fn is_below(&self, lower: &str, upper: &str) -> bool {
        self.position(lower).zip(self.position(upper)).is_some_and(|(lower, upper)| lower < upper)
    }

    /// Returns how long a connection of this listener may go without an acknowledgement from the
    /// peer's host before the driver closes it.
    ///
    /// A transport connection is replaced before FD_ALL3 suspects the peer. The end of a monitor
    /// connection causes a suspicion, so it is given longer than FD_ALL3's timeout.
    #[must_use]
    pub fn dead_connection_timeout(&self, is_transport: bool) -> crate::Duration {
        let timeout = self.config::<FdAll3Config>().map(|c| c.timeout);
        let timeout = timeout.or(self.config::<FdAllConfig>().map(|c| c.timeout));
        let timeout = timeout.unwrap_or(FdAll3Config::default().timeout);
        let timeout = if is_transport { timeout / 4 * 3 } else { timeout.saturating_mul(2) };
        // Shorter timeouts would expire during ordinary TCP retransmissions.
        timeout.clamp(crate::Duration::from_secs(2), crate::Duration::from_secs(600))
    }

    /// Returns the listeners that a driver must bind, by protocol id.
    pub fn listeners(&self) -> impl Iterator<Item = (ProtId, Listener)> {
        self.protocols
            .iter()
            .filter_map(|p| p.listener().and_then(|l| Some((p.build().spec().id?, l))))
    }

    /// Creates the discovery providers that a driver must run, by protocol id.
    pub fn providers(&self) -> impl Iterator<Item = (ProtId, Box<dyn DiscoveryProvider>)> {
        self.protocols
            .iter()
            .map(|p| self.with_derived_defaults(p))
            .filter_map(|p| p.provider().and_then(|d| Some((p.build().spec().id?, d))))
    }

    /// Returns the configuration of the transport, if the plan has one.
    #[must_use]
    pub fn transport(&self) -> Option<TransportConfig> {
        self.protocols.iter().find_map(ProtocolConfig::transport)
    }

    /// Returns the wire format that the transport's `wire_version` selects.
    #[must_use]
    pub fn wire(&self) -> Context {
        self.transport().map(|t| Context { version: t.wire_version() }).unwrap_or_default()
    }

    /// Returns the settings of a protocol or of the admission layer. The name is case-insensitive.
    #[must_use]
    pub fn settings(&self, protocol: &str) -> Option<&dyn Attributes> {
        if protocol.eq_ignore_ascii_case(self.admission.protocol()) {
            return Some(&self.admission);
        }
        Some(&**self.find(protocol)?)
    }

    /// Returns the attribute name without its prefix, if `protocol` is the transport and
    /// `attribute` belongs to the diagnostics handler.
    fn diag_attribute<'a>(&self, protocol: &str, attribute: &'a str) -> Option<&'a str> {
        let transport = self.find(protocol).is_some_and(|p| p.transport().is_some());
        attribute.strip_prefix(DIAG_PREFIX).filter(|_| transport)
    }

    /// Returns the capability bits for the UUID of a member with this stack; see
    /// [`crate::types::capabilities`].
    #[must_use]
    pub fn capabilities(&self) -> u32 {
        let all =
            self.protocols.iter().fold(self.signature_bits(), |all, p| all | p.capabilities());
        // Total order implies view synchrony, because all members must install a view at the same
        // position in the sequence of ordered messages.
        let wanted = self.config::<GmsConfig>().is_some_and(|c| c.view_synchrony)
            || self.config::<SequencerConfig>().is_some();
        let retains_messages = all & capabilities::TAIL_REPAIR != 0;
        if wanted && retains_messages { all | capabilities::VIEW_SYNCHRONY } else { all }
    }

    /// Returns the value of an attribute as text.
    pub fn get(&self, protocol: &str, attribute: &str) -> Result<String, PlanProblem> {
        if let Some(id) =
            self.find(protocol).filter(|p| p.is_id(attribute)).and_then(ProtocolConfig::id)
        {
            return Ok(alloc::format!("{}", id.0));
        }
        let (settings, name): (&dyn Attributes, _) = match self.diag_attribute(protocol, attribute)
        {
            Some(name) => (&self.diag, name),
            None => {
                (self.settings(protocol).ok_or_else(|| self.no_such_protocol(protocol))?, attribute)
            }
        };
        settings.show(name).ok_or_else(|| PlanProblem::Attribute {
            protocol: settings.protocol(),
            error: AttrError::unknown(name, settings.list()),
        })
    }

    /// Sets an attribute from text.
    pub fn set(&mut self, protocol: &str, attribute: &str, value: &str) -> Result<(), PlanProblem> {
        let (protocol, result) = if let Some(name) = self.diag_attribute(protocol, attribute) {
            (self.diag.protocol(), self.diag.set(name, value))
        } else if protocol.eq_ignore_ascii_case(self.admission.protocol()) {
            (self.admission.protocol(), self.admission.set(attribute, value))
        } else {
            match self.find_mut(protocol) {
                Some(config) if config.is_id(attribute) => (config.name(), config.set_id(value)),
                Some(config) => (config.name(), config.set(attribute, value)),
                None => return Err(self.no_such_protocol(protocol)),
            }
        };
        result.map_err(|error| PlanProblem::Attribute { protocol, error })
    }

    /// Sets an attribute. An error is reported later by [`StackPlan::validate`].
    #[must_use]
    pub fn with(mut self, protocol: &str, attribute: &str, value: &str) -> Self {
        if let Err(problem) = self.set(protocol, attribute, value) {
            self.failed_edits.push(problem);
        }
        self
    }

    /// Records a failed modification, which [`StackPlan::validate`] reports.
    pub fn reject(&mut self, problem: PlanProblem) {
        self.failed_edits.push(problem);
    }

    /// Replaces the configuration of the protocol with the same name.
    #[must_use]
    pub fn replace(mut self, config: impl Into<ProtocolConfig>) -> Self {
        let config = config.into();
        match self.find_mut(config.name()) {
            Some(old) => *old = config,
            None => self.failed_edits.push(self.no_such_protocol(config.name())),
        }
        self
    }

    /// Removes a protocol.
    #[must_use]
    pub fn without(mut self, protocol: &str) -> Self {
        match self.position(protocol) {
            Some(i) => drop(self.protocols.remove(i)),
            None => self.failed_edits.push(self.no_such_protocol(protocol)),
        }
        self
    }

    /// Inserts `config` directly above `protocol`.
    #[must_use]
    pub fn insert_above(mut self, protocol: &str, config: impl Into<ProtocolConfig>) -> Self {
        match self.position(protocol) {
            Some(i) => self.protocols.insert(i + 1, config.into()),
            None => self.failed_edits.push(self.no_such_protocol(protocol)),
        }
        self
    }

    /// Inserts `config` directly below `protocol`.
    #[must_use]
    pub fn insert_below(mut self, protocol: &str, config: impl Into<ProtocolConfig>) -> Self {
        match self.position(protocol) {
            Some(i) => self.protocols.insert(i, config.into()),
            None => self.failed_edits.push(self.no_such_protocol(protocol)),
        }
        self
    }

    /// Returns the plan of an [observer] of groups that use this plan: the
    /// protocols up to discovery, and the observer layer. Its transport binds to an ephemeral port,
    /// so that it never occupies the port of a member.
    ///
    /// With MPING, members respond by connecting to the observer, and a firewall may admit only the transport's
    /// ports. The observer then uses the upper half of these, if there are enough to spare.
    pub fn for_observer(&self) -> Self {
        let spec = |p: &ProtocolConfig| p.build().spec();
        let last =
            self.protocols.iter().rposition(|p| spec(p).provides.contains(&Facility::Discovery));
        let lower = self.protocols.iter().take(last.map_or(1, |last| last + 1));
        let kept = lower.filter(|p| spec(p).needs_above.is_empty());
        let kept = kept.map(|p| self.with_derived_defaults(p));
        let top = ProtocolConfig::custom(observer::SERVICE.0, Observer::default);
        let plan = Self::new(kept.chain([top]));
        match self.transport() {
            Some(TransportConfig::Tcp(tcp))
                if self.config::<MpingConfig>().is_some()
                    && tcp.bind_port != 0
                    && tcp.port_range >= MIN_SHARED_PORT_RANGE =>
            {
                let skipped = tcp.port_range / 2;
                plan.with("TCP", "bind_port", &tcp.bind_port.saturating_add(skipped).to_string())
                    .with("TCP", "port_range", &(tcp.port_range - skipped).to_string())
                    .with("TCP", "external_port", "0")
            }
            Some(t @ (TransportConfig::Udp(_) | TransportConfig::Tcp(_))) => {
                plan.with(t.name(), "bind_port", "0").with(t.name(), "external_port", "0")
            }
            Some(TransportConfig::InProcess(_)) | None => plan,
        }
    }

    /// Returns all errors and warnings.
    #[must_use]
    pub fn validate(&self) -> Vec<PlanProblem> {
        let mut problems = self.failed_edits.clone();
        checks::check(self, &mut problems);
        problems
    }

    /// Builds the layers, bottom first. A stack with membership also gets the admission layer and
    /// the RPC correlator on top.
    ///
    /// # Errors
    ///
    /// Returns the errors found by [`StackPlan::validate`] or [`ProtocolFactory::open`].
    /// Warnings do not prevent the build.
    pub fn build(&self) -> Result<Vec<Box<dyn Protocol>>, Vec<PlanProblem>> {
        let errors: Vec<PlanProblem> =
            self.validate().into_iter().filter(|p| !p.is_warning()).collect();
        if !errors.is_empty() {
            return Err(errors);
        }
        let opened = self.protocols.iter().map(|p| self.with_derived_defaults(p).open());
        let mut layers = opened
            .collect::<Result<Vec<_>, _>>()
            .map_err(|what| Vec::from([PlanProblem::error(&[], what)]))?;
        // Without membership there is no view to send to, and the plan's top layer receives the
        // application's commands.
        if layers.iter().any(|l| l.spec().provides.contains(&Facility::Membership)) {
            layers.push(Box::new(Admission::new(self.admission.clone())));
            layers.push(Box::new(Correlator::default()));
        }
        Ok(layers)
    }

    /// Returns `config` with the defaults that depend on other protocols filled in.
    fn with_derived_defaults(&self, config: &ProtocolConfig) -> ProtocolConfig {
        match config.get::<Nakack2Config>() {
            Some(c) if c.own_limit.0 == 0 => {
                let own_limit = ByteSize(self.own_limit());
                Nakack2Config { own_limit, ..c.clone() }.into()
            }
            _ => {
                let mut config = config.clone();
                config.derive(self);
                config
            }
        }
    }

    /// Returns the limit, in bytes, on this member's multicasts that are not stable yet. The limit
    /// allows for the data of three STABLE rounds (one complete, one in progress and one lost),
    /// plus twice the multicast credit for data in flight. Returns 0, for no limit, if
    /// `STABLE.max_bytes` is 0 or the plan has no STABLE.
    fn own_limit(&self) -> u64 {
        let round = self.config::<StableConfig>().map_or(0, |c| c.max_bytes.0);
        let credits = self.config::<MfcConfig>().map_or(0, |c| c.max_credits.0);
        match round {
            0 => 0,
            _ => round.saturating_mul(3).saturating_add(credits.saturating_mul(2)),
        }
    }

    fn position(&self, protocol: &str) -> Option<usize> {
        self.protocols.iter().position(|p| p.name().eq_ignore_ascii_case(protocol))
    }

    fn no_such_protocol(&self, protocol: &str) -> PlanProblem {
        let names = self.protocols.iter().map(ProtocolConfig::name);
        PlanProblem::NoSuchProtocol { name: protocol.into(), nearest: nearest(protocol, names) }
    }
}

#[cfg(test)]
mod tests;
