//! The bare-socket baseline for `mcast` (`--floor`): the machine's throughput without any protocol.
//! It sends the same messages in batches of the same size, copies them in and out, and uses one
//! thread per process. There is no ordering or retransmission, and acknowledgements serve only to
//! keep a sender from overrunning a receiver.
//!
//! A batch is a sequence of messages. Each has a header of [`FRAME_HEADER_LEN`] bytes: its length,
//! padded to the size of the protocol headers of a small message.

use super::load::{
    HEADER_LEN, Header, Instruction, Measurements, Report, Round, RoundVerifier, write_message,
};
use super::machine;
use super::process::send_report;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::AsFd;
use std::io;
use std::io::BufRead;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Size of the header of each message in a batch, in bytes.
pub(super) const FRAME_HEADER_LEN: usize = 24;
/// Maximum size of a batch (one datagram or one write), in bytes.
pub(super) const BATCH: usize = 60_000;
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// A callback that receives the sender's index and a message.
pub(super) type OnMessage<'a> = dyn FnMut(usize, &[u8]) -> Result<(), String> + 'a;

/// A set of sockets connected to all other workers.
pub(super) trait BareSockets {
    /// Returns whether a batch may be sent now.
    fn can_send(&self) -> bool;
    /// Sends a batch to all workers, including this one.
    fn send(&mut self, batch: &[u8]) -> io::Result<()>;
    /// Receives all available messages. With `wait`, blocks briefly until there is input or
    /// capacity to send.
    fn receive(&mut self, wait: bool, take: &mut OnMessage<'_>) -> Result<(), String>;
    /// Returns the number of losses detected so far.
    fn lost(&self) -> u64;
}

/// Follows the parent's instructions until it exits.
pub(super) fn serve<B: BareSockets>(
    index: usize,
    at: Option<SocketAddr>,
    connect: impl FnOnce(&[SocketAddr]) -> io::Result<B>,
) -> Result<(), String> {
    send_report(&Report::Ready { at });
    let mut connect = Some(connect);
    let mut bare = None;
    for line in io::stdin().lock().lines() {
        let line = line.map_err(|e| format!("cannot read an instruction from stdin: {e}"))?;
        match serde_json::from_str(&line)
            .map_err(|e| format!("cannot parse an instruction: {e}"))?
        {
            Instruction::Peers { at } => {
                let connect = connect.take().ok_or("cannot connect: already connected to peers")?;
                bare = Some(
                    connect(&at)
                        .map_err(|e| format!("cannot connect to the other workers: {e}"))?,
                );
            }
            Instruction::MulticastRound(round) => {
                let bare =
                    bare.as_mut().ok_or("cannot start the round: no peer addresses received")?;
                send_report(&Report::Done(run_round(index, round, bare)?));
            }
            _ => {}
        }
    }
    Ok(())
}

fn run_round<B: BareSockets>(
    index: usize,
    round: Round,
    bare: &mut B,
) -> Result<Measurements, String> {
    let (cpu, lost) = (machine::process_cpu_micros(), bare.lost());
    let began = Instant::now();
    let end = began + Duration::from_millis(round.for_ms);
    let mut verifier = RoundVerifier::new(round)?;
    let mut batch = Batches::new(round);
    let mut sending = index < round.senders;
    let mut out = vec![0; round.size.max(HEADER_LEN)];
    let mut last_report = began;
    while sending || !verifier.is_complete() {
        while sending && bare.can_send() {
            sending = batch.fill(end);
            bare.send(&batch.bytes).map_err(|e| format!("cannot send a batch: {e}"))?;
        }
        bare.receive(true, &mut |from, message| {
            // Copy the message, as delivery to an application would.
            let copy = out
                .get_mut(..message.len())
                .ok_or("cannot deliver a message: it exceeds the expected size")?;
            copy.copy_from_slice(message);
            verifier.verify(from, copy)
        })?;
        if last_report.elapsed() >= PROGRESS_INTERVAL {
            last_report = Instant::now();
            send_report(&Report::Progress { delivered: verifier.delivered });
        }
    }
    Ok(Measurements {
        delivered: verifier.delivered,
        bytes: verifier.bytes,
        wall_us: began.elapsed().as_micros() as u64,
        cpu_us: machine::process_cpu_micros() - cpu,
        peak_kb: machine::peak_kb(),
        latency: verifier.latency(),
        lost: bare.lost() - lost,
        ..Measurements::default()
    })
}

/// Generates the batches of one round.
struct Batches {
    round: Round,
    /// The sequence number of the next message.
    next_seqno: u64,
    /// The buffer for one message.
    body: Vec<u8>,
    /// The current batch.
    bytes: Vec<u8>,
}

impl Batches {
    fn new(round: Round) -> Self {
        let body = vec![0; round.size];
        Self {
            round,
            next_seqno: 0,
            body,
            bytes: Vec::with_capacity(BATCH + FRAME_HEADER_LEN + round.size),
        }
    }

