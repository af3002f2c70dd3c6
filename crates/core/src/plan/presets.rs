//! Preset plans: JGroups 5.5.6's udp.xml and tcp.xml, their variants with bounded windows instead
//! of credits (udp-new.xml, tcp-new.xml), and an in-process stack.
//!
//! Attributes that the files omit have the protocols' defaults. Every preset includes RSVP, which
//! causes no traffic unless it is used.

use super::{ProtocolConfig, StackPlan};
use crate::Endpoint;
use crate::protocols::barrier::BarrierConfig;
use crate::protocols::discovery::{LocalPingConfig, MpingConfig, PingConfig, TcpPingConfig};
use crate::protocols::failure::{FdAll3Config, FdSock2Config, VerifySuspect2Config};
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::frag::Frag2Config;
use crate::protocols::gms::GmsConfig;
use crate::protocols::merge3::Merge3Config;
use crate::protocols::reliable::{Nakack2Config, Nakack4Config, Unicast3Config, Unicast4Config};
use crate::protocols::rsvp::RsvpConfig;
use crate::protocols::stable::StableConfig;
use crate::protocols::state::StateTransferConfig;
use crate::protocols::transport::{InProcessConfig, TcpConfig, UdpConfig};
use crate::types::attributes::ByteSize;
use alloc::vec::Vec;
use core::time::Duration;

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

impl StackPlan {
    /// Returns the UDP stack with IP multicast (JGroups' udp.xml).
    #[must_use]
    pub fn udp() -> Self {
        let discovery = PingConfig { join_wait: Preset::UDP.join_timeout, ..PingConfig::default() };
        Preset::UDP.plan_with(UdpConfig::default(), discovery)
    }

    /// Like [`StackPlan::udp`], but with NAKACK4 and UNICAST4, whose windows replace STABLE and
    /// flow control (JGroups' udp-new.xml).
    #[must_use]
    pub fn udp_new() -> Self {
        let new = Preset::UDP_NEW;
        let discovery = PingConfig { join_wait: new.join_timeout, ..PingConfig::default() };
        new.plan_with(UdpConfig::default(), discovery)
    }

    /// Returns the TCP stack, which discovers members through `initial_hosts` (JGroups' tcp.xml).
    #[must_use]
    pub fn tcp(initial_hosts: impl IntoIterator<Item: Into<Endpoint>>) -> Self {
        Preset::TCP.tcp_plan(initial_hosts)
    }

    /// Like [`StackPlan::tcp`], but with NAKACK4 and UNICAST4, whose windows replace STABLE and
    /// flow control (JGroups' tcp-new.xml).
    #[must_use]
    pub fn tcp_new(initial_hosts: impl IntoIterator<Item: Into<Endpoint>>) -> Self {
        Preset::TCP_NEW.tcp_plan(initial_hosts)
    }

    /// Like [`StackPlan::tcp`], but discovers members by multicast (MPING). It needs no list of ports, so it
    /// uses all 100 that precede those of FD_SOCK2.
    #[must_use]
    pub fn tcp_mping() -> Self {
        let join_wait = Preset::TCP.join_timeout;
        let discovery = MpingConfig { join_wait, ..MpingConfig::default() };
        Preset::TCP.plan_with(TcpConfig { port_range: 99, ..TcpConfig::default() }, discovery)
    }

    /// Returns the stack for members in one process. It is like [`StackPlan::udp`], but uses an
    /// in-memory hub instead of a network, and omits FD_SOCK2 because a hub has no connections.
    #[must_use]
    pub fn in_process() -> Self {
        let join_wait = Preset::UDP.join_timeout;
        Preset::UDP
            .plan_with(InProcessConfig::default(), LocalPingConfig { join_wait })
            .without("FD_SOCK2")
    }
}

/// The settings that differ between JGroups' stack files, for the protocols above discovery.
struct Preset {
    /// Whether the transport has true multicast. If so, MERGE3 multicasts to reach members of other
    /// views, and NAKACK2 multicasts its retransmissions to reach all members that miss a message.
    multicast: bool,
    /// GMS.join_timeout, which is also the duration of discovery.
    join_timeout: Duration,
    /// NAKACK2.xmit_interval, or NAKACK4's.
    multicast_xmit_interval: Duration,
    in_flight_limit: InFlightLimit,
}

/// The mechanism that bounds the messages in flight.
enum InFlightLimit {
    /// MFC.max_credits and UFC.max_credits, in bytes. STABLE purges the windows.
    Credits(u64),
    /// NAKACK4.capacity, in messages; UNICAST4 has its default.
    Windows(u32),
}

impl Preset {
    const UDP: Preset = Preset {
        multicast: true,
        join_timeout: ms(1_000),
        multicast_xmit_interval: ms(500),
        in_flight_limit: InFlightLimit::Credits(4_000_000),
    };

