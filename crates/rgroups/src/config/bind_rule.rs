//! Syntax check of `bind_addr` rules. The rules are resolved to an address later, when a member
//! binds its sockets.

use rgroups_core::types::attributes::nearest;
use std::net::IpAddr;

/// Keywords that select the first address of a scope.
const SCOPES: [&str; 6] =
    ["global", "site_local", "link_local", "non_loopback", "loopback", "localhost"];

/// Prefixes of the rules that match a regular expression.
const PATTERNS: [&str; 3] = ["match-interface:", "match-address:", "match-host:"];

/// Checks the syntax of a comma-separated list of rules. The error describes the expected input.
pub(super) fn check(list: &str) -> Result<(), String> {
    let mut rules = list.split(',').map(str::trim).filter(|r| !r.is_empty()).peekable();
    if rules.peek().is_none() {
        return Err("an address or a rule, such as match-interface:eth0".to_owned());
    }
    rules.try_for_each(check_rule)
}

fn check_rule(rule: &str) -> Result<(), String> {
    let lower = rule.to_ascii_lowercase();
    // An IPv6 literal may carry a zone, as in `fe80::1%eth0`.
    let literal = rule.split('%').next().unwrap_or(rule);
    if literal.parse::<IpAddr>().is_ok() || SCOPES.contains(&lower.as_str()) {
        return Ok(());
    }
    if let Some((pattern, rest)) = lower.split_once(':') {
        let pattern = format!("{pattern}:");
        if PATTERNS.contains(&pattern.as_str()) && !rest.is_empty() {
            return Ok(());
        }
        return Err(match nearest(&pattern, PATTERNS.into_iter()) {
            Some(n) if rest.is_empty() => format!("a regular expression after {n}"),
            Some(n) => format!("a rule; did you mean {n}…?"),
            None => format!("an address or a rule ({}…)", PATTERNS.join("…, ")),
        });
    }
    // Anything else is an interface or host name, unless it looks like a misspelled keyword.
    match nearest(&lower, SCOPES.into_iter()) {
        Some(n) if !rule.contains('.') => Err(format!("an address or a rule; did you mean {n}?")),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_jgroups_bind_rule_syntax() {
        for good in [
            "match-interface:eth2,match-interface:eth0,site_local,loopback",
            "SITE_LOCAL",
            "10.0.0.1",
            "::1",
            "match-address:192.168.*",
            "host.example.org",
            "eth0",
            "fe80::1%eth0",
        ] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for wrong in ["", "site-local", "match-interfac:eth0", "match-interface:"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
