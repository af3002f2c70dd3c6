//! Streaming state transfer with STATE (chunks), STATE_SOCK (a separate connection) and
//! STATE_TRANSFER (a single message).

use crate::common;

use bytes::Bytes;
use common::{Kind, Member, cluster, config, join, next};
use rgroups::{
    Address, Channel, Config, Diagnose, Event, Message, StateError, StatePart, StateReader,
    StateWriter, block_on,
};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// A timeout that tolerates a machine loaded by other tests.
const STATE_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_SIZE: usize = 10_000;

/// Returns a test configuration that uses the given state transfer protocol.
fn state_config(kind: Kind, protocol: &str) -> Config {
    config(kind).with_state_protocol(protocol).expect("a known protocol")
}

/// Writes `chunks` chunks, each filled with a byte derived from its index and the provider's `tag`.
async fn write(w: &mut StateWriter, tag: u8, chunks: usize) -> Result<(), StateError> {
    for n in 0..chunks {
        w.write(vec![tag ^ n as u8; CHUNK_SIZE]).await?;
    }
    Ok(())
}

/// Serves each state request to `m` on a separate thread, until the channel closes.
fn serve(mut m: Member, tag: u8, chunks: usize) -> thread::JoinHandle<()> {
    thread::spawn(move || {
        while let Some(ev) = block_on(m.events.next()) {
            if let Event::StateRequested(r) = ev {
                thread::spawn(move || {
                    let mut w = r.stream();
                    // The requester may have left in the meantime.
                    let _ = block_on(async {
                        write(&mut w, tag, chunks).await?;
                        w.finish().await
                    });
                });
            }
        }
    })
}

/// Reads to the end, and returns the provider and the state.
fn read(reader: &mut StateReader) -> Result<(Option<Address>, Vec<u8>), StateError> {
    let mut state = Vec::new();
    while let Some(part) = block_on(reader.next())? {
        match part {
            StatePart::Begins(_) => state.clear(),
            StatePart::Bytes(b) => state.extend_from_slice(&b),
        }
    }
    Ok((reader.provider(), state))
}

fn expected(tag: u8, chunks: usize) -> Vec<u8> {
    (0..chunks).flat_map(|n| vec![tag ^ n as u8; CHUNK_SIZE]).collect()
}

fn stream_state(kind: Kind, protocol: &str) {
    let config = state_config(kind, protocol);
    let a = join(&config, "A");
    let ch = a.ch.clone();
    let served = serve(a, 7, 1000);
    let builder = Channel::builder(config).name("B");
    let joins = builder.connect_with_state_stream("test", STATE_TIMEOUT);
    let (b, mut events, mut reader) = block_on(joins).expect("joins");
    let (provider, state) = read(&mut reader).expect("a state");
    assert_eq!((provider, reader.bytes()), (Some(ch.address()), 10_000_000));
    assert!(state == expected(7, 1000), "{} bytes", state.len());
    drop(reader);
    assert!(
        matches!(next(&mut events, STATE_TIMEOUT), Some(Event::View(_))),
        "the view comes first"
    );
    block_on(ch.send(Message::multicast("after"))).expect("sent");
    let text = loop {
        if let Event::Message(m) = next(&mut events, STATE_TIMEOUT).expect("an event") {
            break m.text().expect("text").to_owned();
        }
    };
    assert_eq!(text, "after");
    block_on(b.close()).expect("left");
    block_on(ch.close()).expect("left");
    served.join().expect("served");
}

#[test]
fn state_is_streamed_over_tcp() {
    stream_state(Kind::Tcp, "STATE");
}

#[test]
fn state_is_streamed_over_udp() {
    stream_state(Kind::Udp, "STATE");
}

#[test]
fn state_sock_streams_over_its_own_connection() {
    stream_state(Kind::Tcp, "STATE_SOCK");
    stream_state(Kind::Udp, "STATE_SOCK");
}

#[test]
fn state_transfer_joins_chunks_into_one_message() {
    stream_state(Kind::Tcp, "STATE_TRANSFER");
}

#[test]
fn fetch_state_works_with_every_protocol() {
    for protocol in ["STATE", "STATE_SOCK", "STATE_TRANSFER"] {
        let [mut a, b]: [Member; 2] =
            cluster(&state_config(Kind::Tcp, protocol), 2).try_into().expect("two");
        let large = Bytes::from(expected(3, 300));
        let given = large.clone();
        let provider = thread::spawn(move || {
            while let Some(ev) = next(&mut a.events, STATE_TIMEOUT) {
                if let Event::StateRequested(r) = ev {
                    block_on(r.send(given)).expect("sent");
                    break;
                }
            }
            a
        });
        let state = block_on(b.ch.fetch_state(None, STATE_TIMEOUT))
            .expect("a state")
            .expect("provided by A");
        assert!(state.bytes() == &large, "{protocol}: {} bytes", state.bytes().len());
        let a = provider.join().expect("provided");
        assert_eq!(state.provider(), a.ch.address(), "{protocol}");
    }
}

#[test]
fn first_member_reads_an_empty_state_stream() {
    for protocol in ["STATE", "STATE_SOCK", "STATE_TRANSFER"] {
        let builder = Channel::builder(state_config(Kind::InProcess, protocol)).name("A");
        let joins = builder.connect_with_state_stream("test", STATE_TIMEOUT);
        let (_a, _events, mut reader) = block_on(joins).expect("joins");
        assert_eq!(read(&mut reader), Ok((None, Vec::new())), "{protocol}");
    }
}

