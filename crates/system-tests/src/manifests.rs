//! Reads the Kubernetes manifests of `deploy/kubernetes`.

use serde_json::Value;
use yaml_rust2::{Yaml, YamlLoader};

/// Returns the objects of a manifest file.
pub fn read(file: &str) -> Vec<Value> {
    let path = format!("{}/../../deploy/kubernetes/{file}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("the manifest exists");
    YamlLoader::load_from_str(&text).expect("valid YAML").into_iter().map(to_json).collect()
}

fn to_json(yaml: Yaml) -> Value {
    match yaml {
        Yaml::String(text) => text.into(),
        Yaml::Integer(number) => number.into(),
        Yaml::Boolean(flag) => flag.into(),
        Yaml::Array(items) => items.into_iter().map(to_json).collect(),
        Yaml::Hash(entries) => {
            let entry =
                |(key, value): (Yaml, _)| (key.into_string().expect("a key"), to_json(value));
            entries.into_iter().map(entry).collect()
        }
        other => panic!("unexpected YAML: {other:?}"),
    }
}
