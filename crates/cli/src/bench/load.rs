//! The benchmark payloads, and the instructions and reports exchanged with the worker processes.
//!
//! A message starts with 16 bytes: a last-message flag, the round, the sequence number and, in one
//! of every [`TIMESTAMP_INTERVAL`] messages, the send time. After its data, each sender sends a
//! final message with the number of messages it sent. A sender's messages must arrive in order and
//! without gaps. Receivers verify the length of every message and the full contents of timestamped
//! ones.
//!
//! A *worker* is a child process of `rgroups bench` (the *parent*), and a *round* is one measured
//! repetition of the workload. A worker is a group member or uses *bare sockets*, a baseline
//! without any protocol.

use crate::args::Level;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

/// Length of the header of every message, in bytes.
pub(super) const HEADER_LEN: usize = 16;
/// Sampling interval for timestamps; reading the clock for every message would distort the result.
const TIMESTAMP_INTERVAL: u64 = 64;
/// Marks a sender's final message, whose sequence number is the count of preceding messages.
const LAST_FLAG: u64 = 1 << 63;
const ROUND_SHIFT: u32 = 48;
const SEQNO_MASK: u64 = (1 << ROUND_SHIFT) - 1;

/// The parameters of one multicast round.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Round {
    /// The round number; must fit in 15 bits.
    pub(super) number: u16,
    /// The number of senders, which are the processes with the lowest indices.
    pub(super) senders: usize,
    /// The message size, in bytes.
    pub(super) size: usize,
    /// The time to send for, in milliseconds.
    pub(super) for_ms: u64,
    /// The number of messages per sender; overrides `for_ms`.
    pub(super) count: Option<u64>,
    /// The time for which the last process sleeps after each received batch, in microseconds.
    #[serde(default)]
    pub(super) slow_us: u64,
}

/// An instruction from the parent to a worker process.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub(super) enum Instruction {
    /// The addresses of all processes, by index (bare sockets only).
    Peers { at: Vec<SocketAddr> },
    /// Start a multicast round.
    #[serde(rename = "go")]
    MulticastRound(Round),
    /// Start a round of sequential calls.
    #[serde(rename = "call")]
    LatencyRound(LatencyRound),
    /// Start an RPC round.
    #[serde(rename = "mix")]
    RpcRound(RpcRound),
}

/// The parameters of one RPC round.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct RpcRound {
    /// The number of calling processes, which are those with the lowest indices.
    pub(super) clients: usize,
    /// The number of concurrent callers per process.
    pub(super) callers: u16,
    /// The percentage of calls that are reads.
    pub(super) reads: u8,
    /// The number of members that a write calls.
    pub(super) copies: usize,
    /// The payload size, in bytes.
    pub(super) size: usize,
    /// Whether calls are sent out of band.
    pub(super) oob: bool,
    /// The duration of the round, in milliseconds.
    pub(super) for_ms: u64,
    /// The timeout of each call, in milliseconds.
    pub(super) timeout_ms: u64,
}

/// The parameters of a round of sequential calls made by process 0.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct LatencyRound {
    /// The acknowledgement level of a synchronous multicast, or `None` for a unicast round trip to
    /// process 1.
    pub(super) level: Option<Level>,
    /// The number of calls.
    pub(super) count: u64,
    /// The message size, in bytes.
    pub(super) size: usize,
    /// The timeout of each call, in milliseconds.
    pub(super) timeout_ms: u64,
}

/// A report from a worker process to the parent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "lowercase")]
pub(super) enum Report {
    /// The process is ready. Bare sockets include their address.
    Ready { at: Option<SocketAddr> },
    /// The process joined the group, which took `took_us` microseconds.
    Joined { took_us: u64 },
    /// The process installed a view of this size at time `at`, as returned by [`clock`].
    View { members: usize, at: u64 },
    /// The number of messages received so far in this round.
    Progress { delivered: u64 },
    /// The process completed the round.
    Done(Measurements),
    /// The process failed.
    Failed { reason: String },
    /// The process exited.
    Ended,
}

