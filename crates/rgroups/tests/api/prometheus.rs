//! A real Prometheus scrapes three members, and evaluates the shipped alert rules under faults.
//! The rules wait for about three minutes in total.

use crate::common::{Kind, config};
use crate::simulated::{secs, size, until, voter};
use rgroups::rpc::CallOptions;
use rgroups::{Channel, Message};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use tokio::net::TcpListener;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/prometheus/alerts.yml");

fn get(url: &str) -> Option<String> {
    let config = ureq::Agent::config_builder().proxy(None).timeout_global(Some(secs(10)));
    config.build().new_agent().get(url).call().ok()?.body_mut().read_to_string().ok()
}

struct Prometheus {
    process: Child,
    address: SocketAddr,
    dir: std::path::PathBuf,
}

impl Prometheus {
    fn start(targets: &[SocketAddr]) -> Self {
        let dir = std::env::temp_dir().join(format!("rgroups-prometheus-{}", targets[0].port()));
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"}, "rule_files": [RULES],
            "scrape_configs": [{"job_name": "members", "static_configs": [{"targets": targets}]}],
        });
        std::fs::create_dir_all(&dir).expect("created");
        std::fs::write(dir.join("prometheus.yml"), config.to_string()).expect("written");
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr());
        let address = free.expect("a free port");
        let mut command = Command::new("prometheus");
        command.current_dir(&dir).arg(format!("--web.listen-address={address}"));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        Self { process: command.stderr(Stdio::null()).spawn().expect("installed"), address, dir }
    }

    /// Waits until the series of `query` have exactly these values of `label`.
    fn expect(&self, query: &str, label: &str, expected: &[&str]) {
        let deadline = Instant::now() + secs(120);
        loop {
            let text = get(&format!("http://{}/api/v1/query?query={query}", self.address));
            let response: Value =
                serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default();
            let series = response["data"]["result"].as_array().into_iter().flatten();
            let values: BTreeSet<_> = series.filter_map(|s| s["metric"][label].as_str()).collect();
            if values.iter().eq(expected) {
                return;
            }
            assert!(Instant::now() < deadline, "{query}: {values:?} instead of {expected:?}");
            std::thread::sleep(secs(1));
        }
    }

    fn expect_alerts(&self, names: &[&str]) {
        self.expect("ALERTS%7Balertstate=%22firing%22%7D", "alertname", names);
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait(), std::fs::remove_dir_all(&self.dir));
    }
}

async fn transport_address(channel: &Channel) -> SocketAddr {
    let mut known = channel.inspect().await.expect("running").physical.into_iter();
    known.find(|(member, _)| *member == channel.address()).expect("bound").1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus"]
async fn each_alert_fires_in_its_fault() {
    let config = config(Kind::Udp);
    let member = |name| voter(Channel::builder(config.clone()).name(name));
    let (a, b) = (member("A").join("shop").await.unwrap(), member("B").join("shop").await.unwrap());
    let (c, unread) = member("C").connect("shop").await.unwrap();
    let mut targets = Vec::new();
    for channel in [&a, &b, &c] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        targets.push(listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, channel.monitor().router()).into_future());
    }
    a.counter("n").increment().await.unwrap();
    a.call_bytes(b.address(), "method", "", CallOptions::default()).await.unwrap();
    let prometheus = Prometheus::start(&targets);
    prometheus.expect("rgroups_build_info", "member", &["A", "B", "C"]);
    prometheus.expect("ALERTS", "alertname", &[]);

    let sample = prometheus.dir.join("metrics");
    std::fs::write(&sample, get(&format!("http://{}/metrics", targets[0])).unwrap()).unwrap();
    let mut promtool = Command::new("promtool");
    let lint = promtool.args(["check", "metrics"]).stdin(std::fs::File::open(sample).unwrap());
    let lint = lint.output().unwrap();
    assert!(lint.status.success() && lint.stderr.is_empty(), "{lint:?}");

    let sender = a.clone();
    let flood = tokio::spawn(async move {
        for _ in 0..2_000 {
            sender.send(Message::multicast(vec![0; 10_000])).await.unwrap();
        }
    });
    prometheus.expect_alerts(&["RgroupsSenderBlocked"]);
    prometheus.expect("ALERTS", "peer", &["C"]);
    drop(unread);
    flood.await.unwrap();
    prometheus.expect("ALERTS", "alertname", &[]);

    c.admin().block([transport_address(&a).await, transport_address(&b).await]);
    a.admin().block([transport_address(&c).await]);
    b.admin().block([transport_address(&c).await]);
    prometheus.expect_alerts(&["RgroupsQuorumLost", "RgroupsSplitView"]);
    [&a, &b, &c].iter().for_each(|channel| channel.admin().heal());
    until(|| size(&a) == 3).await;
    prometheus.expect("ALERTS", "alertname", &[]);

    a.evict(c.address(), "test").await.unwrap();
    prometheus.expect_alerts(&["RgroupsMemberStopped"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus"]
async fn conflict_and_state_loss_raise_their_alerts() {
    let config = config(Kind::Udp);
    let a = Channel::builder(config.clone()).voters(1).join("rivals").await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let prometheus = Prometheus::start(&[listener.local_addr().unwrap()]);
    tokio::spawn(axum::serve(listener, a.monitor().router()).into_future());

    let other = "1-00000002".parse().unwrap();
    let _b = Channel::builder(config).voters(1).store_id(other).join("rivals").await.unwrap();
    prometheus.expect_alerts(&["RgroupsStoreConflict"]);
    a.resolve_store_conflict(a.store_status().unwrap().id.unwrap(), other).await.unwrap();
    prometheus.expect("ALERTS", "alertname", &[]);

    let mut backup = Vec::new();
    a.backup_store(&mut backup).await.unwrap();
    a.restore_store(&mut &backup[..], true).await.unwrap();
    prometheus.expect_alerts(&["RgroupsStateLost"]);
}
