//! A real API server validates the Kubernetes manifests.

use super::services::Services;
use rgroups_system_tests::manifests;
use serde_json::json;

#[test]
#[ignore = "needs servers"]
fn api_server_accepts_the_manifests() {
    assert_accepted("rgroups.yaml", "stateful-set");
    assert_accepted("in-memory.yaml", "deployment");
}

fn assert_accepted(file: &str, namespace: &str) {
    let services = Services::get();
    services.create_restricted_namespace(namespace);
    let mut objects =
        ["secret.example.yaml", "network-policy.yaml", file].map(manifests::read).concat();
    // No controller runs, so create a pod as the StatefulSet or the Deployment would.
    let mut specs = objects.iter().map(|object| &object["spec"]);
    let workload = specs.find(|spec| spec["template"].is_object()).expect("a workload");
    let (metadata, mut spec) = (json!({"name": "rgroups-0"}), workload["template"]["spec"].clone());
    for claim in workload["volumeClaimTemplates"].as_array().into_iter().flatten() {
        let name = &claim["metadata"]["name"];
        let volume = json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        spec["volumes"].as_array_mut().expect("a list").push(volume);
    }
    objects.push(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
    for object in objects {
        let version = object["apiVersion"].as_str().expect("a string");
        let root = if version == "v1" { "api" } else { "apis" };
        let kind = object["kind"].as_str().expect("a string").to_lowercase();
        let kind = kind.strip_suffix('y').map_or(format!("{kind}s"), |stem| format!("{stem}ies"));
        let path = format!("{root}/{version}/namespaces/{namespace}/{kind}?fieldValidation=Strict");
        services.call("POST", &path, &object);
    }
}
