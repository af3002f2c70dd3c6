//! Builds a node from a [`StackPlan`].

use super::{BareStreams, LinkConfig, Node, NodeEnv, Streams, TransportKind};
use crate::plan::{PlanProblem, StackPlan};
use crate::protocols::transport::{TcpConfig, TransportConfig};
use crate::stack::wire_ids::WireIds;
use alloc::vec::Vec;

impl Node {
    /// Creates a node with the layers of [`StackPlan::build`].
    ///
    /// # Errors
    ///
    /// Returns the errors of an invalid plan.
    pub fn new(plan: &StackPlan, env: NodeEnv) -> Result<Node, Vec<PlanProblem>> {
        let layers = plan.build()?;
        let transport = plan.transport();
        // A custom transport is treated as a datagram transport.
        let kind = transport.as_ref().map_or(TransportKind::Udp, TransportConfig::kind);
        let links = match &transport {
            Some(TransportConfig::Tcp(c)) => LinkConfig::from(c),
            Some(TransportConfig::Udp(_) | TransportConfig::InProcess(_)) | None => {
                LinkConfig::default()
            }
        };
        let mut node =
            Node::from_layers(layers, kind, LinkConfig { wire: plan.wire(), ..links }, env);
        node.stack.inner.group.extension = plan.extension();
        for (owner, listener) in plan.listeners() {
            for streams in node.streams.iter_mut().filter(|s| s.owner == owner) {
                streams.listener = Some(listener);
            }
        }
        let is_bare = |streams: &Streams| streams.listener.is_some_and(|l| l.bare_port.is_some());
        let bare = node.streams.iter().enumerate().filter(|(_, streams)| is_bare(streams));
        node.bare = bare.map(|(index, streams)| BareStreams::new(streams.owner, index)).collect();
        node.streams.retain(|streams| !is_bare(streams));
        node.stack.inner.wire_ids =
            WireIds(plan.changed_ids().map(|(_, default, id)| (default, id)).collect());
        Ok(node)
    }

    /// Sets the decoders of the application's Java classes. Default: none.
    pub fn set_decoders(&mut self, decoders: crate::wire::foreign::Decoders) {
        self.stack.inner.group.decoders = decoders;
    }
}

impl From<&TcpConfig> for LinkConfig {
    fn from(c: &TcpConfig) -> Self {
        // A length of 0 means no limit, as in JGroups.
        let max_frame = match usize::try_from(c.max_length.0) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(n) => n,
        };
        LinkConfig {
            max_send_queue: usize::try_from(c.send_queue_bytes.0).unwrap_or(usize::MAX),
            max_frame,
            handshake_timeout: c.peer_addr_read_timeout,
            connect_timeout: c.sock_conn_timeout,
            idle_timeout: c.conn_expire_time,
            ..LinkConfig::default()
        }
    }
}
