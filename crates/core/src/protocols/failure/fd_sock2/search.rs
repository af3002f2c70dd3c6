//! Searches for a member on the range of [monitor ports], where its FD_SOCK2 may listen.
//!
//! [monitor ports]: crate::protocols::failure::fd_sock2

use crate::Uuid;
use crate::stack::net::ConnId;
use crate::stack::net::Listener;
use core::net::SocketAddr;

/// The purpose of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanPurpose {
    /// Keep the connection to watch the member.
    Watch,
    /// Only check whether a suspect still listens.
    Verify,
    /// Check an acting coordinator that has not acted on a repeated suspicion. If it is absent, it
    /// is suspected too.
    Coordinator,
}

/// The outcome of trying one port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    /// The wanted member responded.
    Member,
    /// A different member responded, so the wanted one is not on this port.
    OtherMember,
    /// The connection was refused.
    Refused,
    /// The connection closed before a response. Inconclusive, so the port is retried.
    Closed,
    /// The attempt timed out or found no route. Inconclusive.
    Silent,
}

/// A search in progress.
#[derive(Debug)]
pub(super) struct PortScan {
    pub(super) member: Uuid,
    pub(super) purpose: ScanPurpose,
    pub(super) conn: ConnId,
    /// Whether every port so far has shown that the member is absent.
    pub(super) absent: bool,
    /// The address of the current attempt.
    pub(super) dialled: SocketAddr,
    /// Whether the current attempt has sent its request.
    pub(super) awaiting: bool,
    /// The address of the member's transport, from which the monitor ports are derived.
    transport: SocketAddr,
    /// The position of the current port within the port range.
    index: u16,
    /// The number of retries after a connection closed without a response.
    closed: u8,
}

/// Number of retries, per search, after a connection closes without a response.
const TRIES: u8 = 3;

impl PortScan {
    pub(super) fn is_for_watch(&self) -> bool {
        self.purpose == ScanPurpose::Watch
    }

    /// Starts at the first port. `transport` is the address of the member's transport.
    pub(super) fn new(member: Uuid, transport: SocketAddr, purpose: ScanPurpose) -> Self {
        let (conn, absent) = (ConnId(0), true);
        Self {
            member,
            purpose,
            conn,
            absent,
            dialled: transport,
            awaiting: false,
            transport,
            index: 0,
            closed: 0,
        }
    }

    /// Starts an attempt on connection `conn` and returns the address to connect to. Without
    /// `ports`, the search began with the announced address of the monitor port itself.
    pub(super) fn dial(&mut self, conn: ConnId, ports: Option<Listener>) -> SocketAddr {
        self.conn = conn;
        let port =
            ports.map_or(self.transport.port(), |p| p.port(self.transport.port(), self.index));
        (self.dialled, self.awaiting) = (SocketAddr::new(self.transport.ip(), port), false);
        self.dialled
    }

    /// Returns whether `outcome` shows that the member, or a proxy in front of it, accepts
    /// connections. A process that is exiting may accept one more, and the later ports may belong to
    /// other processes.
    pub(super) fn is_still_accepted(&self, outcome: ProbeOutcome) -> bool {
        match outcome {
            ProbeOutcome::Member => true,
            ProbeOutcome::Closed => self.index == 0 && self.closed == TRIES,
            ProbeOutcome::Silent => self.index == 0 && self.awaiting,
            ProbeOutcome::OtherMember | ProbeOutcome::Refused => false,
        }
    }

    /// Records the outcome for the current port. Returns whether another attempt remains.
    pub(super) fn advance(&mut self, outcome: ProbeOutcome, port_range: u16) -> bool {
        match outcome {
            ProbeOutcome::Closed if self.closed < TRIES => {
                self.closed += 1;
                return true;
            }
            ProbeOutcome::Closed | ProbeOutcome::Silent => self.absent = false,
            ProbeOutcome::Member | ProbeOutcome::OtherMember | ProbeOutcome::Refused => {}
        }
        self.index += 1;
        self.index <= port_range
    }
}
