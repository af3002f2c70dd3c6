//! The *transcript* of a run: its [history](crate::history) as text, one line per event, and the
//! hash of that text. Equal seeds must produce equal hashes.

use crate::cluster::{StateTransferResult, object_op_index, rpc_index};
use crate::history::{EventKind, History, HistoryEntry, MessageId, Phase, RpcResult};
use fnv::FnvHasher;
use rgroups_core::services::rpc::MemberResponse;
use rgroups_core::stack::app::SyncEnd;
use rgroups_core::types::send::SendRefusal;
use rgroups_core::{OpResult, Pool, Trace, Uuid, View, ViewId};
use std::fmt::Write;
use std::hash::Hasher;

/// The running hash of a transcript, and optionally its lines.
#[derive(Debug)]
pub struct Transcript {
    hash: u64,
    /// Reusable buffer for the current line.
    line: String,
    lines: Option<Vec<String>>,
}

impl Transcript {
    /// Creates an empty transcript. Unless `keep_lines` is set, only the hash is kept.
    #[must_use]
    pub fn new(keep_lines: bool) -> Self {
        Self {
            hash: FnvHasher::default().finish(),
            line: String::new(),
            lines: keep_lines.then(Vec::new),
        }
    }

    /// Adds an event.
    pub fn add(&mut self, entry: &HistoryEntry, history: &History) {
        self.line.clear();
        let wrote = write_entry(&mut self.line, entry, history);
        assert!(wrote.is_ok(), "writing to a string cannot fail");
        let mut hasher = FnvHasher::with_key(self.hash);
        hasher.write(self.line.as_bytes());
        hasher.write_u8(b'\n');
        self.hash = hasher.finish();
        if let Some(lines) = &mut self.lines {
            lines.push(self.line.clone());
        }
    }

    /// Returns the 64-bit FNV-1a hash of all lines so far.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the lines, or an empty slice if they are not kept.
    #[must_use]
    pub fn lines(&self) -> &[String] {
        self.lines.as_deref().unwrap_or_default()
    }
}

/// Writes `time node: event`.
fn write_entry(w: &mut String, entry: &HistoryEntry, h: &History) -> std::fmt::Result {
    write!(w, "{} ", entry.at)?;
    match entry.incarnation {
        Some(incarnation) => write!(w, "{}: ", h.name(incarnation))?,
        None => write!(w, "-: ")?,
    }
    write_event(w, &entry.event, h)
}

/// Returns the text of an event, without time and node.
#[must_use]
pub fn describe(event: &EventKind, h: &History) -> String {
    let mut line = String::new();
    let wrote = write_event(&mut line, event, h);
    assert!(wrote.is_ok(), "writing to a string cannot fail");
    line
}

