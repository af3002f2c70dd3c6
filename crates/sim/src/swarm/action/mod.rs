//! The text form of the events that a simulation run schedules, as used in saved scenarios. It uses
//! the scenario language (`script/language.md`) where that has a matching command.
//!
//! The variants of [`Action`] describe what each event does.

mod read;

use super::draw::Action;
use crate::cluster::{Consumption, Outgoing, OutgoingRpc, RpcBehaviour, StatePolicy};
use crate::connections::Proxy;
use crate::payload::Kind;
use rgroups_core::services::counter::CounterAction;
use rgroups_core::services::map::Change;
use rgroups_core::wire::Value;
use rgroups_core::{Duration, SyncLevel};
use std::fmt;

impl Action {
    /// Returns the node that the event applies to, or `None` for a network event.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match self {
            Action::Start(n)
            | Action::Leave(n)
            | Action::Linger(n, _)
            | Action::Crash(n)
            | Action::PowerOff(n)
            | Action::Restart(n)
            | Action::Evict(n, _)
            | Action::Freeze(n)
            | Action::Resume(n)
            | Action::Slow(n, _)
            | Action::Consumption(n, _)
            | Action::Reset(n)
            | Action::Proxy(n, _)
            | Action::SmallMtu(n, _)
            | Action::ForeignTraffic(n, _)
            | Action::Send(n, _)
            | Action::Flush(n, _)
            | Action::SetFailing(n, _)
            | Action::Rpc(n, _)
            | Action::CounterOp(n, ..)
            | Action::UpdateMap(n, ..)
            | Action::Subscribe(n, _)
            | Action::Unsubscribe(n, _)
            | Action::Watch(n, _)
            | Action::Publish(n, ..)
            | Action::FetchState(n, ..)
            | Action::SetStatePolicy(n, _) => Some(n),
            Action::Partition(_)
            | Action::BlockLink(..)
            | Action::Heal
            | Action::Await(..)
            | Action::MulticastDown(_)
            | Action::HandshakeTime(_) => None,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Start(n) => write!(f, "start {n}"),
            Action::Leave(n) => write!(f, "leave {n}"),
            Action::Linger(n, time) => write!(f, "linger {n} {}", Seconds(*time)),
            Action::Crash(n) => write!(f, "crash {n}"),
            Action::PowerOff(n) => write!(f, "poweroff {n}"),
            Action::Restart(n) => write!(f, "restart {n}"),
            Action::Freeze(n) => write!(f, "freeze {n}"),
            Action::Resume(n) => write!(f, "resume {n}"),
            Action::Slow(n, by) => write!(f, "slow {n} {}", Seconds(*by)),
            Action::Consumption(n, Consumption::Unlimited) => write!(f, "consume {n} on"),
            Action::Consumption(n, Consumption::Stopped) => write!(f, "consume {n} off"),
            Action::Consumption(n, Consumption::Rate(rate)) => write!(f, "consume {n} {rate}"),
            Action::Partition(groups) => {
                let groups: Vec<String> = groups.iter().map(|g| g.join(" ")).collect();
                write!(f, "cut {}", groups.join(" | "))
            }
            Action::BlockLink(from, to) => write!(f, "cut {from} > {to}"),
            Action::Evict(n, member) => write!(f, "evict {n} {member}"),
            Action::Heal => f.write_str("heal"),
            Action::Await(trigger, timeout) => {
                write!(f, "await {} within {}", trigger.name(), Seconds(*timeout))
            }
            Action::Reset(n) => write!(f, "reset {n}"),
            Action::Proxy(n, proxy) => {
                let named = Proxy::ALL.iter().find(|(p, _)| p == proxy);
                write!(f, "proxy {n} {}", named.map_or("", |(_, name)| name))
            }
            Action::MulticastDown(true) => f.write_str("multicast off"),
            Action::MulticastDown(false) => f.write_str("multicast on"),
            Action::SmallMtu(n, limit) => write!(f, "mtu {n} {limit}"),
            Action::HandshakeTime(time) => write!(f, "handshakes {}", Seconds(*time)),
            Action::ForeignTraffic(n, times) => write!(f, "garbage {n} {times}"),
            Action::Send(from, m) => write_send(f, from, m),
            Action::Flush(n, None) => write!(f, "flush {n}"),
            Action::Flush(n, Some(timeout)) => write!(f, "flush {n} within {}", Seconds(*timeout)),
            Action::SetFailing(n, on) => write!(f, "fail {n} {}", if *on { "on" } else { "off" }),
            Action::Subscribe(n, topic) => write!(f, "subscribe {n} {topic}"),
            Action::Unsubscribe(n, topic) => write!(f, "unsubscribe {n} {topic}"),
            Action::Watch(n, topic) => write!(f, "watch {n} {topic}"),
            Action::Publish(n, topic, size, count) => {
                write!(f, "publish {n} {topic} {size} {count}")
            }
            Action::Rpc(from, call) => write_call(f, from, call),
            Action::UpdateMap(n, change, within) => {
                write!(f, "change {n} ")?;
                match change {
                    Change::Put { key: Value::Int(k), value: Value::Int(v) } => {
                        write!(f, "put {k} {v}")
                    }
                    Change::PutIfAbsent { key: Value::Int(k), value: Value::Int(v) } => {
                        write!(f, "put-if-absent {k} {v}")
                    }
                    Change::Remove { key: Value::Int(k) } => write!(f, "remove {k}"),
                    other => write!(f, "{other:?}"),
                }?;
                write!(f, " within {}", Seconds(*within))
            }
            Action::CounterOp(n, counter, action, within) => {
                write!(f, "count {n} {counter} ")?;
                write_count(f, *action)?;
                write!(f, " within {}", Seconds(*within))
            }
            Action::FetchState(n, from, within) => {
                write!(f, "fetch {n}")?;
                if let Some(from) = from {
                    write!(f, " from {from}")?;
                }
                write!(f, " within {}", Seconds(*within))
            }
            Action::SetStatePolicy(n, StatePolicy::Provides) => write!(f, "state {n} on"),
            Action::SetStatePolicy(n, StatePolicy::Refuses) => write!(f, "state {n} off"),
            Action::SetStatePolicy(n, StatePolicy::Silent) => write!(f, "state {n} silent"),
        }
    }
}

