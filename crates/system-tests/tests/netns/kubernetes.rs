//! The container of the Kubernetes manifests, with its command line, environment and probes, on
//! up to four hosts. dnsmasq on host 5 serves the name of the headless Service.

use crate::RGROUPS;
use crate::group::Testbed;
use rgroups_system_tests::manifests;
use rgroups_test_support::http::await_response;
use rgroups_test_support::{Proc, TIMEOUT, eventually};
use serde_json::Value;
use std::net::TcpStream;
use std::path::Path;

crate::tests![
    stateful_set_survives_a_rolling_update_and_a_crash,
    deployment_survives_a_surge_update
];

const NAMESPACE: &str = "prod";

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

/// Runs the container of pod `index` on a host, with `args` in place of its own if given.
fn start(
    world: &Testbed,
    dir: &Path,
    pod: &Value,
    (index, host): (usize, usize),
    args: &[&str],
) -> Proc {
    let container = &pod["containers"][0];
    let mut env: Vec<(String, String)> = Vec::new();
    let expand = |env: &[(String, String)], value: &Value| {
        env.iter().fold(text(value).to_owned(), |t, (name, v)| t.replace(&format!("$({name})"), v))
    };
    for variable in container["env"].as_array().expect("a list") {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            None => expand(&env, &variable["value"]),
            Some("metadata.name") => format!("rgroups-{index}"),
            Some("metadata.namespace") => NAMESPACE.to_owned(),
            Some("status.podIP") => format!("10.77.0.{host}"),
            Some("spec.nodeName") => format!("node-{host}"),
            Some(other) => panic!("unknown field {other}"),
        };
        env.push((text(&variable["name"]).to_owned(), value));
    }
    let (mount, user) =
        (text(&container["volumeMounts"][0]["mountPath"]), &pod["securityContext"]["runAsUser"]);
    let mode = pod["volumes"][0]["secret"]["defaultMode"].as_u64().expect("a mode");
    let mut prepare_volume = String::new();
    if let Some(path) = container["volumeMounts"][1]["mountPath"].as_str() {
        let volume = dir.join(format!("volume-{index}"));
        prepare_volume = format!(
            "install -d -m 2770 -g {user} {volume} {volume}/lost+found; \
             mount -t tmpfs tmpfs /var/lib; mkdir {path}; mount --bind {volume} {path};",
            volume = volume.display()
        );
    }
    let script = format!(
        "set -e; {prepare_volume} \
         mount --bind {dir}/resolv.conf /etc/resolv.conf; mount -t tmpfs tmpfs /run; \
         install -D -m {mode:o} -g {user} {dir}/cluster.key {mount}/cluster.key; install \"$0\" /run/rgroups; \
         exec setpriv --reuid {user} --regid {user} --clear-groups /run/rgroups \"$@\"",
        dir = dir.display()
    );
    let mut command = world.command(host);
    command.args(["sh", "-c", &script, RGROUPS.path]).args(args);
    let own = container["args"].as_array().into_iter().flatten().filter(|_| args.is_empty());
    command.args(own.map(|arg| expand(&env, arg))).envs(env);
    Proc::start_command(command)
}

fn stateful_set_survives_a_rolling_update_and_a_crash() {
    form_a_cluster_and_update("rgroups.yaml", "StatefulSet");
}

fn deployment_survives_a_surge_update() {
    form_a_cluster_and_update("in-memory.yaml", "Deployment");
}

fn form_a_cluster_and_update(file: &str, workload: &str) {
    let (world, objects) = (Testbed::new("tcp"), manifests::read(file));
    let object = |kind: &str| objects.iter().find(|o| o["kind"] == kind).expect("the object");
    let pod = &object(workload)["spec"]["template"]["spec"];
    let dir = std::env::temp_dir().join(format!("rgroups-{}-{workload}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("created");
    std::fs::write(dir.join("resolv.conf"), "nameserver 10.77.0.5\n").expect("written");
    assert_eq!(RGROUPS.run(&["keygen", &dir.join("cluster.key").to_string_lossy()]).code, Some(0));

    let service = text(&object("Service")["metadata"]["name"]);
    let record =
        |host| format!("--host-record={service}.{NAMESPACE}.svc.cluster.local,10.77.0.{host}");
    let mut dnsmasq = world.command(5);
    dnsmasq.args(["dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"]);
    dnsmasq.arg("--local=/cluster.local/").args((1..=4).map(record));
    let dnsmasq = Proc::start_command(dnsmasq);
    let is_listening = || world.on_host(5, || TcpStream::connect("10.77.0.5:53").is_ok());
    assert!(eventually(TIMEOUT, is_listening), "dnsmasq did not start: {}", dnsmasq.stderr());

    let probe = |name: &str, host: usize, status| {
        let (container, get) = (&pod["containers"][0], &pod["containers"][0][name]["httpGet"]);
        let mut ports = container["ports"].as_array().into_iter().flatten();
        let port =
            &ports.find(|port| port["name"] == get["port"]).expect("a port")["containerPort"];
        let url = format!("http://10.77.0.{host}:{port}{}", text(&get["path"]));
        world.on_host(5, || await_response(&url, status, ""));
    };
    let start_pod = |index: usize| start(&world, &dir, pod, (index, index + 1), &[]);
    // Like `kubectl exec rgroups-0 -- rgroups ARGS`.
    let exec = |args: &[&str]| {
        let ended = start(&world, &dir, pod, (0, 1), args).wait(TIMEOUT);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout.join("\n")
    };

    let mut pods = vec![start_pod(0)];
    probe("livenessProbe", 1, 200);
    probe("readinessProbe", 1, 503);
    pods.extend([start_pod(1), start_pod(2)]);
    (1..=3).for_each(|host| probe("readinessProbe", host, 200));
    assert!(exec(&["status", "shop"]).contains("All 3 members agree"));
    assert_eq!(exec(&["counter", "shop", "orders", "add", "7"]), "7");

    let terminate = |old: Proc| {
        old.signal("TERM");
        let ended = old.wait(TIMEOUT);
        assert_eq!(ended.code, Some(143), "{ended:?}");
        let mut lines = ended.stdout.iter().map(String::as_str).chain(ended.stderr.lines());
        assert!(lines.all(|line| serde_json::from_str::<Value>(line).is_ok()), "{ended:?}");
    };
    if workload == "StatefulSet" {
        for index in (0..3).rev() {
            terminate(pods.remove(index));
            pods.insert(index, start_pod(index));
            probe("readinessProbe", index + 1, 200);
        }
        // Dropping a process kills it.
        pods.clear();
        pods.extend((0..3).map(start_pod));
        (1..=3).for_each(|host| probe("readinessProbe", host, 200));
    } else {
        // Each new pod has a new name, and takes the host that is free.
        for (index, host) in [(3, 4), (4, 1), (5, 2)] {
            pods.push(start(&world, &dir, pod, (index, host), &[]));
            probe("readinessProbe", host, 200);
            terminate(pods.remove(0));
        }
    }
    assert_eq!(exec(&["counter", "shop", "orders", "add", "1"]), "8");
    std::fs::remove_dir_all(dir).expect("removed");
}