/// Kills the provider during the transfer. The reader must restart with the next provider.
fn fail_over(protocol: &str) {
    let config = state_config(Kind::Tcp, protocol);
    let mut members = cluster(&config, 3);
    let (c, b, mut a) = (members.remove(2), members.remove(1), members.remove(0));
    let dying = a.ch.clone();
    let (begun, has_begun) = mpsc::channel();
    let first_provider = thread::spawn(move || {
        while let Some(ev) = next(&mut a.events, STATE_TIMEOUT) {
            if let Event::StateRequested(r) = ev {
                let mut w = r.stream();
                block_on(write(&mut w, 1, 20)).expect("written");
                begun.send(()).expect("the test waits");
                // Leak the writer, so that the transfer stalls without being aborted.
                std::mem::forget(w);
                return;
            }
        }
    });
    let second = b.ch.clone();
    let _served = serve(b, 2, 100);
    let mut reader = c.ch.fetch_state_stream(None, STATE_TIMEOUT).expect("requested");
    assert_eq!(block_on(reader.next()), Ok(Some(StatePart::Begins(dying.address()))));
    assert!(matches!(block_on(reader.next()), Ok(Some(StatePart::Bytes(_)))));
    has_begun.recv_timeout(STATE_TIMEOUT).expect("A has begun");
    dying.kill();
    first_provider.join().expect("the first provider finishes");
    let (provider, state) = read(&mut reader).expect("a state");
    assert_eq!(provider, Some(second.address()));
    assert!(state == expected(2, 100), "{protocol}: {} bytes", state.len());
    assert!(reader.total_bytes() > reader.bytes());
}

#[test]
fn state_stream_fails_over_to_the_next_provider() {
    fail_over("STATE");
    fail_over("STATE_SOCK");
}

#[test]
fn dropped_state_writer_aborts_the_transfer() {
    for protocol in ["STATE", "STATE_SOCK"] {
        let mut members = cluster(&state_config(Kind::Tcp, protocol), 2);
        let (b, mut a) = (members.remove(1), members.remove(0));
        let aborting = thread::spawn(move || {
            while let Some(ev) = next(&mut a.events, STATE_TIMEOUT) {
                if let Event::StateRequested(r) = ev {
                    let mut w = r.stream();
                    block_on(write(&mut w, 1, 3)).expect("written");
                    drop(w);
                    break;
                }
            }
            a
        });
        let mut reader = b.ch.fetch_state_stream(None, STATE_TIMEOUT).expect("requested");
        let failed = read(&mut reader).expect_err("no other provider");
        assert_eq!(failed.code(), "RG0602");
        assert!(failed.to_string().contains("A: its application aborted the transfer"), "{failed}");
        aborting.join().expect("the provider finishes");
    }
}

#[test]
fn state_writer_blocks_and_fails_if_reader_is_dropped() {
    for protocol in ["STATE", "STATE_SOCK"] {
        let mut members = cluster(&state_config(Kind::Tcp, protocol), 2);
        let (b, mut a) = (members.remove(1), members.remove(0));
        let mut reader = b.ch.fetch_state_stream(None, STATE_TIMEOUT).expect("requested");
        let written = thread::spawn(move || {
            let r = loop {
                if let Some(Event::StateRequested(r)) = next(&mut a.events, STATE_TIMEOUT) {
                    break r;
                }
            };
            let mut w = r.stream();
            // The writer stalls once the in-flight data is no longer read.
            let failed = block_on(write(&mut w, 1, 100_000)).expect_err("the reader is dropped");
            (failed, w.bytes())
        });
        assert!(matches!(block_on(reader.next()), Ok(Some(StatePart::Begins(_)))));
        assert!(matches!(block_on(reader.next()), Ok(Some(StatePart::Bytes(_)))));
        drop(reader);
        let (failed, bytes) = written.join().expect("the thread finishes");
        assert!(matches!(failed, StateError::Aborted { .. }), "{failed}");
        assert!(bytes < 100_000_000, "{protocol}: {bytes} bytes written without a reader");
    }
}

#[test]
fn close_ends_state_reader_and_writer() {
    for protocol in ["STATE", "STATE_SOCK"] {
        let mut members = cluster(&state_config(Kind::Tcp, protocol), 2);
        let (b, mut a) = (members.remove(1), members.remove(0));
        let mut reader = b.ch.fetch_state_stream(None, STATE_TIMEOUT).expect("requested");
        let closing = a.ch.clone();
        let written = thread::spawn(move || {
            let r = loop {
                if let Some(Event::StateRequested(r)) = next(&mut a.events, STATE_TIMEOUT) {
                    break r;
                }
            };
            let mut w = r.stream();
            block_on(write(&mut w, 1, 100_000)).expect_err("the channel closes")
        });
        assert!(matches!(block_on(reader.next()), Ok(Some(StatePart::Begins(_)))));
        let requester = b.ch.clone();
        let closes = thread::spawn(move || block_on(requester.close()));
        let ended = loop {
            match block_on(reader.next()) {
                Ok(Some(_)) => {}
                other => break other,
            }
        };
        assert_eq!(ended, Err(StateError::Closed), "{protocol}");
        closes.join().expect("no panic").expect("left");
        assert!(matches!(written.join().expect("the thread finishes"), StateError::Aborted { .. }));
        block_on(closing.close()).expect("left");
    }
}
