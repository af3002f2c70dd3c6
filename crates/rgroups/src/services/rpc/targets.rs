//! Selects the members that an RPC calls.

use super::RpcError;
use crate::{Address, Channel};
use rgroups_core::Uuid;
use std::collections::BTreeSet;

/// The targets of an RPC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Targets {
    /// Every member of the view, including this one, except for
    /// [administrative](crate::ChannelBuilder::administrative) members.
    #[default]
    All,
    /// The listed members.
    These(Vec<Address>),
    /// The members that have this [role](crate::ChannelBuilder::role) when the RPC starts, and are not
    /// known to be shutting down. If there are none, the RPC fails with [`RpcError::NoTargets`].
    Role(String),
}

impl From<Address> for Targets {
    fn from(member: Address) -> Self {
        Targets::These(vec![member])
    }
}

impl From<Vec<Address>> for Targets {
    fn from(members: Vec<Address>) -> Self {
        Targets::These(members)
    }
}

impl From<&[Address]> for Targets {
    fn from(members: &[Address]) -> Self {
        Targets::These(members.to_vec())
    }
}

/// Returns the members to call, or `None` for all application members. `exclude` does not apply to
/// [`Targets::These`].
fn resolve(
    channel: &Channel,
    to: Targets,
    exclude: &[Address],
) -> Result<Option<Vec<Uuid>>, RpcError> {
    let is_included = |member: &Address| !exclude.contains(member);
    match to {
        Targets::These(members) => Ok(Some(members.into_iter().map(|member| member.0).collect())),
        Targets::All => {
            if channel.address().is_administrative()
                && !channel.view().application_members().any(|m| is_included(&m))
            {
                return Err(RpcError::NoTargets { role: None });
            }
            if exclude.is_empty() {
                return Ok(None);
            }
            let view = channel.view();
            Ok(Some(
                view.application_members().filter(is_included).map(|member| member.0).collect(),
            ))
        }
        Targets::Role(role) => {
            let mut members = channel.shared().view.borrow().with_role(&role);
            members.retain(is_included);
            if members.is_empty() {
                return Err(RpcError::NoTargets { role: Some(role) });
            }
            Ok(Some(members.into_iter().map(|member| member.0).collect()))
        }
    }
}

/// The targets of an RPC in the current view, and how its request reaches them.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) members: Vec<Uuid>,
    /// Whether the stack may take the targets from its own view, which can be newer.
    pub(super) is_all: bool,
    /// Whether the targets have a role. A multicast would also reach joiners without it.
    pub(super) is_role: bool,
    /// Whether one multicast in the rgroups format reaches exactly the targets, apart from the caller.
    pub(super) is_multicast: bool,
}

impl Plan {
    pub(super) fn new(
        channel: &Channel,
        to: Targets,
        exclude: &[Address],
    ) -> Result<Self, RpcError> {
        let is_role = matches!(to, Targets::Role(_));
        let listed = resolve(channel, to, exclude)?;
        let is_all = listed.is_none();
        let mut members = listed.unwrap_or_default();
        let mut is_multicast = false;
        if is_all || members.len() > 1 {
            let view = channel.shared().installed_view();
            let mut all = view.application_members().map(|member| member.0);
            let is_everyone = if is_all {
                members.extend(all);
                true
            } else {
                let mut seen = BTreeSet::new();
                members.retain(|member| seen.insert(*member));
                all.all(|member| seen.remove(&member) || member == channel.address().0)
                    && seen.is_empty()
            };
            is_multicast = is_everyone
                && members.len() > 1
                && !is_role
                && channel.shared().jgroups_member().is_none();
        }
        Ok(Self { members, is_all, is_role, is_multicast })
    }
}
