//! The HTTP routes of a [`Monitor`].

use super::Monitor;
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;

impl Monitor {
    /// Returns routes to merge into an axum 0.8 router. Requires the cargo feature `axum`.
    ///
    /// | route | response |
    /// |---|---|
    /// | `GET /metrics` | [`Monitor::metrics`] |
    /// | `GET /healthz` | 200 if the member [is live](crate::Health::is_live), else 503 and the reason |
    /// | `GET /readyz` | 200 if it [is ready](crate::Health::is_ready), else 503 and the reasons |
    ///
    /// The routes have no authentication, and the metrics contain the names of members, topics and RPC
    /// methods.
    pub fn router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        Router::new()
            .route("/metrics", get(metrics))
            .route("/healthz", get(liveness))
            .route("/readyz", get(readiness))
            .with_state(self.clone())
    }
}

async fn metrics(State(monitor): State<Monitor>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], monitor.metrics().await)
}

async fn liveness(State(monitor): State<Monitor>) -> (StatusCode, String) {
    match monitor.health().await {
        health if health.is_live() => (StatusCode::OK, "live\n".to_owned()),
        health => (StatusCode::SERVICE_UNAVAILABLE, format!("{health}\n")),
    }
}

async fn readiness(State(monitor): State<Monitor>) -> (StatusCode, String) {
    let health = monitor.health().await;
    let status = if health.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, format!("{health}\n"))
}