fn write_event(w: &mut String, event: &EventKind, h: &History) -> std::fmt::Result {
    match event {
        EventKind::Started => write!(w, "starts"),
        EventKind::Died { power_off: false } => write!(w, "killed"),
        EventKind::Died { power_off: true } => write!(w, "power off"),
        EventKind::Undelivered(by) => {
            write!(w, "abandons messages, blocked on {} members", by.len())
        }
        EventKind::LeaveRequested => write!(w, "leaves"),
        EventKind::Left { confirmed: true } => write!(w, "left"),
        EventKind::Left { confirmed: false } => write!(w, "left without confirmation"),
        EventKind::Paused(true) => write!(w, "frozen"),
        EventKind::Paused(false) => write!(w, "resumed"),
        EventKind::ProxyDown(host, true) => write!(w, "proxy of host {} stops", host.0),
        EventKind::ProxyDown(host, false) => write!(w, "proxy of host {} starts", host.0),
        EventKind::MulticastDown(true) => write!(w, "IP multicast stops"),
        EventKind::MulticastDown(false) => write!(w, "IP multicast works"),
        EventKind::HandshakeTime(time) => write!(w, "handshakes take {time:?}"),
        EventKind::Slowed(by) => write!(w, "slowed by {by:?}"),
        EventKind::ConsumptionRate(None) => write!(w, "consumes"),
        EventKind::ConsumptionRate(Some(0)) => write!(w, "stops consuming"),
        EventKind::ConsumptionRate(Some(rate)) => write!(w, "consumes {rate} bytes/s"),
        EventKind::ConnectFailed(why) => write!(w, "could not join: {why}"),
        EventKind::Rejoining(why) => write!(w, "rejoins: {why}"),
        EventKind::View(v) => write!(w, "view {}", view(v, h)),
        EventKind::Sent(m) => write!(w, "sends {}", message(*m, h)),
        EventKind::Resolved(m, how) => write!(w, "#{} {}", m.0, result(how, h)),
        EventKind::FlushStarted(op, _) => write!(w, "starts flush {}", op.0 as u32),
        EventKind::FlushEnded(op, how) => write!(w, "flush {} {}", op.0 as u32, result(how, h)),
        EventKind::ProcessingFails(true) => write!(w, "fails to process messages"),
        EventKind::ProcessingFails(false) => write!(w, "processes messages again"),
        EventKind::Blocked(m, by) => match m {
            Some(m) => write!(w, "#{} blocked by {}", m.0, names(by, h)),
            None => write!(w, "blocked by {}", names(by, h)),
        },
        EventKind::Delivered { message: m, from, multicast } => {
            let kind = if *multicast { "" } else { " (unicast)" };
            write!(w, "delivers #{} of {}{kind}", m.0, h.name_of(*from))
        }
        EventKind::RpcStarted(op) => write!(w, "starts RPC {}", rpc_index(*op)),
        EventKind::RpcEnded(op, how) => write!(w, "RPC {}: {}", rpc_index(*op), call_end(how, h)),
        EventKind::RpcExecuted(op, by) => {
            write!(w, "executes RPC {} from {}", rpc_index(*op), h.name_of(*by))
        }
        EventKind::RpcResponded(op, by, given) => {
            write!(w, "responds to RPC {} from {}: {given:?}", rpc_index(*op), h.name_of(*by))
        }
        EventKind::ObjectOpStarted(u) => {
            write!(
                w,
                "operation {} on {} within {:?}: ",
                object_op_index(u.op),
                u.object,
                u.within
            )?;
            write!(w, "{:?}", u.action)
        }
        EventKind::ObjectOpEnded(op, how) => {
            write!(w, "operation {}: {how:?}", object_op_index(*op))
        }
        EventKind::StateFetchStarted(_, within) => write!(w, "requests state within {within:?}"),
        EventKind::StateApplied(known) => {
            write!(w, "installs a state with {} messages", known.len())
        }
        EventKind::Topic(event) => write!(w, "topic: {event:?}"),
        EventKind::Map(entry) => write!(w, "map: {entry:?}"),
        EventKind::Dropped(from) => write!(w, "lacks a message of {}", h.name_of(*from)),
        EventKind::NotUniform => write!(w, "uniform delivery is suspended until the next view"),
        EventKind::StateRequested(by) => {
            write!(w, "receives a state request from {}", h.name_of(*by))
        }
        EventKind::StateFetched(_, StateTransferResult::Received(from, n)) => {
            write!(w, "receives the state of {} with {n} messages", h.name_of(*from))
        }
        EventKind::StateFetched(_, StateTransferResult::NoOtherMember) => {
            write!(w, "starts without a state")
        }
        EventKind::StateFetched(_, StateTransferResult::Failed(f)) => {
            write!(w, "state transfer failed: {:?}", f.end)?;
            for t in &f.tried {
                write!(w, ", {}: {:?}", h.name_of(t.provider), t.outcome)?;
            }
            Ok(())
        }
        EventKind::CorruptMessage { from, why } => {
            write!(w, "garbled delivery of {}: {why}", h.name_of(*from))
        }
        EventKind::Trace(t) => write_trace(w, t, h),
        EventKind::Network(text) => write!(w, "{text}"),
        EventKind::Partitioned(cut) => {
            write!(w, "{}", if cut.is_empty() { "connected" } else { "partitioned" })
        }
        EventKind::Credits(pool, list) => {
            write!(w, "{} credits", pool_name(*pool))?;
            list.iter().try_for_each(|a| write!(w, " {}={}", h.name_of(a.peer), a.shown))
        }
        EventKind::Windows(list) => {
            write!(w, "windows")?;
            list.iter().try_for_each(|g| {
                let name = h.name_of(g.peer);
                write!(w, " {name}:{}/{}/{}", g.low, g.delivered, g.received)
            })
        }
        EventKind::UnreadBytes(list) => {
            write!(w, "unread")?;
            list.iter().try_for_each(|(m, n)| write!(w, " {}={n}", h.name_of(*m)))
        }
        EventKind::PurgedTooEarly { of, upto, behind } => {
            write!(w, "purged {} up to {upto} too early for", h.name_of(*of))?;
            behind.iter().try_for_each(|(m, n)| write!(w, " {}@{n}", h.name_of(*m)))
        }
        EventKind::SendsPending(n) => write!(w, "{n} sends unresolved"),
        EventKind::OversizedPacket(n) => write!(w, "packet of {n} bytes"),
        EventKind::UnreliableRepeated(m) => write!(w, "retransmits unreliable #{}", m.0),
        EventKind::Consumed(m) => write!(w, "consumes #{}", m.0),
        EventKind::ReassemblyBytes(n) => write!(w, "{n} bytes in reassembly"),
        EventKind::Handles { connections, timer: false } => write!(w, "{connections} connections"),
        EventKind::Handles { connections, timer: true } => {
            write!(w, "{connections} connections, a timer")
        }
        EventKind::SuspectNotified(m) => {
            write!(w, "is notified that {} is suspected", h.name_of(*m))
        }
        EventKind::StateUnread { bytes, .. } => write!(w, "{bytes} bytes of a state unread"),
        EventKind::ConnectedTo(peers) => write!(w, "{} connections to members", peers.len()),
        EventKind::KnownPeers(peers) => write!(w, "knows {}", names(peers, h)),
        EventKind::RequestsPending(n) => write!(w, "{n} requests pending"),
        EventKind::SeqnosNotFound(n) => write!(w, "{n} requested seqnos not found"),
        EventKind::Livelock => write!(w, "livelock"),
        EventKind::InvariantBroken(broken) => write!(w, "breaks an invariant of {broken}"),
        EventKind::EvictionNotified(m) => write!(w, "learns of the eviction of {}", h.name_of(*m)),
        EventKind::Panicked(why) => write!(w, "panicked: {why}"),
        EventKind::Phase(p) => write!(w, "== {}", phase_name(*p)),
    }
}

