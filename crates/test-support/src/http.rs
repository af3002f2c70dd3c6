//! A blocking HTTP client for tests.

use serde_json::Value;
use std::time::{Duration, Instant};

/// Sends a request, and returns the status and the body. The status is 0 if there is no response.
pub fn send(method: &str, url: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
    let agent = config.timeout_global(Some(super::TIMEOUT * 2)).build().new_agent();
    let request = ureq::http::Request::builder().method(method).uri(url);
    let request = headers.iter().fold(request, |r, (name, value)| r.header(*name, *value));
    let response = match body {
        "" => agent.run(request.body(()).expect("a valid request")),
        body => agent.run(request.body(body).expect("a valid request")),
    };
    match response {
        Ok(mut r) => (r.status().as_u16(), r.body_mut().read_to_string().unwrap_or_default()),
        Err(e) => (0, e.to_string()),
    }
}

/// Sends a GET request, and returns the status and the body.
pub fn get(url: &str) -> (u16, String) {
    send("GET", url, &[], "")
}

/// Sends a GET request, and parses the body as JSON.
pub fn get_json(url: &str) -> Value {
    let (_, body) = get(url);
    serde_json::from_str(&body).expect(&body)
}

/// Repeats a GET request until it returns `status` and a body that contains `text`.
pub fn await_response(url: &str, status: u16, text: &str) {
    let deadline = Instant::now() + super::TIMEOUT * 3;
    loop {
        let response = get(url);
        if response.0 == status && response.1.contains(text) {
            return;
        }
        assert!(Instant::now() < deadline, "{url}: {response:?} instead of {status} {text:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
