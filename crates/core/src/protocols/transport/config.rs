//! Transport configuration, with JGroups' attribute names.
//!
//! Socket settings are read by [`Node`](crate::node::Node) and by the driver. The transport
//! protocol itself uses only the size limits and whether IP multicast is enabled.

use crate::attributes;
use crate::stack::net::TransportKind;
use crate::types::attributes::AttrValue;
use crate::types::attributes::ByteSize;
use crate::types::attributes::plain_values;
use crate::types::bind_addr::BindAddr;
use crate::types::secret::{CredentialPath, Secret};
use crate::wire::Version;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use core::time::Duration;

/// The configuration of one of the transports.
#[derive(Clone, Debug, PartialEq, derive_more::From)]
pub enum TransportConfig {
    /// UDP datagrams.
    Udp(UdpConfig),
    /// TCP connections.
    Tcp(TcpConfig),
    /// In-memory delivery between members in the same process, without sockets.
    InProcess(InProcessConfig),
}

impl TransportConfig {
    /// Returns the kind of transport.
    #[must_use]
    pub fn kind(&self) -> TransportKind {
        match self {
            TransportConfig::Udp(_) => TransportKind::Udp,
            TransportConfig::Tcp(_) => TransportKind::Tcp,
            TransportConfig::InProcess(_) => TransportKind::InProcess,
        }
    }

    /// Returns the transport's protocol name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            TransportConfig::Udp(_) => "UDP",
            TransportConfig::Tcp(_) => "TCP",
            TransportConfig::InProcess(_) => "SHARED_LOOPBACK",
        }
    }

    /// Returns the JGroups version whose wire format the transport uses.
    #[must_use]
    pub fn wire_version(&self) -> Version {
        match self {
            TransportConfig::Udp(c) => c.wire_version,
            TransportConfig::Tcp(c) => c.wire_version,
            TransportConfig::InProcess(_) => Version::CURRENT,
        }
    }

    /// Returns the address to advertise instead of the bound one, or the rule that selects it.
    #[must_use]
    pub fn external_addr(&self) -> Option<&BindAddr> {
        match self {
            TransportConfig::Udp(c) => c.external_addr.as_ref(),
            TransportConfig::Tcp(c) => c.external_addr.as_ref(),
            TransportConfig::InProcess(_) => None,
        }
    }

    /// Returns the maximum size of a frame with several messages, in bytes.
    #[must_use]
    pub fn max_size(&self) -> usize {
        let size = match self {
            TransportConfig::Udp(c) => c.max_size,
            TransportConfig::Tcp(c) => c.max_size,
            TransportConfig::InProcess(c) => c.max_size,
        };
        usize::try_from(size.0).unwrap_or(usize::MAX)
    }

    /// Returns whether one packet reaches the whole group. Otherwise a multicast is sent to each
    /// member separately.
    #[must_use]
    pub fn multicasts(&self) -> bool {
        match self {
            TransportConfig::Udp(c) => c.ip_mcast,
            TransportConfig::Tcp(_) => false,
            TransportConfig::InProcess(_) => true,
        }
    }

    /// Returns the maximum packet size in bytes, if the transport has one.
    #[must_use]
    pub fn packet_limit(&self) -> Option<usize> {
        match self {
            TransportConfig::Udp(_) => Some(UdpConfig::MAX_DATAGRAM),
            TransportConfig::Tcp(_) | TransportConfig::InProcess(_) => None,
        }
    }

    /// Returns the size of the largest frame that can be sent and that a member with the same
    /// settings accepts, in bytes.
    #[must_use]
    pub fn frame_limit(&self) -> Option<u64> {
        match self {
            TransportConfig::Tcp(c) => {
                [c.send_queue_bytes.0, c.max_length.0].into_iter().filter(|n| *n > 0).min()
            }
            TransportConfig::Udp(_) | TransportConfig::InProcess(_) => {
                self.packet_limit().map(|n| n as u64)
            }
        }
    }
}

