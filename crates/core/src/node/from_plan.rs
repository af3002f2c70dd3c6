//! Builds a node from a [`StackPlan`].
//!
//! A *node* is one member's protocol stack together with its codecs and connection handling; it
//! performs no I/O. A *plan* (`StackPlan`) lists the protocols of a stack, bottom first, with their
//! configurations. `LinkConfig` holds the limits and timeouts of its TCP connections.

use super::{LinkConfig, Node, NodeEnv, TransportKind};
use crate::plan::{PlanProblem, StackPlan};
use crate::protocols::transport::{TcpConfig, TransportConfig};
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
            Node::from_layers(layers, kind, LinkConfig { wire: plan.wire, ..links }, env);
        node.stack.inner.group.extension = plan.extension();
        for (owner, listener) in plan.listeners() {
            for streams in node.streams.iter_mut().filter(|s| s.owner == owner) {
                let last = listener.offset.saturating_add(listener.port_range);
                streams.port_offsets = listener.offset..=last;
            }
        }
        Ok(node)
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
