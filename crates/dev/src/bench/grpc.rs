//! A minimal gRPC client for the etcd baseline: unary calls, multiplexed on one HTTP/2 connection
//! (RFC 9113), and the few protobuf functions that they need.
//!
//! The client does not decode response headers. A failed call has no response message, which
//! suffices to detect it. The client also does not track its send window, so the requests in
//! flight must stay well below the initial window of 64 KiB.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::HashMap;
use std::io;
use std::net::Ipv4Addr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_LEN: usize = 9;
/// The length of the compression flag and the size that precede a gRPC message.
const MESSAGE_PREFIX_LEN: usize = 5;
/// The number of bytes by which the client extends its receive window at a time.
const WINDOW_STEP: usize = 1 << 20;

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;

// Frame flags.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// A connection to a gRPC server on this machine, without TLS.
#[derive(Clone)]
pub(super) struct Connection(mpsc::UnboundedSender<Call>);

struct Call {
    path: &'static str,
    request: Vec<u8>,
    response: oneshot::Sender<Bytes>,
}

impl Connection {
    pub(super) async fn open(port: u16) -> io::Result<Connection> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        socket.set_nodelay(true)?;
        let (sender, calls) = mpsc::unbounded_channel();
        tokio::spawn(Session::default().run(socket, calls));
        Ok(Connection(sender))
    }

    /// Calls the method at `path` and returns its response message.
    pub(super) async fn call(&self, path: &'static str, request: Vec<u8>) -> Result<Bytes, String> {
        let (response, receiver) = oneshot::channel();
        let _ = self.0.send(Call { path, request, response });
        receiver.await.map_err(|_| format!("{path} returned no response message"))
    }
}

/// The state of a connection.
#[derive(Default)]
struct Session {
    output: Vec<u8>,
    streams_opened: u32,
    /// The receiver and the data so far of each unfinished call, by stream.
    pending: HashMap<u32, (oneshot::Sender<Bytes>, BytesMut)>,
    /// The dynamic table of HPACK (RFC 7541), newest entry first.
    header_table: Vec<(&'static str, &'static str)>,
    /// The bytes of data received since the window was last extended.
    consumed: usize,
}

impl Session {
    /// Runs until either side closes. Calls that are queued together share one system call.
    async fn run(
        mut self,
        mut socket: TcpStream,
        mut calls: mpsc::UnboundedReceiver<Call>,
    ) -> io::Result<()> {
        self.output.put_slice(PREFACE);
        self.put_frame(SETTINGS, 0, 0, &[]);
        self.put_frame(WINDOW_UPDATE, 0, 0, &(2 * WINDOW_STEP as u32).to_be_bytes());
        let (mut input, mut batch) = (BytesMut::new(), Vec::new());
        loop {
            socket.write_all(&self.output).await?;
            self.output.clear();
            input.reserve(1 << 14);
            let count = tokio::select! {
                count = calls.recv_many(&mut batch, usize::MAX) => count,
                count = socket.read_buf(&mut input) => count?,
            };
            if count == 0 {
                return Ok(());
            }
            batch.drain(..).for_each(|call| self.start(call));
            self.receive(&mut input);
        }
    }

    fn start(&mut self, call: Call) {
        let stream = 2 * self.streams_opened + 1;
        self.streams_opened += 1;
        // `:method: POST` and `:scheme: http` from the static table.
        let mut headers = vec![0x83, 0x86];
        self.put_header(&mut headers, ":path", call.path);
        self.put_header(&mut headers, ":authority", "localhost");
        self.put_header(&mut headers, "content-type", "application/grpc");
        self.put_header(&mut headers, "te", "trailers");
        self.put_frame(HEADERS, END_HEADERS, stream, &headers);
        let mut message = vec![0];
        message.put_u32(call.request.len() as u32);
        message.put_slice(&call.request);
        self.put_frame(DATA, END_STREAM, stream, &message);
        self.pending.insert(stream, (call.response, BytesMut::new()));
    }

    /// Encodes a header as an index, or as a literal that enters the table if it is new.
    fn put_header(&mut self, headers: &mut Vec<u8>, name: &'static str, value: &'static str) {
        const FIRST_DYNAMIC_INDEX: u8 = 62;
        if let Some(index) = self.header_table.iter().position(|entry| *entry == (name, value)) {
            headers.push(0x80 | (FIRST_DYNAMIC_INDEX + index as u8));
            return;
        }
        self.header_table.insert(0, (name, value));
        headers.push(0x40);
        for text in [name, value] {
            headers.push(text.len() as u8);
            headers.put_slice(text.as_bytes());
        }
    }

