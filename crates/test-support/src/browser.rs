//! Drives a headless Chromium through chromedriver (W3C WebDriver).

use crate::http::{await_response, send};
use crate::{Proc, TIMEOUT};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};

/// A browser window, which closes when it is dropped.
#[derive(Debug)]
pub struct Browser {
    session: String,
    _driver: Proc,
}

impl Browser {
    /// Starts the browser.
    pub fn start() -> Self {
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr());
        let port = free.expect("a free port").port();
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={port}"));
        let mut browser = Self {
            session: format!("http://127.0.0.1:{port}"),
            _driver: Proc::start_command(command),
        };
        await_response(&format!("{}/status", browser.session), 200, "ready");
        #[cfg_attr(windows, expect(unused_mut))]
        let mut args = vec![
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-sync",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-proxy-server",
            "--disable-dev-shm-usage",
            "--window-size=1400,1200",
        ];
        // Chromium's sandbox does not work for root.
        #[cfg(unix)]
        args.extend(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let options =
            json!({"goog:chromeOptions": {"args": args}, "goog:loggingPrefs": {"browser": "ALL"}});
        let session = browser.post("session", &json!({"capabilities": {"alwaysMatch": options}}));
        browser.session += &format!("/session/{}", session["sessionId"].as_str().expect("an id"));
        browser
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        let (status, text) =
            send("POST", &format!("{}/{path}", self.session), &[], &body.to_string());
        assert_eq!(status, 200, "{path}: {text}");
        serde_json::from_str::<Value>(&text).expect("JSON")["value"].take()
    }

    /// Loads a page.
    pub fn open(&self, url: &str) {
        self.post("url", &json!({"url": url}));
    }

    /// Sets the width of the window, in pixels.
    pub fn resize(&self, width: u32) {
        let metrics =
            json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.post(
            "goog/cdp/execute",
            &json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": metrics}),
        );
    }

    /// Returns the value of a JavaScript expression.
    pub fn evaluate(&self, expression: &str) -> Value {
        self.post("execute/sync", &json!({"script": format!("return {expression}"), "args": []}))
    }

    /// Clicks the element that an XPath expression selects.
    pub fn click(&self, xpath: &str) {
        self.post(&format!("{}/click", self.element(xpath)), &json!({}));
    }

    /// Types `text` into the element that an XPath expression selects. A newline presses the enter key.
    pub fn type_text(&self, xpath: &str, text: &str) {
        self.post(&format!("{}/value", self.element(xpath)), &json!({"text": text}));
    }

    /// Returns the WebDriver path of an element.
    fn element(&self, xpath: &str) -> String {
        let found = self.post("element", &json!({"using": "xpath", "value": xpath}));
        let id = found.as_object().and_then(|o| o.values().next()?.as_str()).expect("an element");
        format!("element/{id}")
    }

    /// Returns the text of each element that a CSS selector selects.
    pub fn texts(&self, selector: &str) -> Vec<String> {
        let all = format!("[...document.querySelectorAll({selector:?})].map(e => e.textContent)");
        serde_json::from_value(self.evaluate(&all)).expect("strings")
    }

    /// Waits until a selected element contains `text`.
    pub fn await_text(&self, selector: &str, text: &str) {
        let deadline = Instant::now() + TIMEOUT * 2;
        while !self.texts(selector).iter().any(|found| found.contains(text)) {
            assert!(
                Instant::now() < deadline,
                "no {text:?} in {selector}: {:?}",
                self.texts("body")
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Returns the console messages, which include exceptions and blocked requests.
    pub fn console(&self) -> Value {
        self.post("se/log", &json!({"type": "browser"}))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        send("DELETE", &self.session, &[], "");
    }
}
