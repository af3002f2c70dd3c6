//! The benchmark payloads, and the instructions and reports exchanged with the worker processes.
//!
//! A message starts with a [`Header`] of 16 bytes. After its data, each sender sends a final
//! message with the number of messages it sent. A sender's messages must arrive in order and
//! without gaps. Receivers verify the length of every message, and the full contents of one in
//! [`SAMPLE_INTERVAL`].

use super::clock;
use crate::args::{Level, TopicKind};
use serde::{Deserialize, Serialize};

/// Length of the header of every message, in bytes.
pub(super) const HEADER_LEN: usize = 16;
/// Sampling interval for timestamps and contents, in messages. Processing those of every message
/// would distort the throughput.
pub(super) const SAMPLE_INTERVAL: u64 = 64;
/// The number of distinct round numbers in a header.
pub(super) const ROUND_NUMBERS: u16 = 1 << 15;
/// Marks a sender's final message, whose sequence number is the count of preceding messages.
const LAST_FLAG: u64 = 1 << 63;
const ROUND_SHIFT: u32 = 48;
const SEQNO_MASK: u64 = (1 << ROUND_SHIFT) - 1;

/// The parameters of one multicast round.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Round {
    /// The round number, below [`ROUND_NUMBERS`].
    pub(super) number: u16,
    /// The number of senders, which are the processes with the lowest indices.
    pub(super) senders: usize,
    /// The message size, in bytes.
    pub(super) size: usize,
    /// The topic to publish to, or `None` for raw messages. Only rgroups members support it.
    pub(super) topic: Option<TopicKind>,
    /// The time to send for, in milliseconds.
    pub(super) for_ms: u64,
    /// The number of messages per sender; overrides `for_ms`.
    pub(super) count: Option<u64>,
    /// The time for which the last process sleeps after each received batch, in microseconds.
    #[serde(default)]
    pub(super) slow_us: u64,
    /// The positive number of messages per second and sender, or `None` to send as fast as flow
    /// control allows. Only rgroups members support it.
    pub(super) rate: Option<f64>,
    /// The nanoseconds that the instructed process adds to its time to get the parent's.
    pub(super) clock_offset_ns: i64,
}

impl Round {
    /// Returns the current time on the parent's clock, in nanoseconds.
    pub(super) fn now(&self) -> u64 {
        clock::now().wrapping_add_signed(self.clock_offset_ns)
    }

    /// Returns the current time if the latency of message `seqno` is sampled.
    pub(super) fn timestamp(&self, seqno: u64) -> Option<u64> {
        seqno.is_multiple_of(SAMPLE_INTERVAL).then(|| self.now())
    }
}

/// The start of every multicast.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) round: u16,
    /// The number of messages that the sender sent before this one in the round.
    pub(super) seqno: u64,
    /// Whether this is the sender's final message, which does not count as data.
    pub(super) last: bool,
    /// The time from which the latency counts, as returned by [`Round::now`], if it is sampled.
    pub(super) sent_ns: Option<u64>,
}

/// A multicast as the value of a typed topic: the fields of its [`Header`], and its body as text.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Update {
    round: u16,
    seqno: u64,
    last: bool,
    sent_ns: Option<u64>,
    pub(super) text: String,
}

impl Update {
    /// Like [`write_message`]. The text is a copy of `filler` unless the message is sampled.
    pub(super) fn write(&mut self, header: Header, filler: &str) {
        self.round = header.round;
        self.seqno = header.seqno;
        self.last = header.last;
        self.sent_ns = header.sent_ns;
        self.text.clear();
        if header.seqno.is_multiple_of(SAMPLE_INTERVAL) {
            self.text.extend((0..filler.len()).map(|at| char::from(content(header.seqno, at))));
        } else {
            self.text.push_str(filler);
        }
    }

    pub(super) fn header(&self) -> Header {
        Header { round: self.round, seqno: self.seqno, last: self.last, sent_ns: self.sent_ns }
    }
}

/// An instruction from the parent to a worker process.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub(super) enum Instruction {
    /// Start a multicast round.
    #[serde(rename = "go")]
    MulticastRound(Round),
    /// Start a round of sequential calls.
    #[serde(rename = "call")]
    LatencyRound(LatencyRound),
    /// Start an RPC round.
    #[serde(rename = "mix")]
    RpcRound(RpcRound),
    /// Start a workload of the store benchmark.
    StoreRound(StoreRound),
    /// Report the time immediately (rgroups members only).
    ReadClock,
    /// Terminate with SIGKILL (rgroups members only).
    Crash,
}

/// The parameters of one workload of the store benchmark.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct StoreRound {
    /// The number of concurrent callers.
    pub(super) callers: u16,
    /// Whether the callers read instead of writing.
    pub(super) is_read: bool,
    /// The duration of the workload, in milliseconds.
    pub(super) for_ms: u64,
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
    /// Whether the synchronous multicast is published to a topic (rgroups members only).
    pub(super) topic: bool,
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
    /// The process is ready.
    Ready,
    /// The process joined the group, which took `took_us` microseconds.
    Joined { took_us: u64 },
    /// The process installed a view of this size at time `at`, as returned by [`clock::now`].
    View { members: usize, at: u64 },
    /// The response to [`Instruction::ReadClock`].
    Clock { at: u64 },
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
    /// The number of datagrams that full receive buffers dropped on the process's host.
    #[serde(default)]
    pub(super) dropped_by_host: u64,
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

