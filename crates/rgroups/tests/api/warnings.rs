//! Records the warnings and errors of all members of this process. A test that reads them gives its
//! members unique names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Mutex, Once};
use tracing::field::{Field, Visit};
use tracing::span;

/// The warnings of each member. A search of all would block the log thread, which then drops records.
static WARNINGS: Mutex<BTreeMap<String, Vec<Fields>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Fields(BTreeMap<&'static str, String>);

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}

struct Recorder;

impl tracing::Subscriber for Recorder {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() <= tracing::Level::WARN
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let member = fields.0.remove("member").unwrap_or_default();
        WARNINGS.lock().expect("not poisoned").entry(member).or_default().push(fields);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

pub(crate) fn start_recording() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        tracing::subscriber::set_global_default(Recorder).expect("the only subscriber")
    });
}

/// Returns the text of the first warning with this code that `member` has logged.
pub(crate) fn find(member: &str, code: &str) -> Option<String> {
    all(member, code).into_iter().next()
}

/// Returns the texts of all warnings with this code that `member` has logged, oldest first.
pub(crate) fn all(member: &str, code: &str) -> Vec<String> {
    let has_code = |fields: &&Fields| fields.0.get("code").is_some_and(|c| c == code);
    let warnings = WARNINGS.lock().expect("not poisoned");
    let found = warnings.get(member).into_iter().flatten().filter(has_code);
    found.filter_map(|w| w.0.get("message").cloned()).collect()
}

/// Returns the codes of all warnings that `member` has logged.
pub(crate) fn codes(member: &str) -> BTreeSet<String> {
    let warnings = WARNINGS.lock().expect("not poisoned");
    let found = warnings.get(member).into_iter().flatten();
    found.filter_map(|w| w.0.get("code").cloned()).collect()
}

/// Waits in virtual time for a warning that is repeated every minute. Warnings are emitted by
/// another thread, and dropped if it lags.
pub(crate) async fn repeated(member: &str, code: &str) -> String {
    for _ in 0..10 {
        for _ in 0..60 {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            std::thread::sleep(std::time::Duration::from_millis(10));
            if let Some(text) = find(member, code) {
                return text;
            }
        }
    }
    panic!("{member} did not log {code}")
}
