//! Arguments of `request` and `serve`.

use super::{HeaderArgs, JoinArgs, duration};
use clap::{Args, ValueEnum};
use rgroups::rpc::Wait;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct RequestArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Method name.
    pub(crate) method: String,
    /// Method arguments: text, or int:5, long:5, double:0.5, bool:true, bytes:0aff, null:.
    pub(crate) args: Vec<String>,
    /// Call a typed method with this argument, such as '{"item": "apple"}', '[6, 3]' or null.
    #[arg(long, value_name = "JSON", conflicts_with = "args", allow_negative_numbers = true)]
    pub(crate) data: Option<String>,
    #[command(flatten)]
    pub(crate) headers: HeaderArgs,
    /// Call only the member with this name or address (default: all application members).
    #[arg(long, value_name = "MEMBER")]
    pub(crate) to: Option<String>,
    /// Call only the members with this role.
    #[arg(long, conflicts_with = "to")]
    pub(crate) role: Option<String>,
    /// Call one of the members that serve the typed method, and have a free handler.
    #[arg(long, requires = "data", conflicts_with_all = ["args", "to", "role", "wait"])]
    pub(crate) any: bool,
    /// Responses to wait for.
    #[arg(long, value_enum, default_value_t = WaitMode::All)]
    pub(crate) wait: WaitMode,
    /// Maximum time to wait for the responses.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) timeout: Duration,
    /// Wait until the view has at least N members before calling.
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub(crate) members: usize,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

/// The responses that an RPC waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum WaitMode {
    /// A response from every member.
    All,
    /// The first value.
    First,
    /// Values from more than half of the members.
    Majority,
    /// No response.
    None,
}

impl From<WaitMode> for Wait {
    fn from(awaited: WaitMode) -> Self {
        match awaited {
            WaitMode::All => Wait::All,
            WaitMode::First => Wait::First,
            WaitMode::Majority => Wait::Majority,
            WaitMode::None => Wait::None,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Method name.
    pub(crate) method: String,
    /// Program and its leading arguments; the arguments of the RPC are appended.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<String>,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}
