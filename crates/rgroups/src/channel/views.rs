//! A subscription to the installed view.

use std::sync::Arc;
use std::task::{Context, Poll};

use crate::driver::shared::Shared;
use crate::watch::{Listener, stream};
use crate::{View, ViewId};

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
        let view = self.shared.installed_view();
        self.seen = Some(view.id());
        view
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<View>> {
        self.listener.poll(&self.shared.view, cx, |state| {
            if state.closed {
                return Some(None);
            }
            let view = state.view.as_ref().filter(|view| Some(view.id()) != self.seen)?;
            self.seen = Some(view.id());
            Some(Some(view.clone()))
        })
    }
}

stream!([] Views => View);
