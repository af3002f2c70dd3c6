//! A subscription to the installed view.

use std::sync::Arc;
use std::task::{Context, Poll};

use crate::driver::shared::Shared;
use crate::watch::{Listener, stream};
use crate::{Address, View, ViewId};

/// A [`Stream`](futures_core::Stream) of views, created by
/// [`Channel::views`](crate::Channel::views).
///
/// It yields the current view and then each change, and ends when the channel is closed. A slow
/// reader skips views and sees only the newest. It does not keep the member in the group.
#[derive(Clone, Debug)]
pub struct Views {
    shared: Arc<Shared>,
    seen: Option<ViewId>,
    listener: Listener,
}

impl Views {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self { shared: Arc::clone(shared), seen: None, listener: Listener::default() }
    }

    /// Returns the current view and marks it as seen.
    pub fn latest(&mut self) -> View {
        let view = self.shared.visible_view();
        self.seen = Some(view.id());
        view
    }

    /// Restricts the stream to the members that have this [role](crate::ChannelBuilder::role).
    pub fn with_role(self, role: impl Into<String>) -> RoleViews {
        RoleViews { shared: self.shared, role: role.into(), seen: None, listener: self.listener }
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<View>> {
        self.listener.poll(&self.shared.view, cx, |state| {
            if state.closed {
                return Some(None);
            }
            let view = state.visible.as_ref().filter(|view| Some(view.id()) != self.seen)?;
            self.seen = Some(view.id());
            Some(Some(view.clone()))
        })
    }
}

stream!([] Views => View);

/// A [`Stream`](futures_core::Stream) of the members of one role, created by [`Views::with_role`].
///
/// It yields the current members in view order, even if there are none, and then each change of that
/// list. A member is omitted as soon as it announces its [shutdown](crate::Channel::shutdown), although
/// it is still in the view. Otherwise the stream behaves like [`Views`].
#[derive(Clone, Debug)]
#[must_use]
pub struct RoleViews {
    shared: Arc<Shared>,
    role: String,
    seen: Option<Vec<Address>>,
    listener: Listener,
}

impl RoleViews {
    /// Returns the current members of the role and marks them as seen.
    pub fn latest(&mut self) -> Vec<Address> {
        let members = self.shared.view.borrow().with_role(&self.role);
        self.seen = Some(members.clone());
        members
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Vec<Address>>> {
        self.listener.poll(&self.shared.view, cx, |state| {
            if state.closed {
                return Some(None);
            }
            let members = state.with_role(&self.role);
            if self.seen.as_ref() == Some(&members) {
                return None;
            }
            self.seen = Some(members.clone());
            Some(Some(members))
        })
    }
}

stream!([] RoleViews => Vec<Address>);
