//! The definition of a typed method, which its callers and its handler share.

use std::fmt;
use std::marker::PhantomData;

use super::RpcError;
use crate::Diagnose;
use crate::codec::Cbor;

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
    arguments: PhantomData<fn(A) -> C>,
    result: PhantomData<fn() -> Result<T, E>>,
}

impl<A, T, E, C> Method<A, T, E, C> {
    /// Defines the method called `name`, which must be unique on a channel.
    pub const fn new(name: &'static str) -> Self {
        Self { name, arguments: PhantomData, result: PhantomData }
    }

    /// Returns the method's name.
    pub const fn name(&self) -> &'static str {
        self.name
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

/// The error of a call to a [`Method`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError<E> {
    /// The handler ran and returned this error.
    #[error("the RPC handler failed: {0}")]
    Handler(E),
    /// The call failed for another reason.
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

impl<E: fmt::Debug + fmt::Display> Diagnose for CallError<E> {
    fn code(&self) -> &'static str {
        match self {
            Self::Handler(_) => "RG0807",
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
