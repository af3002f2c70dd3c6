//! Suspicions raised by failure detection, and the evidence for them.

use crate::Uuid;
use core::fmt;
use core::time::Duration;

/// A suspicion that a member has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// The suspect.
    pub member: Uuid,
    /// The member that first raised the suspicion, as far as this member knows.
    pub by: Uuid,
    /// The evidence.
    pub why: Evidence,
}

/// The evidence on which a member is suspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// Nothing was received from the member for this long, which exceeds the timeout of FD_ALL3.
    Silence(Duration),
    /// The connection on which FD_SOCK2 monitors the member broke.
    ConnectionClosed,
    /// The transport's connection to the member broke (`TCP.enable_suspect_events`).
    TransportClosed,
    /// No process, or a different one, listens on the member's FD_SOCK2 port.
    NotListening,
    /// Messages are waiting for the member, and it grants no credit.
    NoCredit,
    /// Another member reported the suspicion, based on its FD_SOCK2 or its flow control. The
    /// message format has no field for the evidence.
    ReportedByPeer,
    /// The member blocks a synchronous view change.
    BlocksView,
    /// The member and one other cannot exchange packets, although both reach the rest of the group.
    LinkFailed,
    /// The group has continued in a newer view without this member, and no merge has succeeded.
    NewerView,
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Evidence::Silence(time) => write!(f, "no heartbeat for {:.1} s", time.as_secs_f64()),
            Evidence::ConnectionClosed => f.write_str("its monitor connection broke"),
            Evidence::TransportClosed => f.write_str("its connection broke"),
            Evidence::NotListening => f.write_str("it is not listening on its monitor port"),
            Evidence::NoCredit => f.write_str("it grants no credit"),
            Evidence::ReportedByPeer => f.write_str("reported by another member"),
            Evidence::LinkFailed => f.write_str("its link to another member has failed"),
            Evidence::NewerView => {
                f.write_str("the group has excluded this member and cannot merge with it")
            }
            Evidence::BlocksView => f.write_str("it blocks a synchronous view change"),
        }
    }
}
