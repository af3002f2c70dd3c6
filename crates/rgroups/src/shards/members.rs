//! Finds the shards of the member that has received a request.

use std::collections::BTreeMap;
use std::sync::Arc;

use rgroups::{Address, Channel};

use super::hosted::HostedShards;
use super::wait::Watched;

/// The members that a builder and its clones have started, while they host the shards.
pub(super) struct Members<S>(Arc<Watched<BTreeMap<Address, Arc<HostedShards<S>>>>>);

/// Removes a member from [`Members`] when it is dropped.
pub(super) struct Registration<S> {
    members: Members<S>,
    member: Address,
}

impl<S> Members<S> {
    pub(super) fn get(&self, channel: &Channel) -> Option<Arc<HostedShards<S>>> {
        self.0.lock().get(&channel.address()).cloned()
    }

    pub(super) fn register(self, hosted: &Arc<HostedShards<S>>) -> Registration<S> {
        let member = hosted.channel.address();
        self.0.lock().insert(member, Arc::clone(hosted));
        Registration { members: self, member }
    }
}

impl<S> Default for Members<S> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<S> Clone for Members<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S> Drop for Registration<S> {
    fn drop(&mut self) {
        // The destructor of the application's functions must not run under the lock.
        let hosted = self.members.0.lock().remove(&self.member);
        drop(hosted);
    }
}