    fn put_frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.output.put_uint(payload.len() as u64, 3);
        self.output.put_slice(&[kind, flags]);
        self.output.put_u32(stream);
        self.output.put_slice(payload);
    }

    /// Consumes the complete frames in `input`.
    fn receive(&mut self, input: &mut BytesMut) {
        while let Some(mut header) = input.get(..FRAME_HEADER_LEN) {
            let len = header.get_uint(3) as usize;
            let (kind, flags, stream) = (header.get_u8(), header.get_u8(), header.get_u32());
            if input.len() < FRAME_HEADER_LEN + len {
                break;
            }
            input.advance(FRAME_HEADER_LEN);
            let payload = input.split_to(len);
            match kind {
                DATA => {
                    self.consumed += len;
                    if let Some((_, data)) = self.pending.get_mut(&stream) {
                        data.unsplit(payload);
                    }
                }
                HEADERS if flags & END_STREAM != 0 => self.finish(stream),
                RST_STREAM => drop(self.pending.remove(&stream)),
                SETTINGS if flags & ACK == 0 => self.put_frame(SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => self.put_frame(PING, ACK, 0, &payload),
                _ => {}
            }
        }
        if self.consumed >= WINDOW_STEP {
            self.consumed -= WINDOW_STEP;
            self.put_frame(WINDOW_UPDATE, 0, 0, &(WINDOW_STEP as u32).to_be_bytes());
        }
    }

    fn finish(&mut self, stream: u32) {
        let Some((response, data)) = self.pending.remove(&stream) else { return };
        if data.len() >= MESSAGE_PREFIX_LEN {
            let _ = response.send(data.freeze().slice(MESSAGE_PREFIX_LEN..));
        }
    }
}

/// Appends a length-delimited protobuf field whose number is below 16.
pub(super) fn put_bytes_field(message: &mut Vec<u8>, number: u8, value: &[u8]) {
    message.push(number << 3 | 2);
    let mut len = value.len();
    while len >= 0x80 {
        message.push(len as u8 | 0x80);
        len >>= 7;
    }
    message.push(len as u8);
    message.put_slice(value);
}

/// Returns the first length-delimited protobuf field with this number.
pub(super) fn bytes_field(message: &[u8], number: u64) -> Option<&[u8]> {
    field(message, number).map(|(_, bytes)| bytes)
}

/// Returns the first integer protobuf field with this number.
pub(super) fn varint_field(message: &[u8], number: u64) -> Option<u64> {
    field(message, number).map(|(value, _)| value)
}

/// Returns the varint of a field and, if that is a length, the bytes that it delimits. Fields of
/// fixed size are not supported.
fn field(mut message: &[u8], number: u64) -> Option<(u64, &[u8])> {
    loop {
        let (tag, value) = (take_varint(&mut message)?, take_varint(&mut message)?);
        let len = if tag & 7 == 2 { value as usize } else { 0 };
        let (bytes, rest) = message.split_at_checked(len)?;
        if tag >> 3 == number {
            return Some((value, bytes));
        }
        message = rest;
    }
}

fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let last = message.iter().position(|byte| *byte < 0x80)?;
    let (digits, rest) = message.split_at(last + 1);
    *message = rest;
    Some(digits.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protobuf_fields_are_found_by_number() {
        let mut message = vec![0x08, 0x96, 0x01];
        put_bytes_field(&mut message, 2, &[7; 256]);
        assert_eq!(message[3..6], [0x12, 0x80, 0x02]);
        assert_eq!(varint_field(&message, 1), Some(150));
        assert_eq!(bytes_field(&message, 2), Some(&[7; 256][..]));
        assert_eq!(bytes_field(&message, 3), None);
        assert_eq!(bytes_field(&message[..100], 2), None);
    }

    #[test]
    fn call_without_a_response_message_fails() {
        let (mut client, mut server) = (Session::default(), Session::default());
        let [mut answered, mut refused] = [(); 2].map(|()| {
            let (response, receiver) = oneshot::channel();
            client.start(Call { path: "/method", request: Vec::new(), response });
            receiver
        });
        server.put_frame(HEADERS, END_HEADERS, 1, &[]);
        server.put_frame(DATA, 0, 1, b"\0\0\0\0\x02ok");
        server.put_frame(HEADERS, END_HEADERS | END_STREAM, 1, &[]);
        server.put_frame(HEADERS, END_HEADERS | END_STREAM, 3, &[]);
        let mut input = BytesMut::new();
        for byte in server.output {
            input.put_u8(byte);
            client.receive(&mut input);
        }
        assert_eq!(answered.try_recv(), Ok(Bytes::from_static(b"ok")));
        assert_eq!(refused.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
