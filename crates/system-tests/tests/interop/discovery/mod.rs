//! The discovery providers, against real servers. Tests that need one are ignored, and must run
//! under `.ci/services`. Members bind different addresses of 127.0.0.0/8, which requires Linux.

mod command;
mod deployment;
mod java;
mod proxy;
mod scenario;
mod services;
mod sources;

use crate::peer::TIMEOUT;
use proxy::Proxy;
use rgroups::{Config, Endpoint};
use scenario::{survives_restart_and_outage, works_over_ipv6};
use services::Services;
use sources::{Directory, NameServer, Pods, Server, Sqlite};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

const V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

/// Returns a name for a cluster, table or namespace that no other test uses.
fn unique_name() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("test{}x{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Creates an empty directory.
fn scratch() -> PathBuf {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("discovery").join(unique_name());
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).expect("writable");
    dir
}

/// Repeats `attempt` until it succeeds. Panics with its last error after the timeout.
#[track_caller]
fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < deadline, "{why}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Returns the addresses that the provider of `config` finds, without writing to its store.
fn listed(config: &Config, cluster: &str) -> Result<BTreeSet<SocketAddr>, String> {
    let (_, mut provider) = config.plan().providers().next().expect("a provider");
    let endpoints = provider.lookup(cluster).map_err(|e| e.to_string())?;
    Ok(endpoints.iter().filter_map(Endpoint::addr).collect())
}

#[test]
fn members_converge_through_a_directory() {
    survives_restart_and_outage(Directory::new(), 1);
}

#[test]
#[ignore = "needs IPv6"]
fn members_converge_through_a_directory_over_ipv6() {
    works_over_ipv6(Directory::new(), 9510);
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs the cargo feature full")]
fn members_converge_through_sqlite() {
    works_over_ipv6(Sqlite(scratch()), 9520);
    survives_restart_and_outage(Sqlite(scratch()), 2);
}

#[test]
#[ignore = "needs servers"]
fn members_converge_through_address_records() {
    works_over_ipv6(NameServer::new(V6, "AAAA"), 9530);
    survives_restart_and_outage(NameServer::new(V4, "A"), 3);
}

#[test]
#[ignore = "needs servers"]
fn members_converge_through_srv_records() {
    works_over_ipv6(NameServer::new(V6, "SRV"), 9550);
    survives_restart_and_outage(NameServer::new(V4, "SRV"), 4);
}

#[test]
#[ignore = "needs servers"]
fn members_converge_through_postgres() {
    let services = Services::get();
    let url = "postgres://member:example@SERVER/postgres";
    works_over_ipv6(Server(url, Proxy::start(V6, services.postgres)), 9560);
    survives_restart_and_outage(Server(url, Proxy::start(V4, services.postgres)), 5);
}

#[test]
#[ignore = "needs servers"]
fn members_converge_through_mysql() {
    let services = Services::get();
    let url = "mysql://member:example@SERVER/members";
    works_over_ipv6(Server(url, Proxy::start(V6, services.mysql)), 9570);
    survives_restart_and_outage(Server(url, Proxy::start(V4, services.mysql)), 6);
}

#[test]
#[ignore = "needs servers"]
fn members_converge_through_kubernetes() {
    let services = Services::get();
    works_over_ipv6(Pods::new(&services, V6), 9580);
    survives_restart_and_outage(Pods::new(&services, V4), 7);
}

#[test]
#[ignore = "needs servers"]
fn members_converge_through_s3() {
    let services = Services::get();
    let url = "s3://members/some/prefix?endpoint=http://SERVER";
    works_over_ipv6(Server(url, Proxy::start(V6, services.s3)), 9590);
    survives_restart_and_outage(Server(url, Proxy::start(V4, services.s3)), 8);
}
