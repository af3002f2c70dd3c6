//! The forms of `TCPPING.initial_hosts` that depend on the rest of the configuration: hosts without
//! a port, and the list in `initial_hosts_file`.

use rgroups_core::Endpoint;
use rgroups_core::plan::{PlanProblem, StackPlan};
use rgroups_core::protocols::discovery::TcpPingConfig;
use std::net::IpAddr;

/// The attribute of TCPPING that names a file of hosts, which replaces `initial_hosts`.
pub(super) const FILE_ATTRIBUTE: &str = "initial_hosts_file";

/// Parses hosts that are separated by commas or white space. `#` starts a comment. A host without
/// a port gets port 0, which [`apply_default_port`] replaces.
pub(super) fn parse(text: &str) -> Result<Vec<Endpoint>, String> {
    let lines = text.lines().map(|line| line.split_once('#').map_or(line, |(hosts, _)| hosts));
    let entries = lines.flat_map(|line| line.split([',', ' ', '\t'])).filter(|e| !e.is_empty());
    let with_port =
        |entry: &str| match entry.parse::<IpAddr>().is_ok() || !entry.contains([':', '[']) {
            true => format!("{entry}[0]"),
            false => entry.to_owned(),
        };
    Endpoint::parse_list(&entries.map(with_port).collect::<Vec<_>>().join(","))
}

/// Gives the hosts without a port the transport's `bind_port`, as JGroups does. Fails with a
/// description if there is such a host and `bind_port` is 0.
pub(super) fn apply_default_port(plan: &mut StackPlan) -> Result<(), PlanProblem> {
    let Some(transport) = plan.transport().map(|t| t.name()) else { return Ok(()) };
    let default = plan.get(transport, "bind_port").ok().and_then(|port| port.parse().ok());
    let Some(config) = plan.find_mut("TCPPING").and_then(|p| p.get_mut::<TcpPingConfig>()) else {
        return Ok(());
    };
    for host in config.initial_hosts.iter_mut().filter(|host| host.port() == 0) {
        let Some(default) = default.filter(|port| *port != 0) else {
            let message = format!(
                "TCPPING.initial_hosts has a host without a port, and {transport}.bind_port is 0: \
                 add the port, as in 10.0.0.1[7800]"
            );
            let causes = [("TCPPING", "initial_hosts"), (transport, "bind_port")];
            return Err(PlanProblem::error(&causes, message));
        };
        match host {
            Endpoint::Addr(addr) => addr.set_port(default),
            Endpoint::Name(_, port) => *port = default,
        }
    }
    Ok(())
}