fn write_trace(w: &mut String, t: &Trace, h: &History) -> std::fmt::Result {
    let n = |m: &Uuid| h.name_of(*m);
    match t {
        Trace::ViewHeld(view) => write!(w, "holds back {}", view_id(&view.id, h)),
        Trace::ViewReachedLayer { layer, view } => {
            write!(w, "layer {layer} processed view {}", view_id(view, h))
        }
        Trace::Multicast { seqno } => write!(w, "multicast {seqno}"),
        Trace::Unicast { to, seqno } => write!(w, "unicast {seqno} to {}", n(to)),
        Trace::XmitRequested { from, of, count, range: (first, last), .. } => {
            write!(w, "asks {} for {count} seqnos of {} in {first}-{last}", n(from), n(of))
        }
        Trace::Retransmitted { to: Some(to), of, seqno } => {
            write!(w, "retransmits {} of {} to {}", seqno, n(of), n(to))
        }
        Trace::Retransmitted { to: None, of, seqno } => {
            write!(w, "retransmits {seqno} of {}", n(of))
        }
        Trace::Purged { of, upto } => write!(w, "purges {} up to {upto}", n(of)),
        Trace::TailRepair { view, step } => write!(w, "{} is {step}", view_id(view, h)),
        Trace::OrderedTailDiscarded { of } => {
            write!(w, "discards the last ordered multicasts of {}", n(of))
        }
        Trace::FlushIncomplete { of } => {
            write!(w, "cannot confirm agreement on the last multicasts of  {}", names(of, h))
        }
        Trace::NotSynchronous { view } => {
            write!(w, "{} is not synchronous", view_id(view, h))
        }
        Trace::Stability { view } => write!(w, "stability in {}", view_id(view, h)),
        Trace::UnverifiedSuspicion { member, by, why } => {
            write!(w, "{} accused by {}: {why}", n(member), n(by))
        }
        Trace::Suspected { member, .. } => write!(w, "suspects {}", n(member)),
        Trace::SuspectSeenAlive { member, by } => write!(w, "{} replied to {}", n(member), n(by)),
        Trace::Stalled { time } => write!(w, "was paused for {time:?}"),
        Trace::Unsuspected { member } => write!(w, "no longer suspects {}", n(member)),
        Trace::Membership { state } => write!(w, "is {state}"),
        Trace::JoinAttempt { coordinator, attempt } => {
            write!(w, "asks {} to join, attempt {attempt}", n(coordinator))
        }
        Trace::Granted { to, pool, bytes } => {
            write!(w, "grants {} {bytes} credit ({})", n(to), pool_name(*pool))
        }
        Trace::Credited { from, pool, bytes } => {
            write!(w, "receives {bytes} credit from {} ({})", n(from), pool_name(*pool))
        }
        Trace::CreditRequested { of, pool, bytes } => {
            write!(w, "asks {} for {bytes} credit ({})", n(of), pool_name(*pool))
        }
        Trace::Blocked { pool, by } => {
            write!(w, "send queue waits for {} ({})", names(by, h), pool_name(*pool))
        }
        Trace::Unblocked { pool } => write!(w, "send queue resumes ({})", pool_name(*pool)),
        Trace::RsvpAcked { by, id } => write!(w, "rsvp {id} acknowledged by {}", n(by)),
        Trace::Merge { step } => write!(w, "merge {step}"),
        Trace::Dropped { why, from: Some(from) } => write!(w, "drops ({why:?}) of {}", n(from)),
        Trace::Dropped { why, from: None } => write!(w, "drops ({why:?})"),
        // Trace events without a dedicated format use `Debug`.
        other => write!(w, "{other:?}"),
    }
}

