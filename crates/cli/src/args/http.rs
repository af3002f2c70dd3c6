//! The options of the HTTP server of `node` and `up`.

use clap::Args;
use std::net::{Ipv4Addr, SocketAddr};

#[derive(Debug, Args)]
pub(crate) struct HttpArgs {
    /// Serve HTTP on this address, such as 0.0.0.0:7880. A port alone binds to loopback.
    #[arg(long, env = "RGROUPS_HTTP", value_parser = address, value_name = "[IP:]PORT")]
    pub(crate) http: Option<SocketAddr>,
    /// Host names under which browsers may open the page, besides localhost and IP addresses.
    #[arg(long, env = "RGROUPS_HTTP_HOST", value_delimiter = ',', value_name = "NAME")]
    pub(crate) http_host: Vec<String>,
}

pub(super) fn address(text: &str) -> Result<SocketAddr, String> {
    let port = text.strip_prefix("localhost:").unwrap_or(text).parse::<u16>();
    port.map(|port| (Ipv4Addr::LOCALHOST, port).into()).or_else(|_| text.parse()).map_err(|_| {
        "expected a port or an IP address with a port, such as 7880, 0.0.0.0:7880 or [::]:7880"
            .into()
    })
}
