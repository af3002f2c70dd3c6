//! The error for damaged data.

use std::error::Error;
use std::io;

/// Describes data that differs from what was written. Unlike after other errors of the storage, a
/// retry is no remedy.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Corruption(pub(crate) String);

impl Corruption {
    /// Returns the corruption that `error` reports, if any.
    pub(crate) fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// Returns an error with `message`, which reports corruption if `cause` does.
    pub(crate) fn rephrase(cause: &(dyn Error + 'static), message: String) -> io::Error {
        if cause.is::<Self>() || cause.downcast_ref().and_then(Self::of).is_some() {
            Self(message).into()
        } else {
            io::Error::other(message)
        }
    }
}

impl From<Corruption> for io::Error {
    fn from(corruption: Corruption) -> Self {
        Self::new(io::ErrorKind::InvalidData, corruption)
    }
}