/// Formats a view with member names: `[A|2] (3) [A, B, C]`.
#[must_use]
pub fn view(v: &View, h: &History) -> String {
    let members: Vec<String> = v.members.iter().map(|m| h.name_of(*m)).collect();
    let merge = if v.is_merge() { "merge " } else { "" };
    format!("{merge}{} ({}) [{}]", view_id(&v.id, h), members.len(), members.join(", "))
}

fn view_id(v: &ViewId, h: &History) -> String {
    format!("[{}|{}]", h.name_of(v.creator), v.id)
}

/// Formats member names as a comma-separated list.
#[must_use]
pub fn names(list: &[Uuid], h: &History) -> String {
    let names: Vec<String> = list.iter().map(|m| h.name_of(*m)).collect();
    names.join(", ")
}

fn message(m: MessageId, h: &History) -> String {
    let sent = h.message(m);
    let to = sent.to.as_ref().map_or_else(|| "all".to_owned(), |to| names(to, h));
    let oob = if sent.ordered { "" } else { " oob" };
    format!("#{} to {to}, {} bytes{oob}", m.0, sent.size)
}

fn call_end(end: &RpcResult, h: &History) -> String {
    let response = |r: &MemberResponse| format!("{} {:?}", h.name_of(r.member), r.status);
    match end {
        Ok(outcome) => outcome.responses.iter().map(response).collect::<Vec<_>>().join(", "),
        Err(why) => result(&OpResult::Refused(why.clone()), h),
    }
}

fn result(how: &OpResult, h: &History) -> String {
    match how {
        OpResult::Sent => "sent".into(),
        OpResult::Synced(o) => {
            let end = match o.end {
                SyncEnd::Complete => "complete",
                SyncEnd::TimedOut => "timed out",
                SyncEnd::Closed => "closed",
                SyncEnd::Abandoned => "abandoned",
            };
            let mut text = format!("acknowledged by {} ({end})", names(&o.acknowledged, h));
            if !o.left.is_empty() {
                text += &format!(", left: {}", names(&o.left, h));
            }
            if !o.missing.is_empty() {
                text += &format!(", missing: {}", names(&o.missing, h));
            }
            text
        }
        OpResult::Service(value) => format!("{value:?}"),
        OpResult::Refused(why) => match why {
            SendRefusal::Closed => "refused: closed".into(),
            SendRefusal::NotMember(m) => format!("refused: {} is not a member", h.name_of(*m)),
            SendRefusal::TooLarge { size, limit } => format!("refused: {size} above {limit}"),
            SendRefusal::WouldBlock { by } => format!("refused: blocked by {}", names(by, h)),
            SendRefusal::NotSent { by } => format!("not sent in time: {}", names(by, h)),
            SendRefusal::Withdrawn => "withdrawn".into(),
            other => format!("refused: {other:?}"),
        },
    }
}

fn pool_name(pool: Pool) -> &'static str {
    match pool {
        Pool::Exempt => "exempt",
        Pool::Multicast => "multicast",
        Pool::Unicast => "unicast",
        Pool::Ordered => "ordered",
        Pool::Direct => "direct",
    }
}

fn phase_name(p: Phase) -> &'static str {
    match p {
        Phase::Healed => "healed",
        Phase::Converged => "converged",
        Phase::FinalRound => "final round",
        Phase::AtRest => "at rest",
        Phase::Quiet => "quiet",
        Phase::End => "end",
        Phase::Closed => "closed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connections::Incarnation;
    use crate::network::Host;
    use rgroups_core::Time;
    use std::sync::Arc;

    fn history() -> History {
        let mut h = History::default();
        h.add_incarnation(Host(0), "A".into(), Uuid::new(1, 1));
        h.add_incarnation(Host(1), "B".into(), Uuid::new(2, 2));
        h
    }

    fn installed(members: &[Uuid]) -> HistoryEntry {
        let v = View::new(2, members[0], members);
        HistoryEntry {
            at: Time(1_500_000),
            incarnation: Some(Incarnation(0)),
            event: EventKind::View(Arc::new(v)),
        }
    }

    #[test]
    fn view_is_formatted_with_names() {
        let h = history();
        let mut t = Transcript::new(true);
        t.add(&installed(&[h.id(Incarnation(0)), h.id(Incarnation(1))]), &h);
        assert_eq!(t.lines(), ["0.001500s A: view [A|2] (2) [A, B]"]);
    }

    #[test]
    fn hash_depends_on_content_not_on_keep_lines() {
        let h = history();
        let hash = |members: &[Uuid], keep| {
            let mut t = Transcript::new(keep);
            t.add(&installed(members), &h);
            t.hash()
        };
        let (a, b) = (h.id(Incarnation(0)), h.id(Incarnation(1)));
        assert_eq!(hash(&[a, b], true), hash(&[a, b], false));
        assert_ne!(hash(&[a, b], true), hash(&[b, a], true));
    }
}
