//! Reads the views and election leaders of a cluster without joining it.

#[cfg(feature = "store")]
use crate::Leader;
use crate::types::error::ObserveError;
use crate::{Address, Channel, ChannelBuilder, ConnectError, MemberReport, View};
use rgroups_core::protocols::observer::{Observation, Observe};
use rgroups_core::{Uuid, VecMap};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Queries a cluster without joining it. Created by
/// [`ChannelBuilder::observe`].
///
/// An observer causes no view change and never creates a group. It needs only the group's transport
/// and discovery settings. The results are snapshots for monitoring and may already be outdated, so
/// they must not be used for mutual exclusion. Dropping the observer closes its sockets.
///
/// ```
/// use rgroups::{Channel, Config};
/// use std::time::Duration;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let member = Channel::builder(Config::in_process()).name("A").join("observed").await?;
/// let mut observer = Channel::builder(Config::in_process()).observe("observed")?;
/// let views = observer.views(Duration::from_secs(3)).await?;
/// assert_eq!(views[0].to_string(), "[A|0] (1) [A]");
/// assert_eq!(views[0].view(), &member.view());
/// # Ok(()) }) }
/// ```
#[derive(Debug)]
pub struct Observer(Channel);

impl ChannelBuilder {
    /// Creates an [`Observer`], which queries the cluster without joining it.
    ///
    /// It uses the stack up to discovery, and binds to an ephemeral port whatever `bind_port` is. With
    /// the default stack, members connect to it, so it takes a port from the upper half of their range.
    /// Metadata, handlers and the settings of the store are ignored. Selecting the bind address
    /// may query the discovery source, which blocks for at most 4 s.
    ///
    /// # Errors
    ///
    /// Returns a [`ConnectError`] if the configuration or cluster name is invalid, or a socket or other
    /// OS resource is unavailable.
    pub fn observe(self, cluster: &str) -> Result<Observer, ConnectError> {
        self.start_observer(cluster).map(Observer)
    }
}

impl Observer {
    /// Returns the views that the members report, largest first. The list is never empty, and has
    /// several entries if the cluster is partitioned or its groups have not merged yet.
    ///
    /// Resolves 0.2 s to 1.2 s after the first view has arrived, and after `timeout` at the latest.
    /// JGroups members respond if their stack has MERGE3.
    ///
    /// # Errors
    ///
    /// Returns [`ObserveError::NoMembers`] if no member reports a view within `timeout`, and
    /// [`ObserveError::LookupFailed`] if the discovery source cannot be read.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn views(&mut self, timeout: Duration) -> Result<Vec<ObservedView>, ObserveError> {
        let request = Observe { election: None, reports: false };
        Ok(self.observe(request, timeout).await?.into_iter().map(ObservedView::new).collect())
    }

    /// Like [`Observer::views`], but asks every member, which shows whether they all agree. Each rgroups
    /// member also describes its state: see [`ObservedView::respondents`] and
    /// [`ObservedView::report_of`].
    ///
    /// To keep the responses small, only the two oldest members of a view report their whole
    /// [history](MemberReport::history). The others report the changes for which they know a reason.
    ///
    /// # Errors
    ///
    /// Returns [`ObserveError::NoMembers`] if no member reports a view within `timeout`, and
    /// [`ObserveError::LookupFailed`] if the discovery source cannot be read.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    #[cfg(feature = "unstable")]
    pub async fn reports(&mut self, timeout: Duration) -> Result<Vec<ObservedView>, ObserveError> {
        let request = Observe { election: None, reports: true };
        Ok(self.observe(request, timeout).await?.into_iter().map(ObservedView::new).collect())
    }

    /// Like [`Observer::views`], and also returns each view's leader of the
    /// [`Election`](crate::Election) named `election`.
    ///
    /// The leader is `None` if no member leads, or if no voter of the view responds with a current
    /// replica, as in a view without a quorum. A voter that is cut off from the others reports its
    /// last leader until it detects the failure.
    ///
    /// # Errors
    ///
    /// Returns [`ObserveError::NoMembers`] if no member reports a view within `timeout`, and
    /// [`ObserveError::LookupFailed`] if the discovery source cannot be read.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    #[cfg(feature = "store")]
    pub async fn leaders(
        &mut self,
        election: &str,
        timeout: Duration,
    ) -> Result<Vec<(ObservedView, Option<Leader>)>, ObserveError> {
        let with_leader = |observation: Observation| {
            let leader = observation.leader.map(|(m, term)| Leader { member: Address(m), term });
            (ObservedView::new(observation), leader)
        };
        let request = Observe { election: Some(election.to_owned()), reports: false };
        Ok(self.observe(request, timeout).await?.into_iter().map(with_leader).collect())
    }

    /// Returns the traffic that security has rejected so far. It shows why no member responds if this
    /// observer has the wrong key or certificate.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    #[cfg(feature = "unstable")]
    pub async fn rejected(&self) -> Vec<(crate::security::Rejection, crate::ForeignTraffic)> {
        self.0.inspect().await.map(|inspection| inspection.rejected).unwrap_or_default()
    }

    async fn observe(
        &self,
        request: Observe,
        timeout: Duration,
    ) -> Result<Vec<Observation>, ObserveError> {
        let searched = self.0.shared().discovery_targets.clone();
        match self.0.request(request, Some(timeout)).await {
            Ok(Ok(observations)) if observations.is_empty() => Err(ObserveError::NoMembers {
                cluster: self.0.cluster().to_owned(),
                searched,
                timeout,
            }),
            Ok(Ok(observations)) => Ok(observations),
            Ok(Err(_)) => Err(ObserveError::LookupFailed { searched, timeout }),
            Err(_) => Err(ObserveError::Closed),
        }
    }
}

