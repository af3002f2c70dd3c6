//! Queries for diagnostic tools.

use super::Channel;
use crate::coop;
use crate::driver::command_queue::Request;
use crate::driver::runtime::first;
use crate::driver::shared::Shared;
use crate::{Inspection, View};
use tokio::sync::oneshot;

impl Channel {
    /// Returns a snapshot of the state of all protocols, or `None` if the channel is closed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn inspect(&self) -> Option<Inspection> {
        let (reply, response) = oneshot::channel();
        if !self.shared().commands.push(Request::Inspect(reply)) {
            coop::consume_budget().await;
            return None;
        }
        response.await.ok()
    }

    /// Waits until the logical names of all members of `view` are known, or until another view is
    /// installed.
    ///
    /// A joining member may receive a view shortly before the names. A member that never announces
    /// its name keeps this future pending, so apply a timeout.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn names_known(&self, view: &View) {
        let Shared { names, view: current, .. } = &**self.shared();
        let known =
            names.wait_for(|n| view.members().iter().all(|m| n.contains_key(&m.0)).then_some(()));
        let replaced = current.wait_for(|current| {
            (current.closed || current.visible.as_ref().map(View::id) != Some(view.id()))
                .then_some(())
        });
        coop::consume_budget().await;
        first(known, replaced).await;
    }
}
