//! The hooks through which services observe a member.

use super::shared::Shared;
use crate::{MemberReport, StateResponder};
use bytes::Bytes;
use rgroups_core::{AppEvent, Notice};
use std::any::Any;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The part of a service that runs in the member's event loop. It receives views, fetched states
/// and notices in delivery order. No method may block. The service is dropped when the member ends.
pub(crate) trait Service: Any + Debug + Send + Sync {
    /// Handles a notice, or returns it for the next service.
    fn on_notice(&self, _shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        Some(notice)
    }

    /// Observes a view or an exclusion.
    fn on_membership(&self, _shared: &Shared, _event: &AppEvent) {}

    /// Observes [`AppEvent::MissingFromState`] or [`AppEvent::Dropped`].
    fn on_loss(&self, _shared: &Shared, _event: &AppEvent) {}

    /// Handles a request for the channel's state, or returns it for the application.
    fn provide_state(&self, responder: StateResponder) -> Option<StateResponder> {
        Some(responder)
    }

    /// Observes a fetched state.
    fn install_state(&self, _shared: &Shared, _state: &Bytes) {}

    /// Adds the service's state to the member's report.
    fn report(&self, _shared: &Shared, _report: &mut MemberReport) {}

    /// Refuses the work that has not started, because a shutdown has begun. Returns whether the other
    /// members need to know.
    fn drain(&self) -> bool {
        false
    }

    /// Prepares for the member's leave, for at most `timeout`. Returns true if the service closes the
    /// command queue itself when it is done.
    fn delays_leave(&self, _shared: &Shared, _timeout: Duration) -> bool {
        false
    }

    /// Ends the service's subscriptions, because the member has ended.
    fn close(&self) {}
}

/// The certificates of a member are registered so that its metrics can report their expiry.
impl Service for rgroups_security::stream::TlsContext {}

type List = Arc<[Arc<dyn Service>]>;

/// The services of one member in the order of registration, at most one of each type. `None` after
/// the member has ended.
#[derive(Debug)]
pub(crate) struct Services(Mutex<Option<List>>);

impl Default for Services {
    fn default() -> Self {
        Self(Mutex::new(Some(List::default())))
    }
}

impl Services {
    fn lock(&self) -> MutexGuard<'_, Option<List>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current services.
    pub(super) fn all(&self) -> List {
        self.lock().clone().unwrap_or_default()
    }

    /// Registers a service in place of the one of the same type.
    pub(crate) fn insert<S: Service>(&self, service: Arc<S>) {
        self.update(|list| {
            list.retain(|other| downcast::<S>(other).is_none());
            list.push(service);
        });
    }

    /// Returns the service of type `S`.
    #[cfg(any(feature = "store", feature = "metrics"))]
    pub(crate) fn get<S: Service>(&self) -> Option<Arc<S>> {
        self.all().iter().find_map(downcast)
    }

    /// Returns the service of type `S`, and creates it if there is none. Returns `None` after the member
    /// has ended.
    pub(crate) fn get_or_insert_with<S: Service>(&self, new: impl FnOnce() -> S) -> Option<Arc<S>> {
        let mut guard = self.lock();
        let list = guard.as_mut()?;
        if let Some(service) = list.iter().find_map(downcast) {
            return Some(service);
        }
        let service = Arc::new(new());
        *list = list.iter().cloned().chain([Arc::clone(&service) as Arc<dyn Service>]).collect();
        Some(service)
    }

    /// Drops all services, and refuses new ones.
    pub(super) fn close(&self) {
        let services = self.lock().take();
        services.iter().flat_map(|list| list.iter()).for_each(|service| service.close());
    }

    fn update(&self, change: impl FnOnce(&mut Vec<Arc<dyn Service>>)) {
        let mut guard = self.lock();
        let Some(mut list) = guard.as_deref().map(<[_]>::to_vec) else { return };
        change(&mut list);
        let replaced = guard.replace(list.into());
        // Release the lock before dropping the old list. Dropping a service can run user code,
        // which would deadlock if it used this registry while the lock is held.
        drop(guard);
        drop(replaced);
    }
}

fn downcast<S: Service>(service: &Arc<dyn Service>) -> Option<Arc<S>> {
    if !(&**service as &dyn Any).is::<S>() {
        return None;
    }
    (Arc::clone(service) as Arc<dyn Any + Send + Sync>).downcast().ok()
}
