//! The log records of the topic and the RPC method.

use super::{CallId, MemberId, ViewId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RouteCall {
    Publish,
    OneWay,
    /// An RPC that waits for all responses.
    Request,
}

/// These calls are all multicasts. They are numbered separately from raw sends.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RouteRecord {
    /// Written before a call, with the view that is installed at that time.
    Call { id: CallId, view: ViewId, kind: RouteCall },
    /// The message was accepted. Lists the members that acknowledged it or responded to it.
    Accepted { id: CallId, acknowledged: Vec<MemberId> },
    /// A publish failed although the channel was open.
    Error(String),
    /// The permanent subscription or the handler has finished with a message.
    Consumed { from: MemberId, id: CallId },
    /// A temporary subscription is about to panic while it handles a message.
    Panicking { from: MemberId, id: CallId },
    /// The permanent subscription has reported a gap.
    Gap(String),
}
