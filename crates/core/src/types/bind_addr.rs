//! The rule that selects a member's local address. The driver resolves it, because only the driver
//! knows the network interfaces.

use crate::types::attributes::AttrValue;
use alloc::string::{String, ToString};
use core::net::IpAddr;

/// The value of JGroups' `bind_addr`.
///
/// It is an IP address, an interface or host name, one of `GLOBAL`, `SITE_LOCAL`, `LINK_LOCAL`,
/// `NON_LOOPBACK` and `LOOPBACK`, a pattern such as `match-interface:eth.*`, or a comma-separated
/// list of these. In a list, the first match wins.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub struct BindAddr(String);

impl BindAddr {
    /// Returns the rule as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the address if the rule is a single IP address literal.
    #[must_use]
    pub fn literal(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }
}

impl From<IpAddr> for BindAddr {
    fn from(ip: IpAddr) -> Self {
        BindAddr(ip.to_string())
    }
}

impl AttrValue for BindAddr {
    const KIND: &'static str = "an address, the name of an interface or host, GLOBAL, SITE_LOCAL, \
        LINK_LOCAL, NON_LOOPBACK, LOOPBACK, match-interface:, match-host: or match-address: with a \
        pattern, or a comma-separated list of these";

    fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let rules = text.split(',').any(|rule| !rule.trim().is_empty());
        rules.then(|| BindAddr(text.to_string()))
    }

    fn show(&self) -> String {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_address_is_a_literal() {
        let of = |text| BindAddr::parse(text).unwrap().literal();
        assert_eq!(of(" ::1 "), Some(IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1])));
        assert_eq!(of("10.0.0.1,LOOPBACK"), None);
        assert_eq!(of("eth0"), None);
        assert_eq!(BindAddr::parse(" , "), None);
    }
}
