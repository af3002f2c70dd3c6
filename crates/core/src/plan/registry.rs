//! The protocols that a stack file can name.
//!
//! The factories of the built-in protocols also declare their
//! [capability bits](crate::types::capabilities), discovery providers and TCP listeners.

use super::{ProtocolConfig, ProtocolFactory};
use crate::Protocol;
use crate::protocols::barrier::{Barrier, BarrierConfig};
use crate::protocols::compress::{Compress, CompressConfig};
use crate::protocols::datagram::{Datagram, DatagramConfig};
use crate::protocols::discovery::{
    Discovery, LocalPingConfig, MpingConfig, PingConfig, TcpPingConfig,
};
use crate::protocols::failure::{
    FdAll3, FdAll3Config, FdAllConfig, FdSock2, FdSock2Config, FdSockConfig, VerifySuspect2,
    VerifySuspect2Config, VerifySuspectConfig,
};
use crate::protocols::faults::{
    Delay, DelayConfig, Discard, DiscardConfig, Drop, DropConfig, Dupl, DuplConfig, Shuffle,
    ShuffleConfig,
};
use crate::protocols::flow::{FlowControl, MfcConfig, UfcConfig};
use crate::protocols::fork::{Fork, ForkConfig};
use crate::protocols::frag::{Frag2, Frag2Config, Frag3Config, Frag4Config};
use crate::protocols::gms::{Gms, GmsConfig};
use crate::protocols::merge3::{Merge3, Merge3Config};
use crate::protocols::reliable::{
    Nakack2Config, Nakack4Config, ReliableMulticast, ReliableUnicast, Unicast3Config,
    Unicast4Config,
};
use crate::protocols::routes::{Routes, RoutesConfig};
use crate::protocols::rsvp::{Rsvp, RsvpConfig};
use crate::protocols::sequencer::{Sequencer, SequencerConfig};
use crate::protocols::stable::{Stable, StableConfig};
use crate::protocols::state::{StateConfig, StateSockConfig, StateTransfer, StateTransferConfig};
use crate::protocols::transport::{InProcessConfig, TcpConfig, Transport, UdpConfig};
#[cfg(feature = "jgroups-objects")]
use crate::services::counter::{Counter, CounterConfig};
use crate::stack::net::Listener;
use crate::stack::provider::DiscoveryProvider;
use crate::types::capabilities;
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The default configuration of every known protocol. [`Registry::default`] has the built-in ones.
#[derive(Clone, Debug)]
pub struct Registry(Vec<ProtocolConfig>);

impl Registry {
    /// Adds a protocol with these default attributes, replacing one of the same name.
    pub fn register(&mut self, defaults: impl Into<ProtocolConfig>) {
        let defaults = defaults.into();
        self.0.retain(|known| !known.name().eq_ignore_ascii_case(defaults.name()));
        self.0.push(defaults);
    }

    /// Returns the default configuration of a protocol. The name is case-insensitive.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<ProtocolConfig> {
        self.0.iter().find(|known| known.name().eq_ignore_ascii_case(name)).cloned()
    }

    /// Returns the default configurations, in the order of registration.
    pub fn iter(&self) -> impl Iterator<Item = &ProtocolConfig> {
        self.0.iter()
    }
}

/// Implements [`ProtocolFactory`] for each configuration and registers it. The braces after an entry
/// hold further methods of the trait. The constructor is `new`, unless another follows the type.
macro_rules! built_in {
    (@constructor $protocol:ident) => { $protocol::new };
    (@constructor $protocol:ident $constructor:ident) => { $protocol::$constructor };
    ($($config:ident => $protocol:ident $(:: $constructor:ident)? $({ $($method:tt)* })?,)*) => {
        $(impl ProtocolFactory for $config {
            fn build(&self) -> Box<dyn Protocol> {
                Box::new(built_in!(@constructor $protocol $($constructor)?)(self.clone()))
            }

            $($($method)*)?
        })*

        impl Default for Registry {
            fn default() -> Self {
                Self([$($config::default().into(),)*].into())
            }
        }
    };
}

/// Not in the default registry: the simulator always enables this feature, and that must not add
/// COUNTER to the protocols of an application that uses it.
#[cfg(feature = "jgroups-objects")]
impl ProtocolFactory for CounterConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(Counter::new(self.clone()))
    }
}

/// Not in the default registry, because the layer is useless without the store above the stack.
impl ProtocolFactory for DatagramConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(Datagram::default())
    }

    fn capabilities(&self) -> u32 {
        capabilities::STORE | if self.replica { capabilities::STORE_REPLICA } else { 0 }
    }
}

/// Not in the default registry, because [`StackPlan::with_routes`](super::StackPlan::with_routes) knows its
/// position and its settings.
impl ProtocolFactory for RoutesConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(Routes::new(self.clone()))
    }

    fn capabilities(&self) -> u32 {
        capabilities::DIRECT_ROUTES
    }
}

built_in! {
    UdpConfig => Transport,
    TcpConfig => Transport,
    InProcessConfig => Transport,
    PingConfig => Discovery,
    MpingConfig => Discovery,
    TcpPingConfig => Discovery {
        fn provider(&self) -> Option<Box<dyn DiscoveryProvider>> {
            self.resolver()
        }
    },
    LocalPingConfig => Discovery,
    Merge3Config => Merge3,
    FdSock2Config => FdSock2 {
        fn listener(&self) -> Option<Listener> {
            Some(self.monitor_ports())
        }
    },
    FdSockConfig => FdSock2::with_announced_ports {
        fn listener(&self) -> Option<Listener> {
            Some(Listener::bare(self.start_port, self.port_range))
        }
    },
    FdAll3Config => FdAll3,
    FdAllConfig => FdAll3,
    VerifySuspect2Config => VerifySuspect2 {
        fn capabilities(&self) -> u32 {
            capabilities::INDIRECT_PROBES
        }
    },
    VerifySuspectConfig => VerifySuspect2 {
        fn capabilities(&self) -> u32 {
            capabilities::INDIRECT_PROBES
        }
    },
    BarrierConfig => Barrier,
    Nakack2Config => ReliableMulticast {
        fn capabilities(&self) -> u32 {
            if self.discard_delivered_msgs { 0 } else { capabilities::TAIL_REPAIR }
        }
    },
    Nakack4Config => ReliableMulticast,
    Unicast3Config => ReliableUnicast,
    Unicast4Config => ReliableUnicast,
    StableConfig => Stable {
        fn capabilities(&self) -> u32 {
            capabilities::REFERENCE_DIGESTS
        }
    },
    GmsConfig => Gms,
    MfcConfig => FlowControl {
        fn capabilities(&self) -> u32 {
            self.slow_member.capabilities()
        }
    },
    UfcConfig => FlowControl {
        fn capabilities(&self) -> u32 {
            self.slow_member.capabilities()
        }
    },
    SequencerConfig => Sequencer,
    Frag2Config => Frag2,
    Frag3Config => Frag2,
    Frag4Config => Frag2,
    CompressConfig => Compress,
    ForkConfig => Fork,
    RsvpConfig => Rsvp {
        fn capabilities(&self) -> u32 {
            capabilities::FLUSH
        }
    },
    StateTransferConfig => StateTransfer,
    StateConfig => StateTransfer,
    StateSockConfig => StateTransfer,
    DiscardConfig => Discard,
    DelayConfig => Delay,
    DropConfig => Drop,
    DuplConfig => Dupl,
    ShuffleConfig => Shuffle,
}