/// A view that a member has reported to an [`Observer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedView {
    view: View,
    /// The view with the stack signatures of its members.
    signed: rgroups_core::View,
    names: VecMap<Uuid, Arc<str>>,
    addresses: VecMap<Uuid, SocketAddr>,
    respondents: VecMap<Address, Option<MemberReport>>,
}

impl ObservedView {
    fn new(observation: Observation) -> Self {
        let Observation { view, names, addresses, respondents, .. } = observation;
        let decode = |(member, report): (Uuid, Option<bytes::Bytes>)| {
            (Address(member), report.as_deref().and_then(MemberReport::decode))
        };
        Self {
            view: View::from_core(&view),
            signed: view,
            names,
            addresses,
            respondents: respondents.into_iter().map(decode).collect(),
        }
    }

    /// Returns the members that responded with this view. Only [`Observer::reports`] asks all members.
    #[cfg(feature = "unstable")]
    pub fn respondents(&self) -> impl Iterator<Item = Address> {
        self.respondents.keys().copied()
    }

    /// Returns the report of a respondent, or `None` for a JGroups member and if no valid report arrived.
    #[cfg(feature = "unstable")]
    pub fn report_of(&self, member: Address) -> Option<&MemberReport> {
        self.respondents.get(&member)?.as_ref()
    }

    /// Returns the transport address of a member, if discovery has found it.
    pub fn socket_addr_of(&self, member: Address) -> Option<SocketAddr> {
        self.addresses.get(&member.0).copied()
    }

    /// Describes why this group of `cluster` would reject a member with `config`, as
    /// [`ConnectError::StackMismatch`] does. Returns `None` if the stacks match, or if the view has only
    /// JGroups members, which do not publish theirs. Security protocols are not compared.
    #[cfg(feature = "unstable")]
    pub fn stack_difference(&self, config: &crate::Config, cluster: &str) -> Option<String> {
        config.plan().join_difference(cluster, &self.signed)
    }

    /// Returns the view, with the members' metadata. Members do not report subgroups, so
    /// [`View::is_merge`] is always `false`.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the logical name of a member, of the view's creator or of the leader. It is unknown if
    /// discovery reached neither that member nor, over TCP, any rgroups member of the view.
    pub fn name_of(&self, member: Address) -> Option<&str> {
        self.names.get(&member.0).map(|name| &**name)
    }
}

/// Formats the view with escaped logical names, as in `[A|2] (3) [A, B, C]`.
impl fmt::Display for ObservedView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::types::view::describe(&self.view, |m| match self.name_of(m) {
            Some(name) => name.escape_debug().to_string(),
            None => m.to_string(),
        }))
    }
}
