//! Keeps a [`Pool`] for each method that this member calls on any worker, and tells it who the workers are.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rgroups_core::protocols::routes::Servers;
use rgroups_core::services::rpc::Draining;
use rgroups_core::types::capabilities::is_administrative;
use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::{Command, Notice, RouteEvent, Uuid};

use super::pool::Pool;
use crate::driver::Service;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;

/// The number of pools from which the unused ones are removed.
const MIN_SWEEP_SIZE: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Pools(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    methods: BTreeMap<String, WatchedMethod>,
    /// Twice the number of pools that remained after the last sweep, so the cost per pool is constant.
    sweep_size: usize,
    is_closed: bool,
}

#[derive(Debug)]
struct WatchedMethod {
    pool: Arc<Pool>,
    servers: Vec<Uuid>,
}

impl WatchedMethod {
    fn update_pool(&self, draining: &[Uuid]) {
        let mut workers = self.servers.clone();
        workers.retain(|member| !draining.contains(member) && !is_administrative(*member));
        self.pool.set_workers(&workers);
    }
}

fn submit(shared: &Shared, event: fn(Route) -> RouteEvent, method: &str) {
    let route = Route::new(RouteKind::Method, method);
    shared.commands.push(Request::Command(Command::Route(event(route))));
}

impl Pools {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the pool of `method`, or `None` if the member has ended.
    pub(super) fn pool(shared: &Shared, method: &str) -> Option<Arc<Pool>> {
        let pools = shared.services.get_or_insert_with(Self::default)?;
        let mut state = pools.lock();
        if state.is_closed {
            return None;
        }
        if let Some(watched) = state.methods.get(method) {
            return Some(Arc::clone(&watched.pool));
        }
        if state.methods.len() >= state.sweep_size.max(MIN_SWEEP_SIZE) {
            state.methods.retain(|method, watched| {
                let is_used = Arc::strong_count(&watched.pool) > 1;
                if !is_used {
                    submit(shared, RouteEvent::UnwatchServers, method);
                }
                is_used
            });
            state.sweep_size = 2 * state.methods.len();
        }
        let seed = (shared.local.0.lsb >> 40) as usize;
        let pool = Arc::new(Pool::new(shared.clock, shared.tasks.clone(), seed));
        let watched = WatchedMethod { pool: Arc::clone(&pool), servers: Vec::new() };
        state.methods.insert(method.to_owned(), watched);
        submit(shared, RouteEvent::WatchServers, method);
        Some(pool)
    }
}

impl Service for Pools {
    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        if let Some(Servers { method, members }) = notice.body.get() {
            let draining = Arc::clone(&shared.view.borrow().draining);
            if let Some(watched) = self.lock().methods.get_mut(&method.name()) {
                watched.servers.clone_from(members);
                watched.update_pool(&draining);
            }
            return None;
        }
        if let Some(Draining { members }) = notice.body.get() {
            self.lock().methods.values().for_each(|watched| watched.update_pool(members));
        }
        Some(notice)
    }

    fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.methods.values().for_each(|watched| watched.pool.close());
    }
}