    const TCP: Preset = Preset {
        multicast: false,
        join_timeout: ms(2_000),
        multicast_xmit_interval: ms(1_000),
        in_flight_limit: InFlightLimit::Credits(2_000_000),
    };

    const UDP_NEW: Preset = Preset { in_flight_limit: InFlightLimit::Windows(6_000), ..Self::UDP };

    const TCP_NEW: Preset = Preset {
        join_timeout: ms(1_000),
        in_flight_limit: InFlightLimit::Windows(8_192),
        ..Self::TCP
    };

    /// STABLE.max_bytes, in bytes.
    const STABLE_BYTES: u64 = 4_000_000;
    /// GMS.max_held_bytes in stacks without credits, in bytes.
    const HELD_BYTES: u64 = 4_000_000;

    /// Returns the plan of this preset over the given transport and discovery protocol.
    fn plan_with(
        &self,
        transport: impl Into<ProtocolConfig>,
        discovery: impl Into<ProtocolConfig>,
    ) -> StackPlan {
        let mut protocols: Vec<ProtocolConfig> = [transport.into(), discovery.into()].into();
        protocols.extend(self.detection());
        match self.in_flight_limit {
            InFlightLimit::Credits(max) => {
                protocols.extend(self.stability_based_protocols(max));
                protocols.push(self.membership(max));
                protocols.extend(Self::credits(max));
            }
            InFlightLimit::Windows(capacity) => {
                protocols.extend(self.ack_based_protocols(capacity));
                protocols.push(self.membership(Self::HELD_BYTES));
            }
        }
        protocols.push(Frag2Config { frag_size: ByteSize(60_000) }.into());
        protocols.push(RsvpConfig::default().into());
        protocols.push(StateTransferConfig::default().into());
        StackPlan::new(protocols)
    }

    fn tcp_plan(&self, initial_hosts: impl IntoIterator<Item: Into<Endpoint>>) -> StackPlan {
        let discovery = TcpPingConfig {
            initial_hosts: initial_hosts.into_iter().map(Into::into).collect(),
            join_wait: self.join_timeout,
            ..TcpPingConfig::default()
        };
        // JGroups' 11 ports would be too few for a pool of workers on one host.
        self.plan_with(TcpConfig { port_range: 63, ..TcpConfig::default() }, discovery)
    }

    /// Returns the protocols for merge and failure detection, and BARRIER.
    fn detection(&self) -> [ProtocolConfig; 5] {
        [
            Merge3Config {
                min_interval: ms(10_000),
                max_interval: ms(30_000),
                multicast: self.multicast,
                ..Merge3Config::default()
            }
            .into(),
            FdSock2Config::default().into(),
            // Shorter than in JGroups' files: with verification, a partition is detected within 9 s,
            // and a pause of 5 s excludes no member.
            FdAll3Config { interval: ms(1_000), timeout: ms(6_500), ..FdAll3Config::default() }
                .into(),
            VerifySuspect2Config { timeout: ms(1_500), ..VerifySuspect2Config::default() }.into(),
            BarrierConfig::default().into(),
        ]
    }

    /// Returns NAKACK2, UNICAST3 and STABLE.
    fn stability_based_protocols(&self, max_credits: u64) -> [ProtocolConfig; 3] {
        [
            Nakack2Config {
                xmit_interval: self.multicast_xmit_interval,
                use_mcast_xmit: self.multicast,
                retain_limit: ByteSize(2 * Self::STABLE_BYTES + max_credits),
                ..Nakack2Config::default()
            }
            .into(),
            Unicast3Config { xmit_interval: ms(500), ..Unicast3Config::default() }.into(),
            StableConfig {
                desired_avg_gossip: ms(50_000),
                max_bytes: ByteSize(Self::STABLE_BYTES),
            }
            .into(),
        ]
    }

    /// Returns NAKACK4 and UNICAST4.
    fn ack_based_protocols(&self, capacity: u32) -> [ProtocolConfig; 2] {
        [
            Nakack4Config {
                capacity,
                xmit_interval: self.multicast_xmit_interval,
                use_mcast_xmit: self.multicast,
                ..Nakack4Config::default()
            }
            .into(),
            Unicast4Config::default().into(),
        ]
    }

    fn membership(&self, max_held_bytes: u64) -> ProtocolConfig {
        GmsConfig {
            join_timeout: self.join_timeout,
            max_held_bytes: ByteSize(max_held_bytes),
            ..GmsConfig::default()
        }
        .into()
    }

    fn credits(max_credits: u64) -> [ProtocolConfig; 2] {
        let (max_credits, min_threshold) = (ByteSize(max_credits), Some(0.4));
        [
            MfcConfig { max_credits, min_threshold, ..MfcConfig::default() }.into(),
            UfcConfig { max_credits, min_threshold, ..UfcConfig::default() }.into(),
        ]
    }
}
