//! Runs the futures of asynchronous clients on the provider's own thread.

use rgroups_core::stack::provider::{ProviderError, UnknownName};
use std::error::Error;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// A single-threaded runtime that is created on first use.
#[derive(Debug, Default)]
pub(crate) struct Blocking(Option<Runtime>);

impl Blocking {
    /// Runs `operation` to completion, or cancels it after `timeout`.
    pub(crate) fn run<T>(
        &mut self,
        timeout: Duration,
        operation: impl Future<Output = Result<T, ProviderError>>,
    ) -> Result<T, ProviderError> {
        let runtime = match &mut self.0 {
            Some(runtime) => runtime,
            none => none.insert(Builder::new_current_thread().enable_all().build()?),
        };
        match runtime.block_on(async { tokio::time::timeout(timeout, operation).await }) {
            Ok(Err(e)) if e.is::<UnknownName>() => Err(e),
            Ok(result) => result.map_err(|e| with_causes(&*e).into()),
            Err(_) => Err(format!("timed out after {timeout:?}").into()),
        }
    }
}

impl Drop for Blocking {
    fn drop(&mut self) {
        // A host name lookup cannot be cancelled, and an ordinary drop would wait for it.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Formats an error followed by the causes that its message does not include.
fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&e| e.source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hanging_operation_times_out() {
        let result =
            Blocking::default().run::<()>(Duration::from_millis(1), std::future::pending());
        assert_eq!(result.unwrap_err().to_string(), "timed out after 1ms");
    }
}
