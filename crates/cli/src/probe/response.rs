//! Parses the responses of diagnostics handlers, as far as they are structured.

use serde_json::{Value, json};
use std::net::SocketAddr;

/// A response from one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    /// The source address.
    pub(crate) from: SocketAddr,
    /// The unparsed text.
    pub(crate) text: String,
}

impl Response {
    /// Returns the name and physical address, which identify the member. A member that has joined
    /// the multicast group on several interfaces responds several times.
    pub(crate) fn identity(&self) -> (&str, &str) {
        let first = self.text.lines().next().unwrap_or_default();
        let name = first.split_once(" [ip=").or_else(|| first.split_once(" (ip="));
        let (name, rest) = name.unwrap_or((first, ""));
        // An IPv6 address contains brackets, so only a final bracket ends the header.
        (name, rest.split([',', ')']).next().unwrap_or_default().trim_end_matches(']'))
    }

    /// Returns the `key=value` entries after the first line, in order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        let rest = self.text.split_once('\n').map_or("", |(_, rest)| rest);
        let end = if rest.contains("\r\n") { "\r\n" } else { "\n" };
        rest.split(end).filter_map(|entry| entry.split_once('='))
    }

    /// Returns the physical addresses listed in the `member-addrs` entry.
    pub(crate) fn member_addresses(&self) -> Vec<SocketAddr> {
        let list = self.entries().find(|(key, _)| *key == "member-addrs").map_or("", |(_, v)| v);
        let one = |a: &str| {
            // Java prints `hostname/address` if it knows the host name. The list and each IPv6
            // address may be in brackets, and an IPv6 address may have a zone.
            let (host, port) = a.rsplit('/').next()?.trim().rsplit_once(':')?;
            let ip = host.trim_matches(['[', ']']).split('%').next()?.parse().ok()?;
            Some(SocketAddr::new(ip, port.trim_end_matches(']').parse().ok()?))
        };
        list.split(',').filter_map(one).collect()
    }

    fn header(&self, key: &str) -> Option<&str> {
        let first = self.text.lines().next()?;
        let (_, value) = first.split_once(&format!(" {key}="))?;
        Some(value.split([',', ']']).next().unwrap_or(value))
    }

    /// Returns the parsed fields and the full text as JSON.
    pub(crate) fn json(&self) -> Value {
        let (name, physical) = self.identity();
        let entries: serde_json::Map<String, Value> =
            self.entries().map(|(k, v)| (k.to_owned(), v.trim().into())).collect();
        let of_entries = |key: &str| entries.get(key).and_then(Value::as_str).map(str::to_owned);
        let field = |key: &str| self.header(key).map(str::to_owned).or_else(|| of_entries(key));
        json!({
            "from": self.from.to_string(), "name": name, "physical": physical,
            "cluster": field("cluster"), "version": field("version"),
            "entries": entries, "text": self.text,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(text: &str) -> Response {
        Response { from: ([127, 0, 0, 1], 7500).into(), text: text.into() }
    }

    #[test]
    fn default_response_has_one_entry_per_line() {
        let a =
            response("A (ip=127.0.0.1:7800)\nview=[A|0] (1) [A]\ncluster=demo\nversion=5.5.6\n");
        assert_eq!(a.identity(), ("A", "127.0.0.1:7800"));
        assert_eq!(a.json()["cluster"], "demo");
        assert_eq!(a.json()["entries"]["view"], "[A|0] (1) [A]");
    }

    #[test]
    fn ipv6_addresses_parse_with_and_without_brackets() {
        let a = response(
            "A [ip=[fd00::1]:7800, 2 mbr(s), cluster=demo, version=5.5.6]\n\
             member-addrs=[fd00::1]:7800,fd00:0:0:0:0:0:0:2%eth0:7801\r\n",
        );
        assert_eq!(a.identity(), ("A", "[fd00::1]:7800"));
        let addresses: Vec<String> = a.member_addresses().iter().map(ToString::to_string).collect();
        assert_eq!(addresses, ["[fd00::1]:7800", "[fd00::2]:7801"]);
    }

    #[test]
    fn keyed_response_starts_with_member_header() {
        let a = response(
            "A [ip=10.0.0.1:7800, 2 mbr(s), cluster=demo, version=5.5.6 (java 17)]\n\
             member-addrs=10.0.0.1:7800,host/10.0.0.2:7800\r\nops=\na\nb\r\n",
        );
        assert_eq!(a.identity(), ("A", "10.0.0.1:7800"));
        assert_eq!(a.json()["cluster"], "demo");
        assert_eq!(a.json()["version"], "5.5.6 (java 17)");
        assert_eq!(a.entries().nth(1), Some(("ops", "\na\nb")));
        let addresses = a.member_addresses();
        assert_eq!(addresses, [([10, 0, 0, 1], 7800).into(), ([10, 0, 0, 2], 7800).into()]);
    }
}