    /// Fills the next batch. Returns `false` if it is the last one.
    fn fill(&mut self, end: Instant) -> bool {
        self.bytes.clear();
        let expired = match self.round.count {
            Some(_) => false,
            None => Instant::now() >= end,
        };
        while !expired && self.round.count.is_none_or(|count| self.next_seqno < count) {
            if !self.bytes.is_empty()
                && self.bytes.len() + FRAME_HEADER_LEN + self.round.size > BATCH
            {
                return true;
            }
            self.append(false);
            self.next_seqno += 1;
        }
        self.append(true);
        false
    }

    /// Appends the next message, which is the final one if `last` is set.
    fn append(&mut self, last: bool) {
        let (round, seqno) = (self.round.number, self.next_seqno);
        let header = Header { round, seqno, last, sent_ns: self.round.timestamp(seqno) };
        write_message(&mut self.body, header);
        let mut frame = [0; FRAME_HEADER_LEN];
        frame[..4].copy_from_slice(&(self.body.len() as u32).to_be_bytes());
        self.bytes.extend_from_slice(&frame);
        self.bytes.extend_from_slice(&self.body);
    }
}

/// Passes each complete message in `bytes` to `take`, and returns the number of bytes consumed.
pub(super) fn split(
    bytes: &[u8],
    mut take: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<usize, String> {
    let mut at = 0;
    while let Some(head) = bytes.get(at..).and_then(|b| b.first_chunk::<4>()) {
        let end = at + FRAME_HEADER_LEN + u32::from_be_bytes(*head) as usize;
        let Some(message) = bytes.get(at + FRAME_HEADER_LEN..end) else { break };
        take(message)?;
        at = end;
    }
    Ok(at)
}

/// Returns the number of bytes needed to complete the first message in `bytes`, or its length field
/// if that is incomplete.
pub(super) fn missing(bytes: &[u8]) -> usize {
    match bytes.first_chunk::<4>() {
        Some(head) => FRAME_HEADER_LEN + u32::from_be_bytes(*head) as usize - bytes.len(),
        None => 4 - bytes.len(),
    }
}

/// Waits up to 100 ms until one of `sockets` is readable or one of `full` is writable.
pub(super) fn wait<'a, S: AsFd + 'a>(
    sockets: impl Iterator<Item = &'a S>,
    full: impl Iterator<Item = &'a S>,
) -> io::Result<()> {
    let read = sockets.map(|s| PollFd::new(s, PollFlags::IN));
    let mut all: Vec<_> = read.chain(full.map(|s| PollFd::new(s, PollFlags::OUT))).collect();
    let timeout = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
    match poll(&mut all, Some(&timeout)) {
        Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
        Err(e) => Err(e.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_round_trip() {
        let round =
            Round { number: 1, senders: 1, size: 1000, count: Some(100), ..Round::default() };
        let (mut batches, mut verifier) =
            (Batches::new(round), RoundVerifier::new(round).expect("fits"));
        let mut more = true;
        let mut rest = Vec::new();
        while more {
            more = batches.fill(Instant::now());
            assert!(batches.bytes.len() <= BATCH + FRAME_HEADER_LEN + round.size);
            // Split the batch into chunks, as a TCP stream would.
            for piece in batches.bytes.chunks(777) {
                rest.extend_from_slice(piece);
                let taken = split(&rest, |m| verifier.verify(0, m)).expect("in order");
                rest.drain(..taken);
            }
        }
        assert!(verifier.is_complete() && rest.is_empty());
        assert_eq!(verifier.delivered, 100);
    }
}
