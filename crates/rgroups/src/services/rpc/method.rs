//! The definition of a typed method, which its callers and its handler share.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Mutex, PoisonError};

use super::RpcError;
use crate::Diagnose;
use crate::codec::Cbor;
use crate::process::PerProcess;

/// A method with arguments of type `A`, which returns a `T` or fails with an `E`. All three are
/// encoded with the codec `C`. Use a tuple or a struct for several arguments.
///
/// ```
/// use rgroups::rpc::Method;
///
/// const PRICE: Method<String, u64> = Method::new("price");
/// ```
pub struct Method<A, T, E = String, C = Cbor> {
    name: &'static str,
    pub(super) limits: Limits,
    is_idempotent: bool,
    arguments: PhantomData<fn(A) -> C>,
    result: PhantomData<fn() -> Result<T, E>>,
}

/// How a member runs the handlers of a method.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) concurrency: usize,
    pub(super) runs_to_completion: bool,
}

impl Limits {
    pub(super) const DEFAULT: Self = Self { concurrency: 1024, runs_to_completion: false };
}

impl<A, T, E, C> Method<A, T, E, C> {
    /// Defines the method called `name`, which must be unique on a channel.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            limits: Limits::DEFAULT,
            is_idempotent: false,
            arguments: PhantomData,
            result: PhantomData,
        }
    }

    /// Like [`Method::new`], for a name that is known only at run time.
    ///
    /// The process keeps one copy of each distinct name until it ends, so do not pass names from an
    /// unbounded or untrusted source.
    pub fn from_name(name: &str) -> Self {
        static NAMES: PerProcess<Mutex<BTreeSet<&'static str>>> = PerProcess::new(Mutex::default);
        let mut names = NAMES.get().lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = names.get(name) {
            return Self::new(known);
        }
        let name: &str = String::from(name).leak();
        names.insert(name);
        Self::new(name)
    }

    /// Sets how many handlers of this method a member runs at once. Default: 1,024.
    ///
    /// Further requests wait in arrival order, and hold their callers' flow control credit. One that
    /// would wait too long for its deadline is refused with [`RpcError::Overloaded`]. Only the
    /// method that is passed to [`serve`](crate::ChannelBuilder::serve) needs the setting, but
    /// [`call_any`](crate::Channel::call_any) sends fewer requests in vain if it knows it too.
    ///
    /// # Panics
    /// Panics if `handlers` is 0.
    #[must_use]
    pub const fn limit(mut self, handlers: usize) -> Self {
        assert!(handlers > 0, "the limit of an RPC method must be at least 1");
        self.limits.concurrency = handlers;
        self
    }

    /// Lets a handler that has started finish after the caller's deadline. Default: it is cancelled
    /// at its next `await`. Use this for handlers that are not cancel safe.
    #[must_use]
    pub const fn run_to_completion(mut self) -> Self {
        self.limits.runs_to_completion = true;
        self
    }

    /// Declares that running a request twice has the same effect as running it once. Default: it does not.
    ///
    /// If a target leaves the view during the call, [`call_any`](crate::Channel::call_any) and calls by key
    /// then repeat the request, at most twice. The attempts may overlap, because the first target may only be
    /// cut off. Only the method that is passed to the call needs the setting.
    #[must_use]
    pub const fn idempotent(mut self) -> Self {
        self.is_idempotent = true;
        self
    }

    /// Returns the method's name.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the method's [limit](Method::limit).
    pub const fn concurrency(&self) -> usize {
        self.limits.concurrency
    }

    /// Returns whether the method [runs to completion](Method::run_to_completion).
    pub const fn runs_to_completion(&self) -> bool {
        self.limits.runs_to_completion
    }

    /// Returns whether the method is [idempotent](Method::idempotent).
    pub const fn is_idempotent(&self) -> bool {
        self.is_idempotent
    }
}

impl<A, T, E, C> Clone for Method<A, T, E, C> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A, T, E, C> Copy for Method<A, T, E, C> {}

impl<A, T, E, C> fmt::Debug for Method<A, T, E, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Method").field(&self.name).finish()
    }
}

/// The error of a handler that is registered with [`serve_dynamic`](crate::ChannelBuilder::serve_dynamic).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HandlerError<E> {
    /// An error of the method. The caller gets [`CallError::Handler`].
    Typed(E),
    /// The arguments have another type, for this reason, and the handler has done nothing. The caller gets
    /// [`RpcError::Remote`], but [`call_any`](crate::Channel::call_any) first tries other workers.
    InvalidArguments(String),
    /// An unexpected failure, like a panic. The caller gets [`RpcError::Remote`] with this message.
    Unexpected(String),
}

/// The error of a call to a [`Method`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError<E> {
    /// The handler ran and returned this error.
    #[error("the RPC handler failed: {0}")]
    Handler(E),
    /// The call failed for another reason.
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

impl<E> CallError<E> {
    /// Returns whether the handler has run or may have; see [`RpcError::may_have_applied`].
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Handler(_) => true,
            Self::Rpc(error) => error.may_have_applied(),
        }
    }
}

const HANDLER_FAILED: &str = "RG0807";

impl<E: fmt::Debug> fmt::Debug for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Handler(error) => {
                write!(f, "the RPC handler failed: {error:?} [{HANDLER_FAILED}]")
            }
            Self::Rpc(error) => fmt::Debug::fmt(error, f),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> Diagnose for CallError<E> {
    fn code(&self) -> &'static str {
        match self {
            Self::Handler(_) => HANDLER_FAILED,
            Self::Rpc(error) => error.code(),
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            Self::Handler(_) => None,
            Self::Rpc(error) => error.hint(),
        }
    }
}
