//! The sources of member addresses under test, each with a way to make it fail.

use super::proxy::Proxy;
use super::services::Services;
use super::{eventually, scratch, unique_name};
use crate::peer::Peer;
use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;

pub(super) trait Source {
    /// Returns the discovery URL.
    fn url(&self) -> String;

    /// Starts or ends an outage.
    fn set_down(&mut self, is_down: bool);

    /// Adds the addresses of members that are about to start. Returns `false` if the members write
    /// them by themselves.
    fn add(&mut self, _members: &[SocketAddr]) -> bool {
        false
    }
}

/// A directory behind a symbolic link, which points to a device during an outage.
pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) fn new() -> Self {
        let mut this = Self(scratch());
        fs::create_dir(this.0.join("data")).expect("writable");
        this.set_down(false);
        this
    }
}

impl Source for Directory {
    fn url(&self) -> String {
        format!("file://{}/link", self.0.display())
    }

    fn set_down(&mut self, is_down: bool) {
        let target = if is_down { "/dev/null" } else { "data" };
        std::os::unix::fs::symlink(target, self.0.join("next")).expect("writable");
        fs::rename(self.0.join("next"), self.0.join("link")).expect("writable");
    }
}

/// An SQLite file. During an outage, a directory occupies the path of its journal.
pub(super) struct Sqlite(pub(super) PathBuf);

impl Source for Sqlite {
    fn url(&self) -> String {
        format!("sqlite://{}/members.db", self.0.display())
    }

    fn set_down(&mut self, is_down: bool) {
        let journal = self.0.join("members.db-journal");
        let change = || if is_down { fs::create_dir(&journal) } else { fs::remove_dir(&journal) };
        eventually(|| change().map_err(|e| e.to_string()));
    }
}

/// A server behind a proxy. In the URL, `SERVER` stands for the proxy's address.
pub(super) struct Server(pub(super) &'static str, pub(super) Proxy);

impl Source for Server {
    fn url(&self) -> String {
        self.0.replace("SERVER", &self.1.address.to_string())
    }

    fn set_down(&mut self, is_down: bool) {
        self.1.set_down(is_down);
    }
}

/// A new namespace of the Kubernetes API server, behind a proxy.
pub(super) struct Pods {
    services: Services,
    namespace: String,
    proxy: Proxy,
}

impl Pods {
    pub(super) fn new(services: &Services, ip: IpAddr) -> Self {
        let namespace = unique_name();
        services.create_namespace(&namespace);
        Self { services: services.clone(), namespace, proxy: Proxy::start(ip, services.kubernetes) }
    }
}

impl Source for Pods {
    fn url(&self) -> String {
        let Self { services: Services { dir, .. }, namespace, proxy } = self;
        format!(
            "k8s://{namespace}/app=orders?masterHost={}&masterPort={}&caCertFile={dir}/ca.crt\
             &saTokenFile={dir}/token&operationAttempts=1",
            proxy.address.ip(),
            proxy.address.port()
        )
    }

    fn set_down(&mut self, is_down: bool) {
        self.proxy.set_down(is_down);
    }

    fn add(&mut self, members: &[SocketAddr]) -> bool {
        let mut ips: Vec<_> = members.iter().map(SocketAddr::ip).collect();
        ips.dedup();
        ips.into_iter().for_each(|ip| self.services.create_pod(&self.namespace, "orders", ip));
        true
    }
}

/// A dnsmasq process, which is restarted when its records change.
pub(super) struct NameServer {
    address: SocketAddr,
    record_type: &'static str,
    members: Vec<SocketAddr>,
    process: Option<Peer>,
}

impl NameServer {
    pub(super) fn new(ip: IpAddr, record_type: &'static str) -> Self {
        let address = TcpListener::bind((ip, 0)).and_then(|l| l.local_addr()).expect("a free port");
        let mut this = Self { address, record_type, members: Vec::new(), process: None };
        this.set_down(false);
        this
    }
}

impl Source for NameServer {
    fn url(&self) -> String {
        let Self { address, record_type, .. } = self;
        format!("dns://members.example.org?dns_record_type={record_type}&dns_address={address}")
    }

    fn set_down(&mut self, is_down: bool) {
        self.process = None;
        if is_down {
            return;
        }
        let mut dnsmasq = Command::new("dnsmasq");
        dnsmasq.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"]);
        dnsmasq.args(["--bind-interfaces", "--local=/example.org/"]);
        dnsmasq.arg(format!("--listen-address={}", self.address.ip()));
        dnsmasq.arg(format!("--port={}", self.address.port()));
        for (i, at) in self.members.iter().enumerate() {
            let mut host = "members.example.org".to_owned();
            if self.record_type == "SRV" {
                dnsmasq.arg(format!("--srv-host={host},m{i}.{host},{}", at.port()));
                host = format!("m{i}.{host}");
            }
            dnsmasq.arg(format!("--host-record={host},{}", at.ip()));
        }
        self.process = Some(Peer::start("dnsmasq", dnsmasq));
        eventually(|| TcpStream::connect(self.address).map_err(|e| format!("dnsmasq: {e}")));
    }

    fn add(&mut self, members: &[SocketAddr]) -> bool {
        self.members.extend(members);
        self.set_down(false);
        true
    }
}
