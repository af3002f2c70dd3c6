//! Validation of the nested blocks of FORK (fork channel stacks) and RELAY (sites and bridges).
//!
//! The blocks have no effect: fork channels need no declaration, and RELAY is not implemented.
//! Their structure is still checked, so that mistakes in a file are reported.

use super::ignored_attributes::NO_FORK_PROTOCOLS;
use super::names;
use super::source::{Element, Session};

/// Checks the nested block of a FORK or RELAY element.
pub(super) fn check(session: &mut Session, e: &Element) {
    match names::strip_package(&e.name.text) {
        "FORK" => e.children.iter().for_each(|c| forks(session, c)),
        "RELAY2" | "RELAY3" => e.children.iter().for_each(|c| {
            sites(session, c);
        }),
        _ => {}
    }
}

/// If the root element of a file is a FORK or RELAY block, checks it and returns a description for
/// the error message.
pub(super) fn root(session: &mut Session, e: &Element) -> Option<&'static str> {
    match e.name.text.as_str() {
        "fork-stacks" => {
            forks(session, e);
            Some("it defines fork stacks; reference this file in the config attribute of FORK")
        }
        "RelayConfiguration" => {
            sites(session, e);
            Some("it defines sites; reference this file in the config attribute of RELAY")
        }
        _ => None,
    }
}

fn report_misplaced(session: &mut Session, inner: &Element, outer: &Element, expected: &str) {
    let message = format!("unexpected <{}> inside <{}>", inner.name.text, outer.name.text);
    session.error("RG0115", inner.name.at, message).label = format!("expected <{expected}>");
}

fn require_attribute(session: &mut Session, e: &Element, attribute: &str) {
    if e.attribute(attribute).is_none() {
        let message = format!("<{}> is missing the attribute {attribute:?}", e.name.text);
        session.error("RG0115", e.name.at, message);
    }
}

/// Returns the children called `name`, and reports every other child as an error.
fn children<'a>(session: &mut Session, e: &'a Element, name: &str) -> Vec<&'a Element> {
    for c in e.children.iter().filter(|c| c.name.text != name) {
        report_misplaced(session, c, e, name);
    }
    e.children.iter().filter(|c| c.name.text == name).collect()
}

/// Checks the `<fork-stacks>` block of FORK.
fn forks(session: &mut Session, e: &Element) {
    if e.name.text != "fork-stacks" {
        let message = format!("unexpected <{}> inside <FORK>", e.name.text);
        session.error("RG0115", e.name.at, message).label = "expected <fork-stacks>".into();
        return;
    }
    for stack in children(session, e, "fork-stack") {
        require_attribute(session, stack, "id");
        for protocol in children(session, stack, "config").iter().flat_map(|c| &c.children) {
            let message = format!("<{}> is ignored: {NO_FORK_PROTOCOLS}", protocol.name.text);
            session.warn("RG0114", protocol.name.at, message);
        }
    }
}

/// Checks the `<RelayConfiguration>` block of RELAY.
fn sites(session: &mut Session, e: &Element) {
    if e.name.text != "RelayConfiguration" {
        let message = format!("unexpected <{}> inside RELAY", e.name.text);
        session.error("RG0115", e.name.at, message).label = "expected <RelayConfiguration>".into();
        return;
    }
    for sites in children(session, e, "sites") {
        for site in children(session, sites, "site") {
            require_attribute(session, site, "name");
            for part in &site.children {
                match part.name.text.as_str() {
                    "bridges" => {
                        for bridge in children(session, part, "bridge") {
                            require_attribute(session, bridge, "config");
                        }
                    }
                    "forwards" => {
                        for forward in children(session, part, "forward") {
                            require_attribute(session, forward, "to");
                            require_attribute(session, forward, "gateway");
                        }
                    }
                    _ => report_misplaced(session, part, site, "bridges"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{ConfigError, ConfigLoader};

    fn messages(block: &str) -> Vec<String> {
        let text = format!("<config><SHARED_LOOPBACK/>{block}</config>");
        let report = match ConfigLoader::new().load_xml(&text) {
            Ok(config) => config.report().clone(),
            Err(ConfigError::File(report)) => *report,
            Err(other) => panic!("{other:?}"),
        };
        report.findings().iter().map(|f| f.message().to_owned()).collect()
    }

    #[test]
    fn fork_blocks_are_validated() {
        let good = "<FORK><fork-stacks><fork-stack id='a'><config><X/></config></fork-stack>\
                    </fork-stacks></FORK>";
        assert_eq!(messages(good), [format!("<X> is ignored: {}", super::NO_FORK_PROTOCOLS)]);
        let wrong = "<FORK><fork-stacks><fork-stack><stack/></fork-stack></fork-stacks></FORK>";
        assert_eq!(
            messages(wrong),
            [
                "<fork-stack> is missing the attribute \"id\"",
                "unexpected <stack> inside <fork-stack>",
            ]
        );
    }

    #[test]
    fn relay_blocks_are_validated() {
        let block = |inner: &str| {
            format!(
                "<relay.RELAY3 site='a'><RelayConfiguration><sites><site name='a'>{inner}</site>\
                 </sites></RelayConfiguration></relay.RELAY3>"
            )
        };
        let good = block("<bridges><bridge config='b.xml'/></bridges>");
        assert_eq!(messages(&good), ["RELAY3 is not implemented in rgroups"]);
        let wrong = block("<bridges><bridge/></bridges><forwards><forward to='x'/></forwards>");
        assert_eq!(
            messages(&wrong)[1..],
            [
                "<bridge> is missing the attribute \"config\"",
                "<forward> is missing the attribute \"gateway\"",
            ]
        );
    }
}
