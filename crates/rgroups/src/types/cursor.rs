//! The [incidents](rgroups_core::types::incident) that a handle has already reported
//! (docs/internals/acknowledgements.md).

use rgroups_core::stack::app::{FailureCauses, SyncOutcome};
use rgroups_core::types::incident::Incidents;
use rgroups_core::wire::route::Route;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most routes in [`ReportedIncidents`]. New handles of any other report its incidents again.
const MAX_ROUTES: usize = 131_072;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The incidents that any handle of a member has reported, which is where a new handle starts.
#[derive(Debug, Default)]
pub(crate) struct ReportedIncidents {
    /// Saves the lock while there has never been an incident.
    is_used: AtomicBool,
    routes: Mutex<BTreeMap<Route, Incidents>>,
}

impl ReportedIncidents {
    /// Returns the cursor of a new handle.
    pub(crate) fn cursor(&self, route: &Route) -> Cursor {
        let mut cursor = Cursor::default();
        if self.is_used.load(Ordering::Acquire) {
            cursor.state_mut().seen = lock(&self.routes).get(route).cloned().unwrap_or_default();
        }
        cursor
    }

    fn add(&self, route: &Route, incidents: &Incidents) {
        let mut routes = lock(&self.routes);
        if routes.len() >= MAX_ROUTES && !routes.contains_key(route) {
            routes.pop_first();
        }
        routes.entry(route.clone()).or_default().add(incidents);
        self.is_used.store(true, Ordering::Release);
    }
}

/// The incidents that the dropped clones of a handle have reported.
type Family = Arc<Mutex<Incidents>>;

/// The cursor of one handle.
///
/// A clone copies it. A handle that is cloned for each request never moves its own cursor, so its clones
/// would report one incident forever. They therefore also skip what their [`Family`] has reported. A send
/// starts a new family, because no earlier clone may answer for that message.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    state: Mutex<State>,
    /// Whether [`State::family`] is set, so that a send usually needs no lock.
    has_family: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    seen: Incidents,
    /// The family that this handle's clones join.
    family: Option<Family>,
    /// What its earlier families had reported when it left them.
    inherited: Incidents,
    /// The family of its [variants](Cursor::variant).
    variants: Option<Family>,
    /// The families to which it reports when it is dropped.
    origins: Vec<Family>,
}

impl State {
    fn leave_family(&mut self) {
        if let Some(family) = self.family.take() {
            self.inherited.add(&lock(&family));
        }
    }
}

impl Cursor {
    fn state_mut(&mut self) -> &mut State {
        self.state.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cursor of a *variant*: a handle that stands in for this one with other settings, often
    /// for a single call. Unlike a clone, it skips only what dropped variants have reported.
    pub(crate) fn variant(&self) -> Self {
        let mut original = lock(&self.state);
        let variants = Arc::clone(original.variants.get_or_insert_default());
        let mut seen = original.seen.clone();
        seen.add(&lock(&variants));
        let mut origins = original.origins.clone();
        // Only the first is kept, so that a chain of variants does not accumulate them.
        origins.truncate(1);
        origins.push(variants);
        let state = State { seen, origins, ..State::default() };
        Self { state: Mutex::new(state), has_family: AtomicBool::new(false) }
    }

    /// Records that the handle is about to send a message.
    #[inline]
    pub(crate) fn note_send(&self) {
        if self.has_family.load(Ordering::Relaxed) {
            self.start_new_family();
        }
    }

    #[cold]
    fn start_new_family(&self) {
        let mut state = lock(&self.state);
        state.leave_family();
        self.has_family.store(false, Ordering::Relaxed);
    }

    /// Adds the incidents that this handle has not seen to `outcome`, which its caller is about to get.
    pub(crate) fn observe(
        &self,
        outcome: &mut SyncOutcome,
        route: &Route,
        reported: &ReportedIncidents,
    ) -> FailureCauses {
        if outcome.incidents.is_empty() && outcome.accounted.is_empty() {
            return outcome.observe(&mut Incidents::default());
        }
        let mut state = lock(&self.state);
        let before = state.seen.clone();
        let causes = outcome.observe(&mut state.seen);
        if !before.has_all(&state.seen) {
            reported.add(route, &state.seen);
        }
        causes
    }
}

impl Clone for Cursor {
    fn clone(&self) -> Self {
        let mut state = lock(&self.state);
        let State { seen, family, inherited, .. } = &mut *state;
        let family = family.get_or_insert_with(|| Arc::new(Mutex::new(inherited.clone())));
        self.has_family.store(true, Ordering::Relaxed);
        let mut seen = seen.clone();
        seen.add(&lock(family));
        let state = State {
            seen,
            family: Some(Arc::clone(family)),
            origins: vec![Arc::clone(family)],
            ..State::default()
        };
        Self { state: Mutex::new(state), has_family: AtomicBool::new(true) }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        let state = self.state_mut();
        let Some(first) = state.origins.first() else { return };
        state.family.take_if(|family| Arc::ptr_eq(family, first));
        state.leave_family();
        if state.seen.is_empty() && state.inherited.is_empty() {
            return;
        }
        for origin in &state.origins {
            let mut reported = lock(origin);
            reported.add(&state.inherited);
            reported.add(&state.seen);
        }
    }
}
