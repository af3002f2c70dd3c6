//! Protects the HTTP server from other web sites that the operator's browser has open.

use crate::failure::Failure;
use crate::output;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::sync::Arc;

const RESPONSE_HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The values of the `Host` header that the server accepts. DNS rebinding needs a host name that the
/// attacker controls, so IP addresses are always accepted.
#[derive(Debug)]
pub(super) struct HostPolicy {
    pub(super) names: Vec<String>,
    pub(super) is_loopback: bool,
}

impl HostPolicy {
    fn accepts(&self, host: &str, path: &str) -> bool {
        // Scrapers and load balancers use names that the node cannot know.
        if !self.is_loopback && super::MONITOR_PATHS.contains(&path) {
            return true;
        }
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let name = authority.host();
        let mut known = self.names.iter().map(String::as_str).chain(["localhost"]);
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || known.any(|known| known.eq_ignore_ascii_case(name))
    }
}

fn header_of(request: &Request, name: HeaderName) -> Option<&str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Rejects requests for unknown host names, and adds the security headers.
pub(super) async fn check_host(
    State(policy): State<Arc<HostPolicy>>,
    request: Request,
    next: Next,
) -> Response {
    // A request without the header does not come from a browser.
    let host = header_of(&request, header::HOST);
    let mut response = match host.is_none_or(|host| policy.accepts(host, request.uri().path())) {
        true => next.run(request).await,
        false => {
            let text =
                "unknown host name; use the IP address, or allow the name with --http-host\n";
            (StatusCode::MISDIRECTED_REQUEST, text).into_response()
        }
    };
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The secret that authorizes actions: 128 random bits in hexadecimal.
#[derive(Clone)]
pub(crate) struct Token(pub(crate) String);

impl Token {
    pub(crate) fn generate() -> Result<Self, Failure> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes)
            .map_err(|e| Failure::run(format!("cannot generate the token of the page: {e}")))?;
        Ok(Self(output::hex(&bytes)))
    }
}

/// Rejects requests from other origins and those without the bearer token.
pub(super) async fn authorize(
    State(token): State<Token>,
    request: Request,
    next: Next,
) -> Response {
    let origin =
        header_of(&request, header::ORIGIN).map(|o| o.split_once("://").unwrap_or_default().1);
    if origin.is_some() && origin != header_of(&request, header::HOST) {
        return (StatusCode::FORBIDDEN, "cross-site requests are not allowed\n").into_response();
    }
    let offered =
        header_of(&request, header::AUTHORIZATION).and_then(|v| v.strip_prefix("Bearer "));
    // Comparing digests keeps the timing independent of the token.
    if offered.is_none_or(|offered| Sha256::digest(offered) != Sha256::digest(&token.0)) {
        let text = "wrong or missing token; open the address that `rgroups up` has printed\n";
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
        return (StatusCode::UNAUTHORIZED, challenge, text).into_response();
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_listed_names_are_accepted() {
        let policy = |is_loopback| HostPolicy { names: vec!["ops.example".into()], is_loopback };
        for host in ["127.0.0.1:7880", "[::1]:80", "10.0.0.1", "localhost:1", "OPS.example:7880"] {
            assert!(policy(true).accepts(host, "/"), "{host}");
        }
        for host in ["", "evil.example", "localhost.evil.example", "127.0.0.1.evil.example:80"] {
            assert!(!policy(false).accepts(host, "/api/v1/cluster"), "{host}");
            assert!(!policy(true).accepts(host, "/metrics"), "{host}");
            assert!(policy(false).accepts(host, "/metrics"), "{host}");
        }
    }
}
