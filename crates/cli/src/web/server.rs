//! Accepts HTTP/1 connections, within limits that protect the member in the same process.

use crate::failure::Failure;
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;

/// The number of open connections beyond which a new one replaces the oldest, so that idle clients
/// can neither exhaust the descriptors nor lock out the health checks.
const MAX_CONNECTIONS: usize = 128;
/// The time that a client has for the header of each request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Binds the listener, and returns it with its address.
pub(crate) async fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr), Failure> {
    let bound = TcpListener::bind(address).await.and_then(|l| Ok((l.local_addr()?, l)));
    bound.map(|(at, listener)| (listener, at)).map_err(|e| {
        Failure::run(format!("cannot listen for HTTP on {address}: {e}"))
            .hint("pass another address to --http; port 0 selects a free port")
    })
}

pub(super) async fn serve(listener: TcpListener, router: Router) {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    let mut open = VecDeque::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(e) => {
                tracing::debug!("failed to accept an HTTP connection: {e}");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let service = TowerToHyperService::new(router.clone());
        open.push_back(tokio::spawn(builder.serve_connection(TokioIo::new(stream), service)));
        open.retain(|connection| !connection.is_finished());
        if open.len() > MAX_CONNECTIONS {
            open.pop_front().inspect(|oldest| oldest.abort());
        }
    }
}