attributes! {
    /// Settings of the UDP transport, which uses IP multicast (JGroups `UDP`).
    pub struct UdpConfig for "UDP" {
        /// The local address to bind to, or a rule that selects it. It is advertised to other
        /// members, so it cannot be a wildcard. Default: chosen by the driver.
        bind_addr: Option<BindAddr> = None,
        /// The unicast port. Default 0: any free port.
        bind_port: u16 = 0,
        /// The number of ports above `bind_port` to try if it is in use. Ignored if `bind_port`
        /// is 0. Default 10.
        port_range: u16 = 10,
        /// The address to advertise instead of the bound one, for use behind NAT, or a rule that
        /// selects it. Default none.
        external_addr: Option<BindAddr> = None,
        /// The port to advertise instead of the bound one. Default 0: the bound port.
        external_port: u16 = 0,
        /// The JGroups version whose wire format this member uses: 5.3 to 5.6, or a release from
        /// 5.3.8 on. All members need the same minor version. Default 5.5.6. Not in JGroups.
        wire_version: Version = Version::CURRENT,
        /// The group's multicast address. Default 239.8.8.8, as in JGroups' udp.xml, or ff0e::8:8:8
        /// if the member binds to an IPv6 address.
        mcast_addr: Option<IpAddr> = None,
        /// The group's multicast port. Default 45588, as in JGroups' udp.xml.
        mcast_port: u16 = 45588,
        /// The time to live of multicast packets, in hops. Default 8.
        ip_ttl: u32 = 8,
        /// Whether to use IP multicast. If false, a multicast is sent to each member separately.
        /// Default true.
        ip_mcast: bool = true,
        /// Requested receive buffer of the unicast socket, in bytes. The OS may grant less. Default
        /// 5 MB.
        ucast_recv_buf_size: ByteSize = ByteSize(5_000_000),
        /// Requested send buffer of the unicast socket, in bytes. Default 1 MB.
        ucast_send_buf_size: ByteSize = ByteSize(1_000_000),
        /// Requested receive buffer of the multicast socket, in bytes. Default 5 MB.
        mcast_recv_buf_size: ByteSize = ByteSize(5_000_000),
        /// Maximum size of a packet that bundles several messages, in bytes (JGroups
        /// `bundler.max_size`). It must exceed the `frag_size` of the fragmentation protocol FRAG2.
        /// Packets are smaller if the path MTU requires it. Default 64000.
        max_size: ByteSize = ByteSize(64_000),
    }
}

impl UdpConfig {
    /// The largest payload of a datagram over IPv4, in bytes.
    pub const MAX_DATAGRAM: usize = 65_507;

    /// Returns the multicast address for a member that binds to `bind`, whose IP version selects
    /// the default. Returns `None` if IP multicast is disabled.
    #[must_use]
    pub fn group(&self, bind: IpAddr) -> Option<SocketAddr> {
        let default = match bind {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::new(239, 8, 8, 8)),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::new(0xff0e, 0, 0, 0, 0, 8, 8, 8)),
        };
        let addr = self.mcast_addr.unwrap_or(default);
        self.ip_mcast.then(|| SocketAddr::new(addr, self.mcast_port))
    }
}

