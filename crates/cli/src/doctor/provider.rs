//! Checks the discovery provider of a stack: an external source of member addresses, such as DNS or
//! a database. The check only reads from it.

use super::RESPONSE_TIMEOUT;
use super::finding::{Finding, Findings, Kind};
use crate::output::escaped;
use rgroups::{Channel, Config};

/// Reports the result of one lookup, and the groups at the listed addresses. Returns whether the
/// stack has a provider.
pub(super) fn check(config: &Config, cluster: Option<&str>, findings: &mut Findings) -> bool {
    // The provider of TCPPING only resolves its host names, which have their own check.
    let provider = config.plan().providers().find(|_| config.plan().find("TCPPING").is_none());
    let Some((_, mut provider)) = provider else { return false };
    let mut add =
        |kind, text: String| findings.add(Finding::new(kind, "discovery", escaped(&text)));
    let Some(cluster) = cluster else {
        add(Kind::Note, "pass --cluster NAME to query the discovery provider".into());
        return true;
    };
    // A provider blocks on its own runtime, which is not allowed on a thread of this one.
    let lookup = std::thread::scope(|scope| {
        scope.spawn(move || (provider.lookup(cluster), provider.take_warnings())).join()
    });
    let (found, warnings) = lookup.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    warnings.into_iter().for_each(|warning| add(Kind::Warn, warning));
    match found {
        Err(e) => add(Kind::Fail, format!("failed to look up members: {e}")),
        Ok(endpoints) if endpoints.is_empty() => {
            add(Kind::Note, format!("the provider lists no address for cluster {cluster}"));
        }
        Ok(endpoints) => {
            let listed = format!("the provider lists {} addresses", endpoints.len());
            let observer = Channel::builder(config.clone()).name("rgroups doctor").observe(cluster);
            let views = observer.map_err(|e| e.to_string()).and_then(|mut observer| {
                rgroups::block_on(observer.views(RESPONSE_TIMEOUT)).map_err(|e| e.to_string())
            });
            match views {
                Ok(views) => {
                    views
                        .iter()
                        .for_each(|view| add(Kind::Ok, format!("{listed}; found view {view}")));
                }
                Err(e) => add(Kind::Warn, format!("{listed}, but {e}")),
            }
        }
    }
    true
}