fn write_count(f: &mut fmt::Formatter<'_>, action: CounterAction) -> fmt::Result {
    match action {
        CounterAction::Get => write!(f, "get"),
        CounterAction::Set(value) => write!(f, "set {value}"),
        CounterAction::AddAndGet(delta) => write!(f, "add {delta}"),
        CounterAction::CompareAndSwap { expected, update } => {
            write!(f, "swap {expected} {update}")
        }
        CounterAction::Delete => write!(f, "delete"),
    }
}

fn write_send(f: &mut fmt::Formatter<'_>, from: &str, m: &Outgoing) -> fmt::Result {
    write!(f, "send {from}")?;
    if let Some(to) = &m.to {
        write!(f, " to {to}")?;
    }
    write!(f, " {}", m.size)?;
    for (on, word) in [
        (m.oob, "oob"),
        (m.unreliable, "unreliable"),
        (m.try_only, "try"),
        (!m.loopback, "noloop"),
        (m.kind != Kind::Bytes, m.kind.name()),
    ] {
        if on {
            write!(f, " {word}")?;
        }
    }
    for (name, _) in m.flags.iter_names() {
        write!(f, " {name}")?;
    }
    if let Some(sync) = &m.sync {
        let level = LEVELS.iter().find(|(level, _)| *level == sync.level);
        write!(f, " sync {}", level.map_or("", |(_, name)| name))?;
        sync.timeout.map_or(Ok(()), |d| write!(f, " timeout {}", Seconds(d)))?;
    }
    m.within.map_or(Ok(()), |d| write!(f, " within {}", Seconds(d)))?;
    m.among.as_ref().map_or(Ok(()), |among| write!(f, " among {}", among.join(" ")))
}

/// The acknowledgement levels of a synchronous send, and their keywords.
const LEVELS: [(SyncLevel, &str); 3] = [
    (SyncLevel::OnReceive, "receive"),
    (SyncLevel::OnContiguous, "contiguous"),
    (SyncLevel::OnDeliver, "deliver"),
];

fn write_call(f: &mut fmt::Formatter<'_>, from: &str, c: &OutgoingRpc) -> fmt::Result {
    let targets = c.to.as_ref().map_or_else(|| "all".to_owned(), |to| to.join(" "));
    let wait = format!("{:?}", c.wait).to_lowercase();
    let behaviour = match c.behaviour {
        RpcBehaviour::Respond => "answer".to_owned(),
        RpcBehaviour::After(d) => format!("after {}", Seconds(d)),
        RpcBehaviour::Fail => "fail".to_owned(),
        RpcBehaviour::Unknown => "unknown".to_owned(),
        RpcBehaviour::Hang => "hang".to_owned(),
        RpcBehaviour::Nest(depth) => format!("nest {depth}"),
    };
    write!(
        f,
        "call {from} to {targets} {} {behaviour} wait {wait} within {}",
        c.size,
        Seconds(c.within)
    )
}

/// Displays a duration in seconds, with nanosecond precision.
pub(super) struct Seconds(pub(super) Duration);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:09}", self.0.as_secs(), self.0.subsec_nanos());
        write!(f, "{}s", text.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// Parses the format of [`Seconds`].
pub(super) fn seconds(word: &str) -> Result<Duration, String> {
    let number = word.strip_suffix('s').and_then(|n| n.parse().ok());
    let duration = number.and_then(|n| Duration::try_from_secs_f64(n).ok());
    duration.ok_or_else(|| format!("expected seconds such as 1.5s, found {word:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::services::rpc::Wait;

    #[test]
    fn events_display_in_the_scenario_language() {
        let mut m = Outgoing::new(Some("B"), 100);
        m.oob = true;
        let call = OutgoingRpc {
            to: Some(vec!["B".into(), "C".into()]),
            wait: Wait::First,
            within: Duration::from_secs(1),
            size: 20,
            behaviour: RpcBehaviour::Nest(2),
        };
        let groups = vec![vec!["A".to_owned(), "B".to_owned()], vec!["C".to_owned()]];
        for (action, text) in [
            (Action::Send("A".into(), m), "send A to B 100 oob"),
            (Action::Rpc("A".into(), call), "call A to B C 20 nest 2 wait first within 1s"),
            (Action::Partition(groups), "cut A B | C"),
            (
                Action::FetchState("A".into(), Some("B".into()), Duration::from_secs(2)),
                "fetch A from B within 2s",
            ),
            (Action::SetStatePolicy("A".into(), StatePolicy::Silent), "state A silent"),
            (Action::Slow("A".into(), Duration::from_millis(50)), "slow A 0.05s"),
            (Action::Consumption("A".into(), Consumption::Stopped), "consume A off"),
        ] {
            assert_eq!(action.to_string(), text);
        }
    }
}
