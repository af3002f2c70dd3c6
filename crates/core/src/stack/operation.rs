//! The envelopes in which an application talks to the services of a stack.
//!
//! The stack, the admission layer and the drivers route these by [`ServiceId`] and never look at
//! their bodies. A new service defines its request types, and a layer that lists
//! [`Facility::Service`](crate::Facility::Service) and implements
//! [`Protocol::on_operation`](crate::Protocol::on_operation).

use crate::types::any_value::Value;
use crate::{AnyValue, Command, OpId, ServiceId};
use core::time::Duration;

/// A request that a service understands.
pub trait ServiceRequest: Value {
    /// The service that handles the request.
    const SERVICE: ServiceId;
    /// The result, as passed to [`Cx::complete`](crate::Cx::complete).
    type Output: Value;

    /// Returns a command that completes with [`AppEvent::Resolved`](crate::AppEvent::Resolved)
    /// for `op`.
    fn command(self, op: OpId, timeout: Option<Duration>) -> Command {
        Command::Operation(Operation { op: Some(op), timeout, ..Operation::new(self) })
    }

    /// Returns a command whose result is not reported.
    fn detached(self) -> Command {
        Command::Operation(Operation::new(self))
    }
}

/// A request on its way to a service.
#[derive(Debug)]
pub struct Operation {
    /// The service that handles it.
    pub service: ServiceId,
    /// The id under which the service must report the result; `None` if no result is wanted.
    pub op: Option<OpId>,
    /// The time limit, which the service enforces; `None` selects the service's default.
    pub timeout: Option<Duration>,
    /// The [`ServiceRequest`].
    pub body: AnyValue,
}

impl Operation {
    /// Wraps a request whose result is not wanted.
    #[must_use]
    pub fn new<R: ServiceRequest>(request: R) -> Self {
        Self { service: R::SERVICE, op: None, timeout: None, body: AnyValue::new(request) }
    }
}

/// A notification from a service to the application.
#[derive(Debug)]
pub struct Notice {
    /// The service that sends it.
    pub service: ServiceId,
    /// The notification, of a type that the service defines.
    pub body: AnyValue,
    /// Builds the command to submit if the application does not use the service.
    pub fallback: Option<fn(&AnyValue) -> Option<Command>>,
}

impl Notice {
    /// Wraps a notification that may be ignored.
    #[must_use]
    pub fn new(service: ServiceId, body: impl Value) -> Self {
        Self { service, body: AnyValue::new(body), fallback: None }
    }
}
