//! Serves the cluster page of `up`, with its fault injection.

use crate::args::UpArgs;
use crate::failure::Failure;
use crate::up::control;
use crate::up::host::ClusterSpec;
use crate::{join, output, web};
use serde_json::json;
use std::net::Ipv4Addr;

const DEFAULT_PORT: u16 = 7880;

/// Starts the server and prints its address.
pub(super) async fn serve(
    a: &UpArgs,
    spec: &ClusterSpec,
    requests: control::Sender,
    json: bool,
) -> Result<(), Failure> {
    let (listener, address) = match a.http.http {
        _ if a.no_http => return Ok(()),
        Some(address) => web::bind(address).await?,
        None => match web::bind((Ipv4Addr::LOCALHOST, DEFAULT_PORT).into()).await {
            Ok(bound) => bound,
            Err(_) => web::bind((Ipv4Addr::LOCALHOST, 0).into()).await?,
        },
    };
    let config = join::config(spec.transport, &spec.hosts, &spec.stack)?;
    let token = web::Token::generate()?;
    // A browser never sends the fragment to a server.
    let url = format!("http://{address}/#token={}", token.0);
    let extra = web::Extra::Actions(token, requests);
    web::spawn(listener, &a.http.http_host, (&spec.cluster, config), extra);
    match json {
        true => output::object("page", json!({"url": url})),
        false => output::line(&format!("cluster page: {url}")),
    }
    Ok(())
}
