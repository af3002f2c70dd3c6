//! Tells a running listener from a proxy that has accepted a connection in its place.
//!
//! The proxy of a service mesh accepts a connection before it contacts the destination. If that
//! fails, it closes the connection at once or after a timeout, whatever the client does. A member of
//! any version, with or without a key, waits for a handshake and closes when the client does.

use std::io::{ErrorKind, Read};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

/// The time for which the connection must stay open. A member waits 1 s for a handshake.
const QUIET_PERIOD: Duration = Duration::from_millis(250);
/// The time within which a listener responds to the end of its input.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(700);

/// Returns whether a running process reads `stream`, which must be a new connection. Sends no data,
/// and blocks for up to 1 s.
///
/// A proxy that waits for the client's data before it contacts the destination counts as such a
/// process.
pub fn is_served(mut stream: TcpStream) -> bool {
    match read(&mut stream, QUIET_PERIOD) {
        Input::Data => true,
        Input::End => false,
        Input::Nothing => {
            stream.shutdown(Shutdown::Write).is_ok()
                && read(&mut stream, RESPONSE_TIMEOUT) != Input::Nothing
        }
    }
}

#[derive(PartialEq, Eq)]
enum Input {
    Data,
    End,
    Nothing,
}

fn read(stream: &mut TcpStream, timeout: Duration) -> Input {
    loop {
        match stream.set_read_timeout(Some(timeout)).and_then(|()| stream.read(&mut [0])) {
            Ok(1..) => return Input::Data,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return Input::Nothing;
            }
            Ok(0) | Err(_) => return Input::End,
        }
    }
}
