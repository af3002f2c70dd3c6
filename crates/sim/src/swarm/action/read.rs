//! Parses the scheduled events of a saved simulation scenario, such as `send A to B 100 oob`. This
//! is the inverse of `Display` for [`Action`].

use super::{Action, LEVELS, seconds};
use crate::cluster::{Consumption, Outgoing, OutgoingRpc, RpcBehaviour, StatePolicy};
use crate::connections::Proxy;
use crate::payload::Kind;
use crate::script::Words;
use crate::swarm::Trigger;
use crate::swarm::draw::COUNTERS;
use rgroups_core::Duration;
use rgroups_core::services::counter::CounterAction;
use rgroups_core::services::map::Change;
use rgroups_core::services::rpc::Wait;
use rgroups_core::types::send::AckOptions;
use rgroups_core::wire::{Flags, Value};

impl Action {
    /// Parses one event.
    pub(in crate::swarm) fn read(w: &mut Words<'_>) -> Result<Action, String> {
        let verb = w.next("an event")?;
        match verb {
            "heal" => return Ok(Action::Heal),
            "await" => return Ok(Action::Await(one_of(w, &Trigger::ALL)?, after(w, "within")?)),
            "multicast" => {
                return Ok(Action::MulticastDown(one_of(w, &[(true, "off"), (false, "on")])?));
            }
            "handshakes" => return Ok(Action::HandshakeTime(time(w)?)),
            "cut" => return Ok(cut(&w.rest())),
            _ => {}
        }
        let n = w.next("the member")?.to_owned();
        Ok(match verb {
            "start" => Action::Start(n),
            "leave" => Action::Leave(n),
            "linger" => Action::Linger(n, time(w)?),
            "crash" => Action::Crash(n),
            "poweroff" => Action::PowerOff(n),
            "restart" => Action::Restart(n),
            "evict" => Action::Evict(n, w.next("the evicted member")?.to_owned()),
            "freeze" => Action::Freeze(n),
            "resume" => Action::Resume(n),
            "reset" => Action::Reset(n),
            "proxy" => Action::Proxy(n, one_of(w, &Proxy::ALL)?),
            "mtu" => Action::SmallMtu(n, w.number("the size")?),
            "slow" => Action::Slow(n, time(w)?),
            "garbage" => Action::ForeignTraffic(n, w.number("the count")?),
            "consume" if w.next_if("on") => Action::Consumption(n, Consumption::Unlimited),
            "consume" if w.next_if("off") => Action::Consumption(n, Consumption::Stopped),
            "consume" => Action::Consumption(n, Consumption::Rate(w.number("the rate")?)),
            "send" => Action::Send(n, send(w)?),
            "flush" if w.next_if("within") => Action::Flush(n, Some(time(w)?)),
            "flush" => Action::Flush(n, None),
            "fail" => Action::SetFailing(n, one_of(w, &[(true, "on"), (false, "off")])?),
            "subscribe" => Action::Subscribe(n, w.number("the topic")?),
            "unsubscribe" => Action::Unsubscribe(n, w.number("the topic")?),
            "watch" => Action::Watch(n, w.number("the topic")?),
            "publish" => {
                let topic = w.number("the topic")?;
                Action::Publish(n, topic, w.number("the size")?, w.number("the count")?)
            }
            "call" => Action::Rpc(n, call(w)?),
            "change" => Action::UpdateMap(n, change(w)?, after(w, "within")?),
            "count" => {
                let counter = one_of(w, &COUNTERS.map(|c| (c, c)))?;
                Action::CounterOp(n, counter, count(w)?, after(w, "within")?)
            }
            "fetch" => Action::FetchState(n, member_after(w, "from")?, after(w, "within")?),
            "state" => {
                use StatePolicy::{Provides, Refuses, Silent};
                Action::SetStatePolicy(
                    n,
                    one_of(w, &[(Provides, "on"), (Refuses, "off"), (Silent, "silent")])?,
                )
            }
            other => return Err(format!("unknown scenario event {other:?}")),
        })
    }
}

/// Parses a duration in seconds, such as `1.5s`.
pub(super) fn time(w: &mut Words<'_>) -> Result<Duration, String> {
    seconds(w.next("a time")?)
}

/// Parses `keyword` followed by a duration.
pub(super) fn after(w: &mut Words<'_>, keyword: &str) -> Result<Duration, String> {
    one_of(w, &[((), keyword)])?;
    time(w)
}