attributes! {
    /// Settings of the TCP transport, which uses one connection per pair of members (JGroups
    /// `TCP`).
    pub struct TcpConfig for "TCP" {
        /// The local address to listen on, or a rule that selects it. It is advertised to other
        /// members, so it cannot be a wildcard. Default: chosen by the driver.
        bind_addr: Option<BindAddr> = None,
        /// The port to listen on; 0 selects any free port. Default 7800.
        bind_port: u16 = 7800,
        /// The number of ports above `bind_port` to try if it is in use. Default 10.
        port_range: u16 = 10,
        /// The address to advertise instead of the bound one, for use behind NAT, or a rule that
        /// selects it. Default none.
        external_addr: Option<BindAddr> = None,
        /// The port to advertise instead of the bound one. Default 0: the bound port.
        external_port: u16 = 0,
        /// The JGroups version whose wire format this member uses: 5.3 to 5.6, or a release from
        /// 5.3.8 on. All members need the same minor version. Default 5.5.6. Not in JGroups.
        wire_version: Version = Version::CURRENT,
        /// The timeout for establishing a connection, in milliseconds. An attempt that follows a
        /// failed one gets 400 ms to 1 s more. Default 300 ms, as in JGroups' tcp.xml.
        sock_conn_timeout: Duration = Duration::from_millis(300),
        /// The timeout for a connecting peer to send its address, in milliseconds. Default 1 s.
        peer_addr_read_timeout: Duration = Duration::from_secs(1),
        /// Whether to disable Nagle's algorithm. Default true (JGroups: false). The bundler already
        /// fills frames, so Nagle's algorithm would only delay the last frame of a turn, by up to
        /// 40 ms if the peer delays its acknowledgements.
        tcp_nodelay: bool = true,
        /// The idle time after which a connection is closed, in milliseconds. Default 0: never.
        conn_expire_time: Duration = Duration::ZERO,
        /// Whether a member is suspected when its connection breaks, which detects crashes without
        /// FD_SOCK2. Default false.
        enable_suspect_events: bool = false,
        /// Requested receive buffer of a connection, in bytes. Default 0: the OS default.
        recv_buf_size: ByteSize = ByteSize(0),
        /// Requested send buffer of a connection, in bytes. Default 0: the OS default.
        send_buf_size: ByteSize = ByteSize(0),
        /// Maximum length of a received frame, in bytes. A longer frame is rejected and its
        /// connection is closed. 0 accepts any length, as JGroups does. Default 64 MB.
        max_length: ByteSize = ByteSize(64_000_000),
        /// Capacity of a connection's send queue, in bytes. When it is full, the newest frames are
        /// dropped, and the reliable protocols retransmit them. Default 32 MB. Not in JGroups,
        /// whose `max_send_queue` counts messages.
        send_queue_bytes: ByteSize = ByteSize(32_000_000),
        /// Maximum size of a packet that bundles several messages, in bytes (JGroups
        /// `bundler.max_size`). Default 64000.
        max_size: ByteSize = ByteSize(64_000),
        /// Whether the connections of the transport and of STATE_SOCK use TLS. Default false.
        tls_enabled as "tls.enabled": bool = false,
        /// The file with this member's private key and certificate chain: PEM, PKCS#12 or JKS. It
        /// is read again when it changes. Required with `tls.enabled`.
        tls_keystore_path as "tls.keystore_path": Option<CredentialPath> = None,
        /// The password of the keystore and of its private key. PEM files have none. Default none.
        tls_keystore_password as "tls.keystore_password": Option<Secret> = None,
        /// The format of the keystore, for JGroups. rgroups detects it from the content. Default
        /// none.
        tls_keystore_type as "tls.keystore_type": Option<String> = None,
        /// The alias of the private key. Default none: the first private key.
        tls_keystore_alias as "tls.keystore_alias": Option<String> = None,
        /// The file with the trusted certificates, of authorities or of members: PEM, PKCS#12 or
        /// JKS. It is read again when it changes. Default none: the keystore.
        tls_truststore_path as "tls.truststore_path": Option<CredentialPath> = None,
        /// The password of the truststore. Default none.
        tls_truststore_password as "tls.truststore_password": Option<Secret> = None,
        /// The format of the truststore, for JGroups. rgroups detects it from the content. Default
        /// none.
        tls_truststore_type as "tls.truststore_type": Option<String> = None,
        /// Whether a connecting peer must present a trusted certificate. With NONE or WANT, any
        /// process can join. Default NONE, as in JGroups.
        tls_client_auth as "tls.client_auth": ClientAuth = ClientAuth::None,
        /// The comma-separated DNS names and URIs, such as SPIFFE IDs, of which a peer's certificate
        /// must have one as a subject alternative name. In `*.shop.test`, the asterisk matches one
        /// label. Requires `tls.client_auth=NEED`. Default none: any name. Not in JGroups.
        tls_allowed_names as "tls.allowed_names": Option<String> = None,
        /// The comma-separated TLS versions. TLSv1.2 and TLSv1.3 are supported, and others are
        /// ignored. Default none: TLSv1.3 only.
        tls_protocols as "tls.protocols": Option<String> = None,
        /// The comma-separated cipher suites of accepted connections, such as
        /// TLS_AES_256_GCM_SHA384. Default none: all suites that rgroups supports.
        tls_cipher_suites as "tls.cipher_suites": Option<String> = None,
    }
}

attributes! {
    /// Settings of the in-process transport (JGroups `SHARED_LOOPBACK`), which connects the members
    /// of one process through a hub: a named in-memory network.
    pub struct InProcessConfig for "SHARED_LOOPBACK" {
        /// The name of the hub. Members with the same hub can reach each other. Default "default".
        hub: String = String::from("default"),
        /// Maximum size of a packet that bundles several messages, in bytes (JGroups
        /// `bundler.max_size`). Default 64000.
        max_size: ByteSize = ByteSize(64_000),
    }
}

impl TcpConfig {
    /// Returns whether `tls.protocols` allows `version`, which is a name such as `TLSv1.2`.
    #[must_use]
    pub fn allows_tls_version(&self, version: &str) -> bool {
        let allowed = self.tls_protocols.as_deref().unwrap_or("TLSv1.3");
        allowed.split(',').any(|name| name.trim() == version)
    }
}

impl AttrValue for Version {
    const KIND: &'static str = "5.3 to 5.6, or a JGroups release from 5.3.8 on, such as 5.4.12";

    fn parse(text: &str) -> Option<Self> {
        let numbers = text.trim().trim_end_matches(".Final").split('.').map(|n| n.parse().ok());
        match numbers.collect::<Option<Vec<u16>>>()?[..] {
            [major, minor] => {
                Version::SUPPORTED.into_iter().find(|v| (v.major(), v.minor()) == (major, minor))
            }
            [major @ ..32, minor @ ..32, micro @ ..64] => {
                Some(Version::new(major, minor, micro)).filter(|v| v.is_supported())
            }
            _ => None,
        }
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

/// Whether the accepting side of a TLS connection requires a certificate (JGroups `TLSClientAuth`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "UPPERCASE", ascii_case_insensitive)]
pub enum ClientAuth {
    /// No certificate is requested.
    None,
    /// A certificate is optional, but must be trusted if there is one.
    Want,
    /// A trusted certificate is required.
    Need,
}

plain_values!(ClientAuth => "NONE, WANT or NEED");
