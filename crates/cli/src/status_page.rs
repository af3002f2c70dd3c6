//! `status --http`: serves the page of an existing cluster, without being a member.

use crate::args::StatusArgs;
use crate::failure::Failure;
use crate::signals::Signals;
use crate::{observe, web};
use std::net::SocketAddr;

/// Serves the cluster page until a signal arrives. A cluster that does not respond is shown as such.
pub(crate) async fn run(a: &StatusArgs, address: SocketAddr, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let config = a.observe.connection.config()?;
    // The page starts its own observer for its first client, which is too late to report a bad setting.
    drop(observe::start(&a.cluster, config.clone())?);
    let (listener, address) = web::bind(address).await?;
    web::spawn(listener, &a.http_host, (&a.cluster, config), web::Extra::None);
    web::print_page_url(address, json);
    Ok(signals.next().await)
}
