//! `probe`: queries the diagnostics handlers of rgroups and JGroups members without joining.

mod query;
mod response;

use crate::args::ProbeArgs;
use crate::failure::Failure;
use crate::output;
use query::Query;
use response::Response;
use rgroups_security::stream::TlsContext;
use serde_json::json;
use sha1::{Digest, Sha1};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

/// The default multicast groups of JGroups' diagnostics handlers.
const GROUPS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(224, 0, 75, 75)),
    IpAddr::V6(Ipv6Addr::new(0xff0e, 0, 0, 0, 0, 0, 0x75, 0x75)),
];

/// Runs the command.
pub(crate) fn run(
    a: &ProbeArgs,
    stack: &crate::args::StackArgs,
    json: bool,
) -> Result<u8, Failure> {
    let query = Query {
        request: request(a),
        members: authenticated(a, "member-addrs"),
        timeout: a.timeout,
        port_range: a.port_range,
        tls: crate::key::open(stack.key_file.as_deref())?.as_ref().map(TlsContext::with_keyring),
    };
    let groups = |ip: &IpAddr| ip.is_multicast();
    let tcp = a.tcp || !a.addr.is_empty() && !a.addr.iter().any(groups);
    let with_port = |ip: &IpAddr| SocketAddr::new(*ip, a.port);
    let responses = if tcp {
        let local = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let hosts = if a.addr.is_empty() { local } else { a.addr.clone() };
        query.over_tcp(hosts.iter().map(with_port).collect())
    } else {
        let groups = if a.addr.is_empty() { GROUPS.to_vec() } else { a.addr.clone() };
        let groups: Vec<SocketAddr> = groups.iter().map(with_port).collect();
        query.over_udp(&groups, a.bind)?
    };
    let matches = |x: &&Response| a.matching.as_ref().is_none_or(|m| x.text.contains(m));
    let shown: Vec<&Response> = responses.iter().filter(matches).collect();
    for (i, x) in shown.iter().enumerate() {
        if json {
            output::object("member", x.json());
        } else {
            show(i + 1, x);
        }
    }
    if json {
        let counts = json!({"answers": responses.len(), "shown": shown.len()});
        output::object("summary", counts);
    } else {
        let noun = if responses.len() == 1 { "response" } else { "responses" };
        output::line(&format!("{} {noun}, {} shown", responses.len(), shown.len()));
    }
    if responses.is_empty() {
        return Err(Failure::join(format!("probe failed: no response within {:?}", a.timeout))
            .hint(
                "members need diag.enabled=true in their transport (and diag.enable_tcp=true for \
             --tcp) and respond only on the interface they are bound to; see --bind and --addr",
            ));
    }
    Ok(0)
}

/// Encodes the request for the keys given on the command line.
fn request(a: &ProbeArgs) -> Vec<u8> {
    let mut words = a.keys.clone();
    if let Some(cluster) = &a.cluster {
        words.insert(0, format!("cluster={cluster}"));
    }
    authenticated(a, &words.join(" "))
}

/// Prefixes `words` with JGroups' authentication data if there is a passcode: two numbers that make
/// each request unique, then the SHA-1 digest of the passcode alone.
fn authenticated(a: &ProbeArgs, words: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(passcode) = &a.passcode {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        bytes.extend((now.as_millis() as u64).to_be_bytes());
        bytes.extend((f64::from(now.subsec_nanos()) / 1e9).to_be_bytes());
        let digest = Sha1::digest(passcode.as_bytes());
        bytes.extend((digest.len() as u32).to_be_bytes());
        bytes.extend(digest);
    }
    bytes.extend(words.as_bytes());
    bytes
}

fn show(number: usize, x: &Response) {
    output::line(&format!("#{number} from {} ({} bytes)", x.from, x.text.len()));
    for line in x.text.lines() {
        output::line(&format!("  {}", output::escaped(line)));
    }
}
