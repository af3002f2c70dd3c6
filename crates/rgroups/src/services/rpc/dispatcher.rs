//! Reads the inbox of one method, and submits its requests to the [scheduler](super::scheduler).

use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use rgroups_core::Time;
use rgroups_core::wire::route::Route;

use super::executor::Executor;
use super::method::Limits;
use super::request::{Accepted, Incoming};
use super::service::Handler;
use crate::driver::app_tasks::task_id::TaskId;
use crate::driver::delivery::{Delivery, Inbox, Reader, Routes};
use crate::log::log;
use crate::panic::CatchDrop;

/// The least time between two warnings about the overload of one method.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The reader of one method. Its inbox wakes it on the driver, so a request needs no further task.
#[derive(Debug)]
pub(super) struct Dispatcher {
    pub(super) inbox: Arc<Inbox>,
    pub(super) handler: Arc<CatchDrop<Handler>>,
    pub(super) limits: Limits,
    pub(super) executor: Arc<Executor>,
    reader: Mutex<Reader>,
    /// The method's index in the scheduler.
    pub(super) index: usize,
    shedding: Mutex<Shedding>,
}

/// The requests that were shed since the last warning.
#[derive(Debug, Default)]
struct Shedding {
    count: u64,
    next_warning: Time,
}

impl Dispatcher {
    pub(super) fn start(
        route: Route,
        handler: Arc<CatchDrop<Handler>>,
        limits: Limits,
        executor: Arc<Executor>,
    ) -> Arc<Self> {
        let inbox = Routes::subscribe(&executor.shared, route);
        inbox.set_task(TaskId::of(&*inbox));
        inbox.set_handling(true);
        let dispatcher = Arc::new(Self {
            reader: Mutex::new(Reader::new(Arc::clone(&inbox))),
            index: executor.schedule(|scheduler, _| scheduler.add_method(limits.concurrency)),
            shedding: Mutex::default(),
            inbox,
            handler,
            limits,
            executor,
        });
        dispatcher.dispatch(false);
        dispatcher
    }

    /// Empties the inbox. Requests wait in the scheduler instead, where they can be refused out of order.
    fn dispatch(self: &Arc<Self>, inline: bool) {
        let shared = &self.executor.shared;
        let mut reader = self.reader.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let Some(delivery) = reader.take() else {
                let waker = Waker::from(Arc::clone(self));
                if reader.refill(Some(&waker)) == Poll::Ready(true) {
                    continue;
                }
                break;
            };
            let receipt = reader.defer();
            let exempt_charge = match &delivery {
                Delivery::Message(message) => receipt.charge_if_exempt(message.flags()),
                // The stack bounds the requests that it announces.
                Delivery::Other(_) => None,
            };
            let Some(incoming) = Incoming::new(delivery, shared.local) else { continue };
            let demand = incoming.demand(self.index, self.executor.in_order);
            let max_wait = incoming.max_wait();
            let request = Accepted::new(Arc::clone(self), incoming, receipt, exempt_charge);
            // The drain is checked under the scheduler's lock, so that no request slips past it.
            let brief_wait = self.executor.schedule(|scheduler, now| {
                scheduler.submit(request, demand, shared.work.is_draining(), now);
                let (id, wait) = max_wait.filter(|(id, _)| scheduler.is_waiting(*id))?;
                if wait.is_zero() {
                    scheduler.refuse_as_busy(id, now);
                    return None;
                }
                Some((id, now + wait))
            });
            if let Some((id, until)) = brief_wait {
                self.executor.refuse_as_busy_at(id, until);
            }
        }
        drop(reader);
        self.executor.execute(inline);
    }

    /// Counts a shed request, and warns unless it has just done so.
    pub(super) fn record_shed(&self) {
        let shared = &self.executor.shared;
        let now = shared.clock.now();
        let mut shedding = self.shedding.lock().unwrap_or_else(PoisonError::into_inner);
        shedding.count += 1;
        if now < shedding.next_warning {
            return;
        }
        let count = shedding.count;
        *shedding = Shedding { count: 0, next_warning: now + WARNING_INTERVAL };
        let route = &self.inbox.route;
        let limit = if self.executor.in_order {
            format!("{} at once, one per caller", self.limits.concurrency)
        } else {
            format!("{} at once", self.limits.concurrency)
        };
        log!(warn, shared, code = "RG0808";
            "{route} is overloaded, and refuses requests that would wait too long for a handler \
             (limit: {limit}; refused since the last warning: {count})");
    }
}

impl Wake for Dispatcher {
    fn wake(self: Arc<Self>) {
        self.dispatch(self.executor.inline);
    }
}
