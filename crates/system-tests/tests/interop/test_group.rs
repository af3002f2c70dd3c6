//! The ports and stack of a test group, and functions that start Java and Rust members in it.
//!
//! A *stock* member or file uses a configuration that JGroups ships, such as udp.xml. Most Java
//! members run `Peer.java` (in tests/java), and their names start with J.

use crate::RGROUPS;
use crate::peer::Peer;
use rgroups_test_support::CHILD_ENV;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, PoisonError};

/// Settings for fast failure detection and merging, equal on both sides.
const SETTINGS: [(&str, &str, &str); 4] = [
    ("FD_ALL3", "timeout", "6s"),
    ("FD_ALL3", "interval", "1s"),
    ("MERGE3", "min_interval", "1s"),
    ("MERGE3", "max_interval", "3s"),
];

/// Number of consecutive ports reserved for a group.
const PORTS: u16 = 10;

/// One group: stack, ports and class path.
pub(crate) struct TestGroup {
    /// `udp` or `tcp`.
    pub(crate) transport: &'static str,
    /// Name of the JGroups configuration file without its extension, such as `udp-new`.
    pub(crate) stack: &'static str,
    pub(crate) port: u16,
    pub(crate) cluster: String,
    class_path: String,
    /// The minor version of the Java members.
    pub(crate) version: &'static str,
    /// The state transfer protocol in `plan`.
    state: &'static str,
    /// The XML that `plan` inserts between flow control and FRAG2.
    order: &'static str,
}

impl TestGroup {
    /// Reserves the ports of a new group. Panics if JGroups is unavailable.
    pub(crate) fn new(stack: &'static str) -> TestGroup {
        Self::of_version(stack, "5.5")
    }

    /// Like `new`, with Java members of the minor version `version`.
    pub(crate) fn of_version(stack: &'static str, version: &'static str) -> TestGroup {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let variable = match version {
            "5.5" => "RGROUPS_JGROUPS_CP".to_owned(),
            other => format!("RGROUPS_JGROUPS_{}_CP", other.replace('.', "_")),
        };
        let jgroups = std::env::var(&variable).expect(&variable);
        let class_path = format!("{}:{jgroups}", compile_java_members(&jgroups, version).display());
        // FD_SOCK2 listens 100 ports above a member, so every second block of 100 is left free.
        // Concurrent test processes usually get different ranges.
        let n = NEXT.fetch_add(1, Ordering::Relaxed) % 110;
        let process = (std::process::id() % 10) as u16;
        let port = 10_000 + process * 2_200 + n / 10 * 200 + n % 10 * PORTS;
        let transport = if stack.starts_with("tcp") { "tcp" } else { "udp" };
        TestGroup {
            transport,
            stack,
            port,
            cluster: format!("interop{port}"),
            version,
            class_path,
            state: "STATE_TRANSFER",
            order: "",
        }
    }

    /// Selects the state transfer protocol.
    pub(crate) fn with_state(self, state: &'static str) -> TestGroup {
        TestGroup { state, ..self }
    }

    /// Adds a library to the class path of the Java members.
    #[cfg(target_os = "linux")]
    pub(crate) fn with_jar(self, jar: &str) -> TestGroup {
        TestGroup { class_path: format!("{}:{jar}", self.class_path), ..self }
    }

    /// Adds SEQUENCER to the stack.
    pub(crate) fn with_total_order(self) -> TestGroup {
        TestGroup { order: "<SEQUENCER/>", ..self }
    }

    /// Starts a JGroups member with the stock protocols and fast failure detection.
    pub(crate) fn java(&self, name: &str) -> Peer {
        self.java_with(name, "", "50s")
    }

    /// Like `java`, with RSVP above FRAG2.
    pub(crate) fn java_with_rsvp(&self, name: &str) -> Peer {
        self.java_with(name, "<RSVP/>", "50s")
    }

    /// Starts a JGroups member with an `RpcDispatcher` (`Caller.java`).
    pub(crate) fn java_caller(&self, name: &str) -> Peer {
        self.java_class("Caller", name, "", "50s")
    }

    /// Starts a JGroups member with counters (`Counting.java`), and `top_protocols` above FRAG2.
    pub(crate) fn java_with_counters(&self, name: &str, top_protocols: &str) -> Peer {
        self.java_class("Counting", name, top_protocols, "50s")
    }

    /// Like `java`, with `top_protocols` above FRAG2 and `gossip` as STABLE's `desired_avg_gossip`.
    pub(crate) fn java_with(&self, name: &str, top_protocols: &str, gossip: &str) -> Peer {
        self.java_class("Peer", name, top_protocols, gossip)
    }

    /// Starts a JGroups member with a `ReplicatedHashMap` (`MapMember.java`).
    pub(crate) fn java_map(&self, name: &str) -> Peer {
        self.java_with_xml("MapMember", name, &self.plan(""))
    }

    fn java_class(&self, class: &str, name: &str, top_protocols: &str, gossip: &str) -> Peer {
        self.java_with_xml(class, name, &self.plan(top_protocols).replace("50s", gossip))
    }

