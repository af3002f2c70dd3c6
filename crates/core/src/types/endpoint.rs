//! Network endpoints that may be given by host name.

use super::attributes::AttrValue;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::str::FromStr;

/// A host and a port. Parses from `host:port` and from JGroups' `host[port]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display, derive_more::From)]
pub enum Endpoint {
    /// An IP address and a port.
    #[from]
    Addr(SocketAddr),
    /// A host name and a port. The name is resolved again at each discovery.
    #[display("{_0}:{_1}")]
    Name(String, u16),
}

impl Endpoint {
    /// Returns the port.
    #[must_use]
    pub fn port(&self) -> u16 {
        match self {
            Endpoint::Addr(addr) => addr.port(),
            Endpoint::Name(_, port) => *port,
        }
    }

    /// Returns the socket address, unless a name has to be resolved first.
    #[must_use]
    pub fn addr(&self) -> Option<SocketAddr> {
        match self {
            Endpoint::Addr(addr) => Some(*addr),
            Endpoint::Name(..) => None,
        }
    }

    /// Parses a comma-separated list, and removes duplicates.
    ///
    /// # Errors
    ///
    /// Returns a description of the first invalid entry.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let mut all = Vec::new();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let endpoint = entry.parse()?;
            if !all.contains(&endpoint) {
                all.push(endpoint);
            }
        }
        Ok(all)
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(addr) = text.parse() {
            return Ok(Endpoint::Addr(addr));
        }
        let bracketed = text.strip_suffix(']').and_then(|t| t.rsplit_once('['));
        let (host, port) = bracketed
            .or_else(|| text.rsplit_once(':'))
            .ok_or_else(|| format!("{text:?} has no port"))?;
        let port: u16 = port.trim().parse().map_err(|_| format!("invalid port {port:?}"))?;
        let host = host.trim();
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        if host.eq_ignore_ascii_case("localhost") {
            Ok(Endpoint::Addr(([127, 0, 0, 1], port).into()))
        } else if let Ok(ip) = host.parse::<IpAddr>() {
            Ok(Endpoint::Addr((ip, port).into()))
        } else if host.chars().all(is_name_char) && host.chars().any(|c| c.is_ascii_alphabetic()) {
            Ok(Endpoint::Name(host.into(), port))
        } else {
            Err(format!("{host:?} is neither an IP address nor a host name"))
        }
    }
}

impl AttrValue for Vec<Endpoint> {
    const KIND: &'static str = "hosts with ports, such as 10.0.0.1:7800,node2:7800";

    fn parse(text: &str) -> Option<Self> {
        Endpoint::parse_list(text).ok()
    }

    fn show(&self) -> String {
        self.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_and_names_in_both_notations() {
        let text = "localhost[7800], 10.0.0.1[7801],10.0.0.1:7801,[::1]:5,db-1.example[9]";
        let list = Endpoint::parse_list(text).expect("valid");
        assert_eq!(list.show(), "127.0.0.1:7800,10.0.0.1:7801,[::1]:5,db-1.example:9");
        assert_eq!(list[3], Endpoint::Name("db-1.example".into(), 9));
    }

    #[test]
    fn rejects_malformed_entries() {
        for text in ["10.0.0.1", "10.0.0.1[x]", "10.0.0.300:1", "a b:1", ":1", "node:70000"] {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }
}
