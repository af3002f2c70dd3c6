//! A real API server validates the Kubernetes manifests.

#[path = "../../common/manifests.rs"]
mod manifests;

use super::services::Services;
use serde_json::json;

#[test]
#[ignore = "needs servers"]
fn api_server_accepts_the_manifests() {
    let services = Services::get();
    services.create_restricted_namespace("deployment");
    let mut objects = ["secret.example.yaml", "rgroups.yaml"].map(manifests::read).concat();
    // No controller runs, so create a pod as the StatefulSet would.
    let set = objects.iter().find(|object| object["kind"] == "StatefulSet").unwrap();
    let (metadata, spec) = (json!({"name": "rgroups-0"}), &set["spec"]["template"]["spec"]);
    objects.push(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
    for object in objects {
        let version = object["apiVersion"].as_str().unwrap();
        let root = if version == "v1" { "api" } else { "apis" };
        let kind = object["kind"].as_str().unwrap().to_lowercase();
        let path = format!("{root}/{version}/namespaces/deployment/{kind}s?fieldValidation=Strict");
        services.call("POST", &path, &object);
    }
}
