//! Suspicions raised by failure detection, and the evidence for them.

use crate::Uuid;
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[non_exhaustive]
pub enum Evidence {
    /// Nothing was received from the member for this long, which exceeds the timeout of FD_ALL3.
    #[display("no heartbeat for {:.1} s", _0.as_secs_f64())]
    Silence(Duration),
    /// The connection on which FD_SOCK2 monitors the member broke.
    #[display("its monitor connection broke")]
    ConnectionClosed,
    /// The transport's connection to the member broke (`TCP.enable_suspect_events`).
    #[display("its connection broke")]
    TransportClosed,
    /// No process, or a different one, listens on the member's FD_SOCK2 port.
    #[display("it is not listening on its monitor port")]
    NotListening,
    /// Messages are waiting for the member, and it grants no credit.
    #[display("it grants no credit")]
    NoCredit,
    /// Another member reported the suspicion, based on its FD_SOCK2 or its flow control. The
    /// message format has no field for the evidence.
    #[display("reported by another member")]
    ReportedByPeer,
    /// The member blocks a synchronous view change.
    #[display("it blocks a synchronous view change")]
    BlocksView,
    /// The member and one other cannot exchange packets, although both reach the rest of the group.
    #[display("its link to another member has failed")]
    LinkFailed,
    /// The group has continued in a newer view without this member, and no merge has succeeded.
    #[display("the group has excluded this member and cannot merge with it")]
    NewerView,
}
