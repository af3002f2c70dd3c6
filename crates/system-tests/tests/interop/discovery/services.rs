//! The servers that `.ci/services` has started.

use serde_json::{Value, json};
use std::net::IpAddr;
use std::process::Command;

#[derive(Clone)]
pub(super) struct Services {
    /// The directory with `ca.crt` and `token` of the Kubernetes API server.
    pub(super) dir: String,
    pub(super) postgres: u16,
    pub(super) mysql: u16,
    pub(super) kubernetes: u16,
    pub(super) s3: u16,
}

impl Services {
    /// Panics if the servers are not running.
    pub(super) fn get() -> Self {
        let dir = std::env::var("RGROUPS_SERVICES").expect("this test must run under .ci/services");
        let port = std::env::var("RGROUPS_SERVICES_PORT").expect("set by the script");
        let port: u16 = port.parse().expect("a port");
        Self { dir, postgres: port, mysql: port + 1, kubernetes: port + 2, s3: port + 3 }
    }

    /// Returns the rows of a PostgreSQL query, one per line.
    pub(super) fn psql(&self, sql: &str) -> String {
        let url = format!("postgres://member:example@127.0.0.1:{}/postgres", self.postgres);
        output(Command::new("psql").args(["-XAt", &url, "-c", sql]))
    }

    pub(super) fn create_namespace(&self, name: &str) {
        self.call_api("POST", "namespaces", &json!({"metadata": {"name": name}}));
    }

    /// Creates a namespace that enforces the `restricted` Pod Security Standard.
    pub(super) fn create_restricted_namespace(&self, name: &str) {
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        self.call_api("POST", "namespaces", &json!({"metadata": {"name": name, "labels": labels}}));
    }

    /// Creates a running pod with the label `app`.
    pub(super) fn create_pod(&self, namespace: &str, app: &str, ip: IpAddr) {
        let name = format!("{app}-{}", ip.to_string().replace(['.', ':'], "-"));
        let pods = format!("namespaces/{namespace}/pods");
        let pod = json!({
            "metadata": {"name": name, "labels": {"app": app}},
            "spec": {"containers": [{"name": "member", "image": "none"}]},
        });
        self.call_api("POST", &pods, &pod);
        let status = json!({"status": {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}]}});
        self.call_api("PATCH", &format!("{pods}/{name}/status"), &status);
    }

    fn call_api(&self, method: &str, path: &str, body: &Value) {
        self.call(method, &format!("api/v1/{path}"), body);
    }

    pub(super) fn call(&self, method: &str, path: &str, body: &Value) {
        let token = std::fs::read_to_string(format!("{}/token", self.dir)).expect("a token");
        let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "-X", method]);
        curl.args(["--cacert", &format!("{}/ca.crt", self.dir), "-d", &body.to_string()]);
        curl.args(["-H", &format!("Authorization: Bearer {}", token.trim())]);
        curl.args(["-H", &format!("Content-Type: application/{kind}")]);
        output(curl.arg(format!("https://127.0.0.1:{}/{path}", self.kubernetes)));
    }
}

fn output(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
