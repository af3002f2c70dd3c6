//! Waiting for members and resolving their names.

use crate::failure::Failure;
use crate::output;
use rgroups::{Address, Channel};
use std::time::Duration;

/// How long name resolution waits for the members of the view to announce their names.
const NAMES_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the view has at least `count` members.
pub(crate) async fn wait_for(count: usize, timeout: Duration, ch: &Channel) -> Result<(), Failure> {
    let mut views = ch.views();
    let enough = async {
        while views.latest().members().len() < count {
            views
                .next()
                .await
                .ok_or_else(|| Failure::run("cannot wait for members: the channel closed"))?;
        }
        Ok(())
    };
    tokio::time::timeout(timeout, enough).await.unwrap_or_else(|_| {
        let view = ch.view();
        Err(Failure::join(format!(
            "only {} of {count} members joined within {timeout:?}: {}",
            view.members().len(),
            output::view(ch, &view)
        )))
    })
}

/// Returns the only member of the current view that has `name` as its name or address.
///
/// Names are not unique, so this waits for the names of all members, not just the first match.
pub async fn resolve(ch: &Channel, name: &str) -> Result<Address, Failure> {
    let mut view = ch.view();
    let all_named = async {
        loop {
            ch.names_known(&view).await;
            let latest = ch.view();
            if latest.id() == view.id() {
                return;
            }
            view = latest;
        }
    };
    let _ = tokio::time::timeout(NAMES_TIMEOUT, all_named).await;

    let members = || view.members().iter().copied();
    let matches = |m: &Address| ch.name_of(*m).as_deref() == Some(name) || m.to_string() == name;
    match members().filter(matches).collect::<Vec<_>>().as_slice() {
        [] => Err(Failure::run(format!(
            "cannot resolve member name: no member {name:?} in {}",
            output::view(ch, &view)
        ))),
        [member] => {
            for unnamed in members().filter(|m| m != member && ch.name_of(*m).is_none()) {
                tracing::warn!("member {unnamed} has not announced its name; it may be {name:?}");
            }
            Ok(*member)
        }
        several => {
            let addresses: Vec<String> = several.iter().map(Address::to_string).collect();
            let message = format!(
                "ambiguous name: {} members are named {name:?}: {}",
                several.len(),
                addresses.join(", ")
            );
            Err(Failure::run(message)
                .hint("use one of these addresses instead of the name, or choose unique names"))
        }
    }
}
