//! The baseline of `store`: an etcd cluster with default settings, used through its gRPC API.

use super::grpc::{Connection, bytes_field, put_bytes_field, varint_field};
use super::hosts::free_ports;
use super::store_member::{Client, VOTERS};
use super::workers::READY_TIMEOUT;
use bytes::Bytes;
use rgroups_cli::failure::Failure;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// A running cluster, whose members are killed on drop.
pub(super) struct Etcd {
    /// A connection to the leader, which saves etcd the forwarding of requests.
    pub(super) client: Connection,
    _members: Vec<Child>,
}

impl Etcd {
    /// Starts the members with their data below `directory`, and waits until they have a leader.
    pub(super) async fn start(program: &Path, directory: &Path) -> Result<Etcd, Failure> {
        let count = u16::from(VOTERS);
        let first_port = free_ports(usize::from(2 * count))?;
        let client_url = |n: u16| format!("http://127.0.0.1:{}", first_port + n);
        let peer_url = |n: u16| client_url(count + n);
        let cluster: Vec<String> = (0..count).map(|n| format!("e{n}={}", peer_url(n))).collect();
        let mut members = Vec::new();
        for n in 0..count {
            let member = Command::new(program)
                .args(["--name", &format!("e{n}"), "--initial-cluster", &cluster.join(",")])
                .args(["--listen-client-urls", &client_url(n)])
                .args(["--advertise-client-urls", &client_url(n)])
                .args(["--listen-peer-urls", &peer_url(n)])
                .args(["--initial-advertise-peer-urls", &peer_url(n)])
                .arg("--data-dir")
                .arg(directory.join(format!("etcd-{n}")))
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .kill_on_drop(true)
                .spawn();
            let failed = |e| Failure::run(format!("cannot run `{}`: {e}", program.display()));
            members.push(member.map_err(failed)?);
        }
        let client = tokio::time::timeout(READY_TIMEOUT, find_leader(first_port, &mut members))
            .await
            .map_err(|_| Failure::run("cannot start etcd: no leader was elected"))??;
        Ok(Etcd { client, _members: members })
    }
}

/// Polls the members, which listen on consecutive ports, until one of them is the leader.
async fn find_leader(first_port: u16, members: &mut [Child]) -> Result<Connection, Failure> {
    loop {
        for (port, member) in (first_port..).zip(members.iter_mut()) {
            if let Ok(Some(status)) = member.try_wait() {
                return Err(Failure::run(format!("cannot start etcd: a member ended ({status})")));
            }
            let probe = tokio::time::timeout(Duration::from_secs(1), connect_if_leader(port));
            if let Ok(Some(connection)) = probe.await {
                return Ok(connection);
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn connect_if_leader(port: u16) -> Option<Connection> {
    let connection = Connection::open(port).await.ok()?;
    let status = connection.call("/etcdserverpb.Maintenance/Status", Vec::new()).await.ok()?;
    // `StatusResponse.header.member_id` and `StatusResponse.leader`.
    let member = varint_field(bytes_field(&status, 1)?, 2)?;
    (member == varint_field(&status, 4)?).then_some(connection)
}

impl Client for Connection {
    async fn write(&self, key: Bytes, value: Bytes) -> Result<(), String> {
        let mut request = Vec::new();
        put_bytes_field(&mut request, 1, &key);
        put_bytes_field(&mut request, 2, &value);
        self.call("/etcdserverpb.KV/Put", request).await.map(drop)
    }

    async fn read(&self, key: Bytes) -> Result<Option<Bytes>, String> {
        let mut request = Vec::new();
        put_bytes_field(&mut request, 1, &key);
        let response = self.call("/etcdserverpb.KV/Range", request).await?;
        // `RangeResponse.kvs[0].value`.
        let value = bytes_field(&response, 2).and_then(|entry| bytes_field(entry, 5));
        Ok(value.map(|value| response.slice_ref(value)))
    }
}
