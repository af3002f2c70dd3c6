//! Runs the same rounds on JGroups members: the local `java` runs `Bench.java` from source, with
//! the stack files shipped with JGroups.

use super::process::WorkerSpec;
use crate::args::{MulticastOrder, Transport};
use rgroups_cli::failure::Failure;
use std::io::Write;
use std::path::PathBuf;
use tokio::process::Command;

/// The environment variable that holds the JGroups class path.
const CLASS_PATH: &str = "RGROUPS_JGROUPS_CP";
const SOURCE: &str = include_str!("java/Bench.java");
/// The heap limit per member, large enough that memory pressure does not force garbage collection.
const HEAP: &str = "-Xmx1g";

/// The time a JVM needs to reach full speed. Until then, the JIT compiler uses a third of the CPU.
pub(super) const WARM_UP: std::time::Duration = std::time::Duration::from_secs(25);

/// Returns the JGroups class path.
pub(super) fn class_path() -> Result<String, Failure> {
    std::env::var(CLASS_PATH).map_err(|_| {
        Failure::usage(format!("--peer java: {CLASS_PATH} is not set"))
            .hint("set it to the class path of JGroups 5.5")
    })
}

/// Returns the command that starts member `number`.
pub(super) fn command(number: usize, spec: &WorkerSpec) -> Result<Command, Failure> {
    if spec.order == MulticastOrder::Uniform {
        return Err(Failure::usage("--peer java: JGroups has no uniform order".to_owned()));
    }
    let failed = |e: std::io::Error| Failure::run(format!("cannot write Bench.java: {e}"));
    // Each member gets its own copy of the source file, because the JVM of an earlier member may
    // still be reading its copy while this one is written.
    let folder = folder().join(number.to_string());
    std::fs::create_dir_all(&folder).map_err(failed)?;
    let source = folder.join("Bench.java");
    std::fs::File::create(&source)
        .and_then(|mut f| f.write_all(SOURCE.as_bytes()))
        .map_err(failed)?;
    let mut java = Command::new("java");
    java.args([HEAP, "-Djava.net.preferIPv4Stack=true", "-Djgroups.bind_addr=127.0.0.1"]);
    java.arg("-Djava.util.logging.SimpleFormatter.format=%4$s %5$s%6$s%n");
    java.arg(format!("-Dbench.role={:?}", spec.role));
    // With the default bundler queue, JGroups drops most of a flood of small messages and never
    // finishes.
    java.arg("-Djgroups.bundler.capacity=64k");
    let port = match spec.transport {
        Transport::Udp => {
            // Use a multicast port derived from the process id, so that these members do not
            // receive the traffic of the rgroups members or of other programs that use the same
            // stack file.
            let group = 31_000 + std::process::id() % 10_000;
            java.arg(format!("-Djgroups.udp.mcast_port={group}"));
            0
        }
        Transport::Tcp | Transport::Inproc => {
            let at = |a: &std::net::SocketAddr| format!("127.0.0.1[{}]", a.port());
            let all: Vec<String> = spec.hosts.iter().map(at).collect();
            java.arg(format!("-Djgroups.tcpping.initial_hosts={}", all.join(",")));
            java.arg("-Djgroups.tcp.port_range=0");
            spec.hosts.get(number).or(spec.hosts.first()).map_or(0, std::net::SocketAddr::port)
        }
    };
    java.args(["-cp", &class_path()?]).arg(&source);
    java.arg(format!("{}.xml", spec.transport.name()));
    java.args([&number.to_string(), &spec.nodes.to_string()]);
    java.arg(format!("{}-java", spec.cluster)).arg(port.to_string());
    if spec.order != MulticastOrder::Fifo {
        java.arg("SEQUENCER");
    }
    Ok(java)
}

fn folder() -> PathBuf {
    std::env::temp_dir().join(format!("rgroups-bench-{}", std::process::id()))
}

/// Removes the files written by [`command`].
pub(super) fn clean_up() {
    // The directory does not exist if no Java member was started.
    let _ = std::fs::remove_dir_all(folder());
}
