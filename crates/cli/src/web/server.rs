//! Accepts HTTP/1 connections, within limits that protect the member in the same process.

use crate::failure::Failure;
use axum::Router;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::AbortHandle;

/// The number of open connections beyond which a new one replaces another, so that idle clients
/// can neither exhaust the descriptors nor lock out the health checks.
const MAX_CONNECTIONS: usize = 128;
/// The time that a client has for the header of each request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of a connection's buffers, which bounds the header of a request.
const MAX_BUFFER_BYTES: usize = 32 * 1024;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Marks a connection as busy for as long as it exists. Each request has one as an extension, which
/// a streaming response must keep.
#[derive(Clone)]
pub(super) struct Busy {
    _requests: Arc<()>,
}

struct Connection {
    task: AbortHandle,
    /// Shared with the service of the connection, and with each [`Busy`].
    requests: Arc<()>,
}

impl Connection {
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.requests) <= 2
    }
}

/// Closes the oldest idle connection. If most are busy, it closes the oldest of those instead,
/// because a new connection is idle until its request arrives.
fn evict(open: &mut VecDeque<Connection>) {
    let most_are_idle = open.iter().filter(|c| c.is_idle()).count() > open.len() / 2;
    let index = open.iter().position(|c| c.is_idle() == most_are_idle).unwrap_or(0);
    if let Some(connection) = open.remove(index) {
        connection.task.abort();
    }
}

/// Binds the listener, and returns it with its address.
pub(crate) async fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr), Failure> {
    let bound = TcpListener::bind(address).await.and_then(|l| Ok((l.local_addr()?, l)));
    bound.map(|(at, listener)| (listener, at)).map_err(|e| {
        Failure::run(format!("cannot listen for HTTP on {address}: {e}"))
            .hint("pass another address to --http or --http-monitor; port 0 selects a free port")
    })
}

pub(super) async fn serve(listener: TcpListener, router: Router) {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_BUFFER_BYTES);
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
        let requests = Arc::new(());
        let (router, shared) = (TowerToHyperService::new(router.clone()), Arc::clone(&requests));
        let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
            let busy = Busy { _requests: Arc::clone(&shared) };
            request.extensions_mut().insert(busy.clone());
            let response = router.call(request);
            async move {
                let _busy = busy;
                response.await
            }
        });
        let task = tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
        open.push_back(Connection { task: task.abort_handle(), requests });
        open.retain(|connection| !connection.task.is_finished());
        if open.len() > MAX_CONNECTIONS {
            evict(&mut open);
        }
    }
}