    pub(crate) fn java_with_xml(&self, class: &str, name: &str, xml: &str) -> Peer {
        let plan = self.write_config(name, xml);
        let mut java = self.jvm(&[]);
        java.arg(class).arg(plan).args([name, &self.cluster]);
        Peer::start(name, java)
    }

    /// Starts a Java member if `name` begins with J, and otherwise a Rust member, with this stack.
    pub(crate) fn member_with_xml(&self, name: &str, port_offset: u16, xml: &str) -> Peer {
        let file = self.write_config(name, xml);
        if !name.starts_with('J') {
            return self.rust_with(file.to_string_lossy().into_owned(), name, port_offset, &[]);
        }
        let mut java = self.jvm(&[&format!("-Dpeer.port={}", self.port + port_offset)]);
        java.arg("Peer").arg(file).args([name, &self.cluster]);
        Peer::start(name, java)
    }

    /// Writes a member's configuration file and returns its path.
    pub(crate) fn write_config(&self, name: &str, plan: &str) -> PathBuf {
        let file = scratch_dir().join(format!("{}-{}-{name}.xml", self.transport, self.port));
        // JGroups' XML parser accepts only double quotes.
        std::fs::write(&file, plan.replace('\'', "\"")).expect("the scratch folder is writable");
        file
    }

    /// Starts a JGroups member with the stock file, `port_offset` ports above the group's first
    /// port.
    pub(crate) fn stock_java(&self, name: &str, port_offset: u16, settings: &[&str]) -> Peer {
        self.stock_java_of(&self.cluster, name, port_offset, settings, &[])
    }

    /// Like `stock_java`, with a cluster name and system properties.
    pub(crate) fn stock_java_of(
        &self,
        cluster: &str,
        name: &str,
        port_offset: u16,
        settings: &[&str],
        properties: &[&str],
    ) -> Peer {
        let mut java = self.jvm(properties);
        java.arg(format!("-Dpeer.port={}", self.port + port_offset));
        java.args(["Peer", &format!("{}.xml", self.stack), name, cluster]).args(settings);
        Peer::start(name, java)
    }

    /// Returns a `java` command with the class path and the properties that the stock files use.
    pub(crate) fn jvm(&self, properties: &[&str]) -> Command {
        let mut java = Command::new("java");
        java.env("LC_ALL", "C.UTF-8");
        java.args(["-Djava.net.preferIPv4Stack=true", "-XX:TieredStopAtLevel=1", "-Xmx256m"]);
        java.arg("-Djava.util.logging.SimpleFormatter.format=%4$s %5$s%6$s%n");
        java.arg("-Djgroups.bind_addr=127.0.0.1");
        java.arg(format!("-Djgroups.udp.mcast_port={}", self.port));
        java.arg(format!("-Djgroups.tcpping.initial_hosts={}", self.hosts("[", "]")));
        java.arg("-Djgroups.tcp.port_range=0");
        java.args(properties).args(["-cp", &self.class_path]);
        java
    }

    /// Returns the group's TCP addresses, with each port between `before` and `after`. The last two
    /// ports are omitted, because tcp-nio.xml also probes the two ports above each address.
    fn hosts(&self, before: &str, after: &str) -> String {
        let at = |p| format!("127.0.0.1{before}{}{after}", self.port + p);
        (0..PORTS - 2).map(at).collect::<Vec<_>>().join(",")
    }

    /// Returns a stack equivalent to JGroups' udp.xml or tcp.xml, on the loopback interface.
    pub(crate) fn plan(&self, top_protocols: &str) -> String {
        let port = self.port;
        let transport = match self.transport {
            "udp" => format!(
                "<UDP bind_addr='127.0.0.1' mcast_addr='239.8.8.8' mcast_port='{port}' \
                 diag.enabled='false'/><PING/>"
            ),
            _ => format!(
                "<TCP bind_addr='127.0.0.1' bind_port='{port}' diag.enabled='false'/>\
                 <TCPPING initial_hosts='127.0.0.1[{port}]' port_range='4'/>"
            ),
        };
        let settings = |protocol: &str| -> String {
            let of = SETTINGS.iter().filter(|s| s.0 == protocol);
            of.map(|(_, k, v)| format!("{k}='{v}' ")).collect()
        };
        let credits = if self.transport == "udp" { "4M" } else { "2M" };
        let multicast = self.transport == "udp";
        format!(
            "<config xmlns='urn:org:jgroups'>{transport}<MERGE3 {}/><FD_SOCK2/><FD_ALL3 {}/>\
             <VERIFY_SUSPECT2 timeout='1.5s'/><BARRIER/>\
             <pbcast.NAKACK2 use_mcast_xmit='{multicast}'/><UNICAST3/>\
             <pbcast.STABLE desired_avg_gossip='50s' max_bytes='4M'/>\
             <pbcast.GMS print_local_addr='false' join_timeout='1s'/>\
             <MFC max_credits='{credits}' min_threshold='0.4'/>\
             <UFC max_credits='{credits}' min_threshold='0.4'/>\
             {}<FRAG2 frag_size='60K'/>{top_protocols}<pbcast.{}/></config>",
            settings("MERGE3"),
            settings("FD_ALL3"),
            self.order,
            self.state,
        )
    }