/// Parses `keyword` followed by a member name. Returns `None` if the keyword is absent.
fn member_after(w: &mut Words<'_>, keyword: &str) -> Result<Option<String>, String> {
    w.next_if(keyword).then(|| w.next("the member").map(str::to_owned)).transpose()
}

/// Parses one of the keywords in `choices` and returns its value.
pub(super) fn one_of<T: Copy>(w: &mut Words<'_>, choices: &[(T, &str)]) -> Result<T, String> {
    let word = w.next("a word")?;
    choices.iter().find(|(_, name)| *name == word).map(|(value, _)| *value).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().map(|(_, name)| *name).collect();
        format!("expected {}, found {word:?}", names.join(" or "))
    })
}

/// Parses a one-way link failure (`A > B`) or a partition (`A B | C`).
fn cut(words: &[String]) -> Action {
    match words {
        [from, arrow, to] if arrow == ">" => Action::BlockLink(from.clone(), to.clone()),
        _ => Action::Partition(words.split(|w| w == "|").map(<[String]>::to_vec).collect()),
    }
}

/// Parses the destination, size and options of a message.
fn send(w: &mut Words<'_>) -> Result<Outgoing, String> {
    let to = member_after(w, "to")?;
    let mut m = Outgoing::new(to.as_deref(), w.number("the size")?);
    while let Ok(word) = w.next("an option") {
        match word {
            "oob" => m.oob = true,
            "unreliable" => m.unreliable = true,
            "try" => m.try_only = true,
            "noloop" => m.loopback = false,
            "within" => m.within = Some(time(w)?),
            "among" => m.among = Some(w.rest()),
            "sync" => {
                let level = one_of(w, &LEVELS)?;
                let timeout = w.next_if("timeout").then(|| time(w)).transpose()?;
                m.sync = Some(AckOptions { level, timeout, to: None });
            }
            _ => match Kind::ALL.into_iter().find(|k| k.name() == word) {
                Some(kind) => m.kind = kind,
                None => {
                    m.flags |= Flags::from_name(word)
                        .ok_or_else(|| format!("unknown send option {word:?}"))?;
                }
            },
        }
    }
    Ok(m)
}

/// Parses the targets, size, handler behaviour, response mode and timeout of an RPC.
fn call(w: &mut Words<'_>) -> Result<OutgoingRpc, String> {
    one_of(w, &[((), "to")])?;
    let mut to = (!w.next_if("all")).then(Vec::new);
    while let Some(names) = &mut to
        && w.peek().is_some_and(|word| word.starts_with(char::is_alphabetic))
    {
        names.push(w.next("the member")?.to_owned());
    }
    let size = w.number("the size")?;
    let behaviour = match w.next("the handler's behaviour")? {
        "answer" => RpcBehaviour::Respond,
        "after" => RpcBehaviour::After(time(w)?),
        "fail" => RpcBehaviour::Fail,
        "unknown" => RpcBehaviour::Unknown,
        "hang" => RpcBehaviour::Hang,
        "nest" => RpcBehaviour::Nest(w.number("the depth")?),
        other => return Err(format!("unknown RPC handler behaviour {other:?}")),
    };
    one_of(w, &[((), "wait")])?;
    let waits = [
        (Wait::All, "all"),
        (Wait::Majority, "majority"),
        (Wait::First, "first"),
        (Wait::None, "none"),
    ];
    Ok(OutgoingRpc { to, size, behaviour, wait: one_of(w, &waits)?, within: after(w, "within")? })
}

/// Parses an update of the replicated map.
fn change(w: &mut Words<'_>) -> Result<Change, String> {
    let verb = w.next("the map operation")?;
    let mut int = || w.number("a key or value").map(Value::Int);
    match verb {
        "put" => Ok(Change::Put { key: int()?, value: int()? }),
        "put-if-absent" => Ok(Change::PutIfAbsent { key: int()?, value: int()? }),
        "remove" => Ok(Change::Remove { key: int()? }),
        other => Err(format!("unknown map operation {other:?}")),
    }
}

/// Parses a counter operation.
pub(super) fn count(w: &mut Words<'_>) -> Result<CounterAction, String> {
    let verb = w.next("the counter operation")?;
    let mut int = || w.number("a value");
    match verb {
        "get" => Ok(CounterAction::Get),
        "set" => Ok(CounterAction::Set(int()?)),
        "add" => Ok(CounterAction::AddAndGet(int()?)),
        "swap" => Ok(CounterAction::CompareAndSwap { expected: int()?, update: int()? }),
        "delete" => Ok(CounterAction::Delete),
        other => Err(format!("unknown counter operation {other:?}")),
    }
}
