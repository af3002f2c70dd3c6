//! A TCP proxy that can take a server away from one test, and makes it reachable over IPv6.

use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// A proxy to a server on 127.0.0.1. It runs until the test process exits.
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    /// The sockets of the forwarded connections, or `None` during an outage.
    open: Arc<Mutex<Option<Vec<TcpStream>>>>,
}

impl Proxy {
    pub(super) fn start(ip: IpAddr, server_port: u16) -> Self {
        let listener = TcpListener::bind((ip, 0)).expect("a free port");
        let address = listener.local_addr().expect("an address");
        let open = Arc::new(Mutex::new(Some(Vec::new())));
        let shared = Arc::clone(&open);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut open = shared.lock().expect("not poisoned");
                let Some(open) = open.as_mut() else { continue };
                let server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port));
                let server = server.expect("the server is running");
                forward(&client, &server);
                forward(&server, &client);
                open.extend([client, server]);
            }
        });
        Self { address, open }
    }

    /// Closes all connections. While the server is down, new ones are closed at once.
    pub(super) fn set_down(&self, is_down: bool) {
        let mut open = self.open.lock().expect("not poisoned");
        for socket in std::mem::replace(&mut *open, (!is_down).then(Vec::new)).iter().flatten() {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

fn forward(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|s| s.try_clone().expect("a free descriptor"));
    let _ = to.set_nodelay(true);
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}