/// Writes `header` as two big-endian words, followed by the contents if the message is sampled.
pub(super) fn write_message(message: &mut [u8], header: Header) {
    let Header { round, seqno, last, sent_ns } = header;
    let (head, body) = message.split_at_mut(HEADER_LEN);
    let flag = if last { LAST_FLAG } else { 0 };
    head[..8].copy_from_slice(&(flag | u64::from(round) << ROUND_SHIFT | seqno).to_be_bytes());
    head[8..].copy_from_slice(&sent_ns.unwrap_or(0).to_be_bytes());
    if seqno.is_multiple_of(SAMPLE_INTERVAL) {
        body.iter_mut().enumerate().for_each(|(at, b)| *b = content(seqno, at));
    }
}

/// Splits a message into its header and body.
fn read_message(message: &[u8]) -> Option<(Header, &[u8])> {
    let (first, rest) = message.split_first_chunk::<8>()?;
    let (second, body) = rest.split_first_chunk::<8>()?;
    let first = u64::from_be_bytes(*first);
    let header = Header {
        round: ((first & !LAST_FLAG) >> ROUND_SHIFT) as u16,
        seqno: first & SEQNO_MASK,
        last: first & LAST_FLAG != 0,
        sent_ns: Some(u64::from_be_bytes(*second)).filter(|ns| *ns != 0),
    };
    Some((header, body))
}

/// Returns the expected ASCII byte at offset `at` in the body of a sampled message.
fn content(seqno: u64, at: usize) -> u8 {
    ((seqno / SAMPLE_INTERVAL) as u8).wrapping_add(at as u8) & 0x7f
}

fn is_intact(body: &[u8], seqno: u64) -> bool {
    !seqno.is_multiple_of(SAMPLE_INTERVAL)
        || body.iter().enumerate().fold(0, |wrong, (at, b)| wrong | b ^ content(seqno, at)) == 0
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
        let Some((header, body)) = read_message(message) else {
            return Err(format!("received {} bytes, too few for a message header", message.len()));
        };
        self.verify_parts(from, header, body)
    }

    /// Like [`RoundVerifier::verify`], for a message that is already decoded.
    pub(super) fn verify_parts(
        &mut self,
        from: usize,
        header: Header,
        body: &[u8],
    ) -> Result<(), String> {
        let Header { round, seqno: number, last, sent_ns } = header;
        if round != self.round.number {
            return Err(format!(
                "verification failed: received a message of round {round} in round {}",
                self.round.number
            ));
        }
        let Some(stream) = self.streams.get_mut(from) else {
            return Err(format!("verification failed: process {from} sent but is not a sender"));
        };
        if number != stream.next || stream.finished {
            return Err(format!(
                "FIFO order violated: received seqno {number} from process {from}, expected {}",
                stream.next
            ));
        }
        if last {
            stream.finished = true;
            self.finished_senders += 1;
            return Ok(());
        }
        stream.next += 1;
        // Each sender's messages arrive in FIFO order, so hashing only the sender of each message
        // is enough to identify the overall delivery order.
        self.order = (self.order ^ (from as u64 + 1)).wrapping_mul(0x0000_0100_0000_01b3);
        self.delivered += 1;
        let size = HEADER_LEN + body.len();
        self.bytes += size as u64;
        if size != self.round.size || !is_intact(body, number) {
            return Err(format!("received corrupt message {number} from process {from}"));
        }
        if let Some(sent) = sent_ns {
            self.latency.saturating_record(self.round.now().saturating_sub(sent).max(1));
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

    const ROUND: Round = Round {
        number: 3,
        senders: 2,
        size: 16,
        topic: None,
        for_ms: 0,
        count: Some(2),
        slow_us: 0,
        rate: None,
        clock_offset_ns: 0,
    };

    fn header(round: u16, seqno: u64) -> Header {
        Header { round, seqno, last: false, sent_ns: ROUND.timestamp(seqno) }
    }

    fn message(round: u16, number: u64) -> [u8; HEADER_LEN] {
        let mut m = [0; HEADER_LEN];
        write_message(&mut m, header(round, number));
        m
    }

    fn last(count: u64) -> [u8; HEADER_LEN] {
        let mut m = [0; HEADER_LEN];
        write_message(&mut m, Header { last: true, ..header(ROUND.number, count) });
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
    fn latency_includes_the_clock_offsets_of_sender_and_receiver() {
        const MINUTE_NS: i64 = 60_000_000_000;
        let sender = Round { clock_offset_ns: -10 * MINUTE_NS, ..ROUND };
        let receiver = Round { clock_offset_ns: 20 * MINUTE_NS, ..ROUND };
        let mut verifier = RoundVerifier::new(receiver).expect("the histogram is allocated");
        let header = Header { sent_ns: sender.timestamp(0), ..header(3, 0) };
        verifier.verify_parts(0, header, &[]).expect("in order");
        assert_eq!(verifier.latency()[0].0 as i64 / MINUTE_NS, 30);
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
        write_message(&mut m, header(3, 0));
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