    /// Starts `rgroups chat`.
    pub(crate) fn chat(&self, name: &str) -> Peer {
        self.command("chat", &self.cluster, name, &[])
    }

    /// Starts an `rgroups` command with fast failure detection.
    pub(crate) fn command(&self, command: &str, cluster: &str, name: &str, more: &[&str]) -> Peer {
        self.start_command(name, &[command, cluster, "-n", name], more)
    }

    /// Starts an `rgroups` command that does not join the group.
    pub(crate) fn observe(&self, command: &str) -> Peer {
        self.start_command(command, &[command, &self.cluster], &[])
    }

    fn start_command(&self, name: &str, command: &[&str], more: &[&str]) -> Peer {
        let (transport, port) = (self.transport, self.port);
        let mut rust = Command::new(RGROUPS.path);
        rust.args(command).args(["--transport", transport]);
        match transport {
            "udp" => rust.args(["-D", "UDP.bind_addr=127.0.0.1"]),
            _ => rust.args(["-D", "TCP.bind_addr=127.0.0.1", "-D", "TCPPING.port_range=4"]),
        };
        match transport {
            "udp" => rust.args(["-D", &format!("UDP.mcast_port={port}")]),
            _ => rust.args([
                "-D",
                &format!("TCP.bind_port={port}"),
                "--hosts",
                &format!("127.0.0.1:{port}"),
            ]),
        };
        for (protocol, attribute, value) in SETTINGS {
            rust.args(["-D", &format!("{protocol}.{attribute}={value}")]);
        }
        rust.args(more);
        Peer::start(name, rust)
    }

    /// Returns the path of this stack's stock file on the JGroups class path.
    pub(crate) fn file(&self) -> String {
        let folders = self.class_path.split(':').map(std::path::Path::new);
        let mut files = folders.map(|folder| folder.join(format!("{}.xml", self.stack)));
        let file = files.find(|f| f.exists()).expect("the stock file is on the class path");
        file.to_str().expect("a UTF-8 path").to_owned()
    }

    /// Starts a Rust member that accepts the commands of `Peer.java`, with the stock file,
    /// `port_offset` ports above the group's first port. Settings are `PROTOCOL.ATTRIBUTE=VALUE` or
    /// `states=PROTOCOL`.
    pub(crate) fn stock_rust(&self, name: &str, port_offset: u16, settings: &[&str]) -> Peer {
        self.rust_with(self.file(), name, port_offset, settings)
    }

    /// Like `stock_rust`, with the stack that `java` uses.
    pub(crate) fn rust(&self, name: &str, port_offset: u16) -> Peer {
        let file = self.write_config(name, &self.plan(""));
        self.rust_with(file.to_string_lossy().into_owned(), name, port_offset, &[])
    }

    fn rust_with(&self, file: String, name: &str, port_offset: u16, settings: &[&str]) -> Peer {
        let transport = self.transport.to_uppercase();
        let mut words = vec![file, self.cluster.clone(), name.into()];
        words.push(match self.transport {
            "udp" => self.port.to_string(),
            _ => self.hosts("[", "]"),
        });
        words.push(format!("{transport}.bind_port={}", self.port + port_offset));
        words.push(format!("{transport}.diag.enabled=false"));
        words.push(format!("{transport}.wire_version={}", self.version));
        words.extend(settings.iter().map(|s| (*s).to_owned()));
        let mut rust = Command::new(std::env::current_exe().expect("the path of the test binary"));
        rust.args(["--exact", "member_process", "--ignored", "--nocapture"]);
        rust.env(CHILD_ENV, words.join(" "));
        Peer::start(name, rust)
    }
}

fn scratch_dir() -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR"))
}

/// Compiles the Java members once for each version and returns the class directory.
fn compile_java_members(jgroups: &str, version: &'static str) -> PathBuf {
    static CLASSES: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    let mut compiled = CLASSES.lock().unwrap_or_else(PoisonError::into_inner);
    compiled
        .entry(version)
        .or_insert_with(|| {
            let classes = scratch_dir().join(format!("peer-{version}"));
            let source = |name: &str| {
                let folder =
                    if name == "Shop" { "../rgroups/examples/migration" } else { "tests/java" };
                PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("{folder}/{name}.java"))
            };
            let modified_at = |p: PathBuf| p.metadata().and_then(|m| m.modified()).ok();
            let names =
                ["Peer", "Caller", "MapMember", "Counting", "OwnClasses", "Samples", "Shop"];
            let class = |name: &str| classes.join(format!("{name}.class"));
            if names.iter().all(|n| modified_at(class(n)) > modified_at(source(n))) {
                return classes;
            }
            let mut javac = Command::new("javac");
            javac.args(["-cp", jgroups, "-d"]).arg(&classes).args(names.map(source));
            assert!(javac.status().expect("a JDK is installed").success(), "javac failed");
            classes
        })
        .clone()
}
