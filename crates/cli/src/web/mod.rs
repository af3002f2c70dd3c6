//! The HTTP server of `node`, `status` and `up`: the cluster page and its API (`docs/reference/http.md`).

mod access;
mod feed;
mod server;

pub(crate) use access::Token;
pub(crate) use server::bind;

use self::access::HostPolicy;
use self::feed::Feed;
use crate::output;
use crate::up::control::{self, Reply, Request};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{StatusCode, header};
use axum::response::sse::{self, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router, middleware};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rgroups::{Config, Monitor};
use serde_json::json;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;

/// The path, media type and content of each file of the page.
const FILES: [(&str, &str, &str); 3] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("page/page.js")),
];
/// The routes of [`Monitor::router`].
const MONITOR_PATHS: [&str; 3] = ["/metrics", "/healthz", "/readyz"];
const MAX_ACTION_BYTES: usize = 4_096;

/// The routes that a command serves besides the page.
pub(crate) enum Extra {
    None,
    /// Metrics and health of a node.
    Monitor(Arc<NodeMonitor>),
    /// The fault injection of `up`.
    Actions(Token, control::Sender),
}

/// The source of a node's metrics and health.
pub(crate) struct NodeMonitor {
    pub(crate) cluster: String,
    /// Set once the node has joined.
    pub(crate) joined: OnceLock<Monitor>,
}

/// Serves the page of `cluster` in the background. `hosts` are the accepted names of this server,
/// besides IP addresses and `localhost`.
pub(crate) fn spawn(
    listener: TcpListener,
    hosts: &[String],
    (cluster, config): (&str, Config),
    extra: Extra,
) {
    let mut router = Router::new()
        .route("/api/v1/cluster", get(snapshot))
        .route("/api/v1/events", get(events))
        .with_state(Feed::start(cluster, config));
    for (path, media_type, content) in FILES {
        router = router.route(path, get(([(header::CONTENT_TYPE, media_type)], content)));
    }
    let mut paths = vec!["/api/v1/cluster", "/api/v1/events"];
    match extra {
        Extra::None => {}
        Extra::Monitor(monitor) => {
            paths.extend(MONITOR_PATHS);
            router = router.merge(monitor_routes(monitor));
        }
        Extra::Actions(token, requests) => {
            paths.push("/api/v1/actions");
            let authorize = middleware::from_fn_with_state(token, access::authorize);
            let handler = post(act).with_state(requests).route_layer(authorize);
            let handler = handler.layer(DefaultBodyLimit::max(MAX_ACTION_BYTES));
            router = router.route("/api/v1/actions", handler);
        }
    }
    let index = Json(json!({"schema": 1, "paths": paths}));
    spawn_router(listener, hosts, router.route("/api/v1", get(index)));
}

pub(crate) fn print_page_url(address: SocketAddr, json: bool) {
    if json {
        output::object("page", json!({"url": format!("http://{address}/")}));
    } else {
        output::line(&format!("** cluster page: http://{address}/"));
    }
}

/// Like [`spawn`], but serves only metrics and health.
pub(crate) fn spawn_monitor(listener: TcpListener, hosts: &[String], monitor: Arc<NodeMonitor>) {
    spawn_router(listener, hosts, monitor_routes(monitor));
}

fn monitor_routes(monitor: Arc<NodeMonitor>) -> Router {
    let handler = get(forward_to_monitor).with_state(monitor);
    MONITOR_PATHS.iter().fold(Router::new(), |router, path| router.route(path, handler.clone()))
}

fn spawn_router(listener: TcpListener, hosts: &[String], router: Router) {
    let is_loopback = listener.local_addr().is_ok_and(|at| at.ip().is_loopback());
    let policy = Arc::new(HostPolicy { names: hosts.to_vec(), is_loopback });
    let router = router.layer(middleware::from_fn_with_state(policy, access::check_host));
    tokio::spawn(server::serve(listener, router));
}

async fn snapshot(State(feed): State<Feed>) -> Response {
    match feed.subscribe().next().await {
        Some(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        None => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

async fn events(
    State(feed): State<Feed>,
    Extension(busy): Extension<server::Busy>,
) -> impl IntoResponse {
    Sse::new(futures_util::stream::unfold(
        (feed.subscribe(), busy),
        async |(mut subscription, busy)| {
            let event = sse::Event::default().event("snapshot").data(subscription.next().await?);
            Some((Ok::<_, Infallible>(event), (subscription, busy)))
        },
    ))
}

async fn forward_to_monitor(
    State(monitor): State<Arc<NodeMonitor>>,
    request: axum::extract::Request,
) -> Response {
    match monitor.joined.get() {
        Some(monitor) => {
            TowerToHyperService::new(monitor.router::<()>()).call(request).await.into_response()
        }
        None if request.uri().path() == "/healthz" => "live\n".into_response(),
        None if request.uri().path() == "/metrics" => {
            let media_type = "text/plain; version=0.0.4; charset=utf-8";
            ([(header::CONTENT_TYPE, media_type)], metrics_during_join(&monitor.cluster))
                .into_response()
        }
        None => (StatusCode::SERVICE_UNAVAILABLE, "joining\n").into_response(),
    }
}

/// Returns those series of [`Monitor::metrics`] that have a value before the join completes.
fn metrics_during_join(cluster: &str) -> String {
    let group = cluster.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
    let gauges = [
        ("joined", "1 if the first join has completed.", 0),
        ("live", "0 if the member should be restarted.", 1),
        ("ready", "1 if the member is ready for work.", 0),
    ];
    let format = |(name, help, value)| {
        format!(
            "# HELP rgroups_{name} {help}\n# TYPE rgroups_{name} gauge\n\
             rgroups_{name}{{group=\"{group}\"}} {value}\n"
        )
    };
    gauges.map(format).concat()
}

async fn act(
    State(requests): State<control::Sender>,
    Json(request): Json<Request>,
) -> (StatusCode, Json<Reply>) {
    let reply = control::submit(&requests, request).await;
    (if reply.ok { StatusCode::OK } else { StatusCode::CONFLICT }, Json(reply))
}