/// The measurements of one process in one round.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Measurements {
    /// The number of messages received, including loopback, or of calls completed.
    pub(super) delivered: u64,
    /// The number of bytes received.
    pub(super) bytes: u64,
    /// A hash of the order in which messages from all senders were received.
    #[serde(default)]
    pub(super) order: u64,
    /// The time from the start of the round to the last message, in microseconds.
    pub(super) wall_us: u64,
    /// The CPU time of the process, in microseconds.
    pub(super) cpu_us: u64,
    /// The peak resident memory of the process so far, in kB.
    pub(super) peak_kb: u64,
    /// The latency histogram, as pairs of nanoseconds and count.
    pub(super) latency: Vec<(u64, u64)>,
    /// The latency histogram of RPC writes.
    #[serde(default)]
    pub(super) writes: Vec<(u64, u64)>,
    /// The number of retransmitted messages.
    pub(super) retransmitted: u64,
    /// The number of datagrams sent.
    pub(super) datagrams_sent: u64,
    /// The time spent blocked on credit, in milliseconds.
    pub(super) blocked_ms: u64,
    /// The number of iterations (turns) of the member's event loop.
    pub(super) turns: u64,
    /// The number of socket polls, reads and writes.
    #[serde(default)]
    pub(super) system_calls: u64,
    /// The number of datagrams lost (bare sockets only).
    pub(super) lost: u64,
}

/// Creates a histogram for 1 ns to 1 h, with three significant digits.
pub(super) fn histogram() -> Option<hdrhistogram::Histogram<u64>> {
    hdrhistogram::Histogram::new_with_bounds(1, 3_600_000_000_000, 3).ok()
}

/// Returns the contents of a histogram as pairs of value and count.
pub(super) fn recorded(all: &hdrhistogram::Histogram<u64>) -> Vec<(u64, u64)> {
    let values = all.iter_recorded();
    values.map(|v| (v.value_iterated_to(), v.count_since_last_iteration())).collect()
}

/// Returns the system time in nanoseconds, which is comparable across processes on this machine.
pub(super) fn clock() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64)
}

/// Writes the data message with sequence number `number` in `round` into `message`.
pub(super) fn write_message(message: &mut [u8], round: u16, number: u64) {
    let mut sent = 0;
    if number.is_multiple_of(TIMESTAMP_INTERVAL) {
        message.iter_mut().enumerate().for_each(|(at, b)| *b = content(number, at));
        sent = clock();
    }
    write(message, u64::from(round) << ROUND_SHIFT | number, sent);
}

/// Returns the expected byte at offset `at` of a timestamped message.
fn content(number: u64, at: usize) -> u8 {
    ((number / TIMESTAMP_INTERVAL) as u8).wrapping_add(at as u8)
}

fn is_intact(message: &[u8], number: u64) -> bool {
    let bytes = message[HEADER_LEN..].iter().enumerate();
    bytes.fold(0, |wrong, (i, b)| wrong | b ^ content(number, HEADER_LEN + i)) == 0
}

/// Writes the final message, which follows `count` data messages.
pub(super) fn write_final_message(head: &mut [u8], round: u16, count: u64) {
    write(head, LAST_FLAG | u64::from(round) << ROUND_SHIFT | count, 0);
}

/// Writes the two big-endian words of the message header.
fn write(head: &mut [u8], first: u64, second: u64) {
    head[..8].copy_from_slice(&first.to_be_bytes());
    head[8..HEADER_LEN].copy_from_slice(&second.to_be_bytes());
}

/// The receive state for one sender.
#[derive(Clone, Copy, Debug, Default)]
struct SenderState {
    /// The next expected sequence number.
    next: u64,
    /// Whether the sender's final message has arrived.
    finished: bool,
}

/// Verifies and counts the messages received in a round.
#[derive(Debug)]
pub(super) struct RoundVerifier {
    round: Round,
    /// The receive state of each sender, by index.
    streams: Vec<SenderState>,
    /// The number of senders whose final message has arrived.
    finished_senders: usize,
    pub(super) delivered: u64,
    pub(super) bytes: u64,
    /// A hash of the order in which messages from all senders were received.
    pub(super) order: u64,
    latency: hdrhistogram::Histogram<u64>,
}

impl RoundVerifier {
    pub(super) fn new(round: Round) -> Result<Self, String> {
        let latency = histogram().ok_or("cannot allocate the latency histogram")?;
        let streams = vec![SenderState::default(); round.senders];
        Ok(Self { round, streams, finished_senders: 0, delivered: 0, bytes: 0, order: 0, latency })
    }

