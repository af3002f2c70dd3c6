//! Text that the application adds to its member's report.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Channel;
use crate::driver::Service;
use crate::driver::shared::Shared;
use crate::types::diagnose::readable_debug;
use crate::{Diagnose, MemberReport};

/// The most bytes of all keys and values of a member, so that its report fits one message.
const MAX_BYTES: usize = 16_000;
/// The bytes that an annotation needs besides its key and value.
const OVERHEAD: usize = 6;

/// The error of [`Channel::annotate`].
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the annotations of this member would have {bytes} bytes, and the limit is {MAX_BYTES}")]
#[non_exhaustive]
pub struct AnnotationsTooLarge {
    /// The size that all annotations would have, in bytes.
    pub bytes: usize,
}

readable_debug!(AnnotationsTooLarge);

impl Diagnose for AnnotationsTooLarge {
    fn code(&self) -> &'static str {
        "RG0312"
    }

    fn hint(&self) -> Option<String> {
        Some("shorten the annotation, or remove others".to_owned())
    }
}

#[derive(Debug, Default)]
struct Annotations(Mutex<BTreeMap<String, String>>);

impl Annotations {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Service for Annotations {
    fn report(&self, _shared: &Shared, report: &mut MemberReport) {
        report.annotations = self.lock().clone();
    }
}

impl Channel {
    /// Sets or removes an *annotation*: text about this member that `rgroups status --json` shows.
    ///
    /// Unlike [metadata](crate::ChannelBuilder::metadata), an annotation can change, and is sent only to the
    /// observers that ask for it. The call has no effect on a closed channel.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the member's keys and values would exceed 16,000 bytes.
    pub fn annotate(&self, key: &str, value: Option<&str>) -> Result<(), AnnotationsTooLarge> {
        let Some(annotations) = self.shared().services.get_or_insert_with(Annotations::default)
        else {
            return Ok(());
        };
        let mut entries = annotations.lock();
        let Some(value) = value else {
            entries.remove(key);
            return Ok(());
        };
        let mut bytes = key.len() + value.len() + OVERHEAD;
        for (other_key, other_value) in entries.iter().filter(|(other, _)| *other != key) {
            bytes += other_key.len() + other_value.len() + OVERHEAD;
        }
        if bytes > MAX_BYTES {
            return Err(AnnotationsTooLarge { bytes });
        }
        entries.insert(key.to_owned(), value.to_owned());
        Ok(())
    }
}
