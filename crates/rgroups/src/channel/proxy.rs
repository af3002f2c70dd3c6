//! Waits for a transparent proxy, such as the sidecar of a service mesh, that starts after the member.
//!
//! Until the proxy listens, the host refuses every outgoing connection, and a search would conclude that
//! no other member exists. The member detects this by connecting to its own listener.

use crate::driver::shared::Shared;
use crate::log::log;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The longest wait. A firewall may reject the connections of a host to itself, and no others.
const MAX_WAIT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The host answers a connection to itself at once, unless its firewall drops it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(20);

/// Resolves once the host does not refuse connections to `listener`, or after [`MAX_WAIT`].
pub(super) async fn await_proxy(listener: SocketAddr, shared: &Shared) {
    if !is_refused(listener) {
        return;
    }
    log!(info, shared;
        "this host refuses connections to the member's own port {listener}; waiting for its proxy"
    );
    let clock = shared.clock;
    let deadline = clock.now() + MAX_WAIT;
    while is_refused(listener) {
        if clock.now() >= deadline {
            return log!(warn, shared, code = "RG0220";
                "this host has refused connections to the member's own port {listener} for {} s, so \
                 the member may find no others. Check the proxy and the firewall",
                MAX_WAIT.as_secs()
            );
        }
        clock.timeout_at(clock.now() + RETRY_INTERVAL, std::future::pending::<()>()).await;
    }
}

fn is_refused(listener: SocketAddr) -> bool {
    let result = TcpStream::connect_timeout(&listener, CONNECT_TIMEOUT);
    result.is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused)
}
