//! Application code that completes a join.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use super::shutdown::HANDOVER_TIMEOUT;
use super::{Channel, ChannelBuilder};
use crate::ConnectError;
use crate::log::log;

type HookError = Box<dyn std::error::Error + Send + Sync>;
type Hook =
    dyn Fn(Channel) -> Pin<Box<dyn Future<Output = Result<(), HookError>> + Send>> + Send + Sync;

#[derive(Clone, Default)]
pub(super) struct JoinHooks(Vec<Arc<Hook>>);

impl fmt::Debug for JoinHooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JoinHooks").field(&self.0.len()).finish()
    }
}

/// Makes the member leave if its join is cancelled. The tasks of earlier hooks may have handles to it.
struct LeaveOnDrop<'a>(Option<&'a Channel>);

impl Drop for LeaveOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(channel) = self.0 {
            channel.shared().start_draining();
            channel.shared().leave(HANDOVER_TIMEOUT);
        }
    }
}

impl JoinHooks {
    /// Runs the hooks in order. If one fails, closes the channel.
    pub(super) async fn run(self, channel: &Channel) -> Result<(), ConnectError> {
        let mut leave = LeaveOnDrop(Some(channel));
        for hook in self.0 {
            if let Err(source) = hook(channel.clone()).await {
                // The hook's error says more than any of the close.
                let _ = channel.clone().close().await;
                return Err(ConnectError::Hook { cluster: channel.cluster().to_owned(), source });
            }
        }
        leave.0 = None;
        Ok(())
    }

    /// Runs the hooks after the first view of a member whose join nobody awaits.
    pub(super) fn run_in_background(self, channel: Channel) {
        if self.0.is_empty() {
            return;
        }
        channel.clone().spawn(async move {
            let shared = channel.shared();
            let has_joined = shared
                .view
                .wait_for(|state| (state.closed || state.view.is_some()).then_some(!state.closed));
            if has_joined.await
                && let Err(error) = self.run(&channel).await
            {
                log!(error, shared, code = "RG0321"; "{error}");
            }
        });
    }
}

impl ChannelBuilder {
    /// Adds a *hook*: a function that gets the channel once the member has joined, and before the join
    /// returns. A library can use it to check the group and to [start its tasks](Channel::spawn).
    ///
    /// Hooks run in the order in which they were added, after the member's RPC handlers have begun to
    /// serve. If one fails, the member leaves, and the join fails with [`ConnectError::Hook`]. With
    /// [`connect_pumped`](Self::connect_pumped), they run in the background, and that error is logged.
    pub fn on_join<F>(mut self, hook: impl Fn(Channel) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        self.join_hooks.0.push(Arc::new(move |channel| Box::pin(hook(channel))));
        self
    }
}