    /// Verifies and records a message from the sender with index `from`.
    pub(super) fn verify(&mut self, from: usize, message: &[u8]) -> Result<(), String> {
        let Some((first, rest)) = message.split_first_chunk::<8>() else {
            return Err(format!("received {} bytes, too few for a message header", message.len()));
        };
        let first = u64::from_be_bytes(*first);
        let round = ((first & !LAST_FLAG) >> ROUND_SHIFT) as u16;
        if round != self.round.number {
            return Err(format!(
                "verification failed: received a message of round {round} in round {}",
                self.round.number
            ));
        }
        let Some(stream) = self.streams.get_mut(from) else {
            return Err(format!("verification failed: process {from} sent but is not a sender"));
        };
        let number = first & SEQNO_MASK;
        if number != stream.next || stream.finished {
            return Err(format!(
                "FIFO order violated: received seqno {number} from process {from}, expected {}",
                stream.next
            ));
        }
        if first & LAST_FLAG != 0 {
            stream.finished = true;
            self.finished_senders += 1;
            return Ok(());
        }
        stream.next += 1;
        // Each sender's messages arrive in FIFO order, so hashing only the sender of each message
        // is enough to identify the overall delivery order.
        self.order = (self.order ^ (from as u64 + 1)).wrapping_mul(0x0000_0100_0000_01b3);
        self.delivered += 1;
        self.bytes += message.len() as u64;
        let sent = rest.first_chunk::<8>().map_or(0, |b| u64::from_be_bytes(*b));
        if message.len() != self.round.size || sent != 0 && !is_intact(message, number) {
            return Err(format!("received corrupt message {number} from process {from}"));
        }
        if sent != 0 {
            self.latency.saturating_record(clock().saturating_sub(sent).max(1));
        }
        Ok(())
    }

    /// Returns whether all messages from all senders have arrived.
    pub(super) fn is_complete(&self) -> bool {
        self.finished_senders == self.streams.len()
    }

    pub(super) fn latency(&self) -> Vec<(u64, u64)> {
        recorded(&self.latency)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Round =
        Round { number: 3, senders: 2, size: 16, for_ms: 0, count: Some(2), slow_us: 0 };

    fn message(round: u16, number: u64) -> [u8; HEADER_LEN] {
        let mut m = [0; HEADER_LEN];
        write_message(&mut m, round, number);
        m
    }

    fn last(count: u64) -> [u8; HEADER_LEN] {
        let mut m = [0; HEADER_LEN];
        write_final_message(&mut m, ROUND.number, count);
        m
    }

    #[test]
    fn round_completes_when_all_senders_finish() {
        let mut verifier = RoundVerifier::new(ROUND).expect("the histogram is allocated");
        for from in 0..2 {
            for number in 0..2 {
                verifier.verify(from, &message(3, number)).expect("in order");
            }
            assert!(!verifier.is_complete());
            verifier.verify(from, &last(2)).expect("in order");
        }
        assert!(verifier.is_complete());
        assert_eq!((verifier.delivered, verifier.bytes), (4, 64));
        assert_eq!(verifier.latency().iter().map(|(_, n)| n).sum::<u64>(), 2, "the first of each");
    }

    #[test]
    fn order_hash_identifies_the_interleaving() {
        let order = |senders: [usize; 4]| {
            let mut verifier = RoundVerifier::new(ROUND).expect("the histogram is allocated");
            let mut next = [0; 2];
            for from in senders {
                verifier.verify(from, &message(3, next[from])).expect("in order");
                next[from] += 1;
            }
            verifier.order
        };
        assert_eq!(order([0, 1, 1, 0]), order([0, 1, 1, 0]));
        assert_ne!(order([0, 1, 1, 0]), order([0, 1, 0, 1]));
    }

    #[test]
    fn corruption_and_wrong_length_are_detected() {
        let mut m = [0; 40];
        write_message(&mut m, 3, 0);
        let verify = |m: &[u8]| {
            RoundVerifier::new(Round { size: 40, ..ROUND })
                .expect("the histogram is allocated")
                .verify(0, m)
        };
        assert!(verify(&m).is_ok() && verify(&m[..39]).is_err());
        m[39] ^= 1;
        assert!(verify(&m).is_err());
    }

    #[test]
    fn gaps_duplicates_and_wrong_rounds_are_detected() {
        let mut verifier = RoundVerifier::new(ROUND).expect("the histogram is allocated");
        verifier.verify(0, &message(3, 0)).expect("in order");
        let wrong =
            [(0, message(3, 0)), (0, message(3, 2)), (0, message(2, 1)), (2, message(3, 0))];
        for (from, m) in wrong {
            assert!(verifier.verify(from, &m).is_err());
        }
        assert!(verifier.verify(0, &last(2)).is_err(), "one is missing");
        assert!(verifier.verify(0, &[1; 7]).is_err(), "too short");
    }
}
