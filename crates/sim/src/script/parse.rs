//! Parses the scenario language, which has one command per line.
//!
//! Indented lines are the transcript expected after the preceding command, and `#` starts a
//! comment. `language.md` lists all commands.

use super::expect::Expectation;
use crate::network::Link;
use rgroups_core::Duration;
use rgroups_core::types::attributes::AttrValue;

/// One command.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Line {
    Stack(String),
    Seed(u64),
    Set {
        protocol: String,
        attribute: String,
        value: String,
    },
    /// Changes link properties, given as name and value.
    Link(Vec<(String, String)>),
    Nodes(NodeVerb, Vec<String>),
    Slow(String, Duration),
    /// Sets a node's clock rate error, in parts per million.
    Drift(String, i32),
    /// Sends a node random bytes this many times.
    RandomBytes(String, u32),
    Consume(String, ConsumeMode),
    Partition(Vec<Vec<String>>),
    /// Blocks traffic from the first node to the second.
    BlockLink(String, String),
    Heal,
    Rule(RuleLine),
    /// Removes all `drop` and `delay` rules.
    ClearRules,
    Send(SendLine),
    Run(Duration),
    Expect(Expectation),
}

/// A command that applies to a list of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeVerb {
    Start,
    Leave,
    Crash,
    PowerOff,
    Restart,
    Freeze,
    Resume,
    Reset,
}

/// The argument of `consume`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsumeMode {
    On,
    Off,
    Rate(u64),
}

/// A `drop` or `delay` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RuleLine {
    /// The delay, or `None` to drop the messages.
    pub(super) delay: Option<Duration>,
    /// The number of messages affected, or `None` for all.
    pub(super) times: Option<u32>,
    pub(super) protocol: Option<String>,
    pub(super) kind: Option<String>,
    pub(super) seqno: Option<i64>,
    pub(super) from: Option<String>,
    pub(super) to: Option<String>,
}

/// A `send` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SendLine {
    pub(super) from: String,
    pub(super) to: Option<String>,
    pub(super) count: u64,
    pub(super) size: usize,
    pub(super) oob: bool,
    pub(super) try_only: bool,
    pub(super) loopback: bool,
    pub(super) rsvp: bool,
    /// The timeout of the send.
    pub(super) within: Option<Duration>,
}

/// A cursor over the words of a line.
pub(crate) struct Words<'a> {
    words: std::iter::Peekable<std::str::SplitWhitespace<'a>>,
}

impl<'a> Words<'a> {
    pub(crate) fn of(text: &'a str) -> Self {
        Self { words: text.split_whitespace().peekable() }
    }

    pub(crate) fn next(&mut self, expected: &str) -> Result<&'a str, String> {
        self.words.next().ok_or_else(|| format!("missing argument: expected {expected}"))
    }

    pub(crate) fn next_if(&mut self, word: &str) -> bool {
        self.words.next_if_eq(&word).is_some()
    }

    pub(crate) fn rest(&mut self) -> Vec<String> {
        self.words.by_ref().map(str::to_owned).collect()
    }

    pub(crate) fn peek(&mut self) -> Option<&'a str> {
        self.words.peek().copied()
    }

    pub(crate) fn duration(&mut self) -> Result<Duration, String> {
        duration(self.next("a time")?)
    }

    pub(crate) fn number<T: std::str::FromStr>(&mut self, expected: &str) -> Result<T, String> {
        let word = self.next(expected)?;
        word.parse().map_err(|_| format!("invalid number {word:?} for {expected}"))
    }

    pub(crate) fn end(&mut self) -> Result<(), String> {
        match self.words.next() {
            None => Ok(()),
            Some(w) => Err(format!("unexpected argument {w:?}")),
        }
    }
}

pub(super) fn parse(text: &str) -> Result<Line, String> {
    let mut words = Words::of(text);
    let verb = words.next("a command")?;
    let nodes = |words: &mut Words<'_>, verb| match words.rest() {
        list if list.is_empty() => Err("expected a node name".to_owned()),
        list => Ok(Line::Nodes(verb, list)),
    };
    let line = match verb {
        "stack" => {
            Line::Stack(words.next("udp, tcp, mping, udp-new, tcp-new or inproc")?.to_owned())
        }
        "seed" => Line::Seed(words.number("the seed")?),
        "set" => Line::Set {
            protocol: words.next("the protocol")?.to_owned(),
            attribute: words.next("the attribute")?.to_owned(),
            value: words.rest().join(" "),
        },
        "link" => Line::Link(pairs(&words.rest())?),
        "start" => nodes(&mut words, NodeVerb::Start)?,
        "leave" => nodes(&mut words, NodeVerb::Leave)?,
        "crash" => nodes(&mut words, NodeVerb::Crash)?,
        "poweroff" => nodes(&mut words, NodeVerb::PowerOff)?,
        "restart" => nodes(&mut words, NodeVerb::Restart)?,
        "freeze" => nodes(&mut words, NodeVerb::Freeze)?,
        "resume" => nodes(&mut words, NodeVerb::Resume)?,
        "reset" => nodes(&mut words, NodeVerb::Reset)?,
        "slow" => Line::Slow(words.next("the node")?.to_owned(), words.duration()?),
        "drift" => Line::Drift(words.next("the node")?.to_owned(), words.number("the drift")?),
        "garbage" => {
            Line::RandomBytes(words.next("the node")?.to_owned(), words.number("the count")?)
        }
        "consume" => {
            let name = words.next("the node")?.to_owned();
            let mode = match words.peek() {
                Some("on") => ConsumeMode::On,
                Some("off") => ConsumeMode::Off,
                _ => ConsumeMode::Rate(words.number("the rate (on, off or bytes per second)")?),
            };
            if !matches!(mode, ConsumeMode::Rate(_)) {
                words.next("on or off")?;
            }
            Line::Consume(name, mode)
        }
        "cut" => cut(&words.rest())?,
        "heal" => Line::Heal,
        "drop" => {
            let times = times(&mut words)?;
            Line::Rule(rule(&mut words, None, times)?)
        }
        "delay" => {
            let by = words.duration()?;
            Line::Rule(rule(&mut words, Some(by), None)?)
        }
        "pass" => Line::ClearRules,
        "send" => Line::Send(send(&mut words)?),
        "run" => Line::Run(words.duration()?),
        "expect" => Line::Expect(Expectation::parse(&mut words)?),
        other => return Err(format!("unknown command {other:?}")),
    };
    words.end()?;
    Ok(line)
}

fn duration(word: &str) -> Result<Duration, String> {
    <Duration as AttrValue>::parse(word).ok_or_else(|| format!("invalid duration {word:?}"))
}

fn pairs(words: &[String]) -> Result<Vec<(String, String)>, String> {
    let pair = |w: &String| {
        let (k, v) =
            w.split_once('=').ok_or_else(|| format!("expected name=value, found {w:?}"))?;
        Ok((k.to_owned(), v.to_owned()))
    };
    words.iter().map(pair).collect()
}

/// Returns `link` with `changes` applied.
pub(super) fn change_link(mut link: Link, changes: &[(String, String)]) -> Result<Link, String> {
    for (name, value) in changes {
        match name.as_str() {
            "delay" => link.delay = duration(value)?,
            "jitter" => link.jitter = duration(value)?,
            "loss" => link.loss = parse_percentage(value)?,
            "dup" => link.duplication = parse_percentage(value)?,
            "reorder" => link.reordering = parse_percentage(value)?,
            "mtu" => link.mtu = value.parse().map_err(|_| format!("invalid link MTU {value:?}"))?,
            "path_mtu" => {
                link.path_mtu = value.parse().map_err(|_| format!("invalid path MTU {value:?}"))?
            }
            "queue" => {
                link.queue =
                    Some(value.parse().map_err(|_| format!("invalid queue size {value:?}"))?)
            }
            "bandwidth" => {
                let rate =
                    value.parse().map_err(|_| format!("invalid link bandwidth {value:?}"))?;
                link.bandwidth = Some(rate);
            }
            other => return Err(format!("unknown link property {other:?}")),
        }
    }
    Ok(link)
}

/// Parses a percentage such as `5%` into a fraction.
fn parse_percentage(word: &str) -> Result<f64, String> {
    let percent = word.strip_suffix('%').and_then(|n| n.parse::<f64>().ok());
    percent.map(|p| p / 100.0).ok_or_else(|| format!("invalid percentage {word:?}"))
}

fn cut(words: &[String]) -> Result<Line, String> {
    if let [from, arrow, to] = words
        && arrow == ">"
    {
        return Ok(Line::BlockLink(from.clone(), to.clone()));
    }
    let groups: Vec<Vec<String>> = words.split(|w| w == "|").map(<[String]>::to_vec).collect();
    if groups.len() < 2 {
        return Err("invalid `cut` command: expected a partition (cut A B | C) \
                    or a one-way link (cut A > B)"
            .into());
    }
    Ok(Line::Partition(groups))
}

fn times(words: &mut Words<'_>) -> Result<Option<u32>, String> {
    if words.next_if("all") {
        return Ok(None);
    }
    Ok(Some(words.number("a count or `all`")?))
}

fn rule(
    words: &mut Words<'_>,
    delay: Option<Duration>,
    times: Option<u32>,
) -> Result<RuleLine, String> {
    let mut r =
        RuleLine { delay, times, protocol: None, kind: None, seqno: None, from: None, to: None };
    while let Some(word) = words.peek() {
        words.next("")?;
        match word {
            "from" => r.from = Some(words.next("the sender")?.to_owned()),
            "to" => r.to = Some(words.next("the receiver")?.to_owned()),
            "seqno" => r.seqno = Some(words.number("the seqno")?),
            name if r.protocol.is_none() => r.protocol = Some(name.to_owned()),
            name if r.kind.is_none() => r.kind = Some(name.to_owned()),
            other => return Err(format!("unexpected argument {other:?}")),
        }
    }
    Ok(r)
}

fn send(words: &mut Words<'_>) -> Result<SendLine, String> {
    let from = words.next("the sender")?.to_owned();
    let to = if words.next_if("to") { Some(words.next("the receiver")?.to_owned()) } else { None };
    let first: u64 = words.number("a size or `COUNT x SIZE`")?;
    let (count, size) =
        if words.next_if("x") { (first, words.number("the size")?) } else { (1, first as usize) };
    let mut s = SendLine {
        from,
        to,
        count,
        size,
        oob: false,
        try_only: false,
        loopback: true,
        rsvp: false,
        within: None,
    };
    while let Some(word) = words.peek() {
        words.next("")?;
        match word {
            "oob" => s.oob = true,
            "try" => s.try_only = true,
            "noloop" => s.loopback = false,
            "rsvp" => s.rsvp = true,
            "within" => s.within = Some(words.duration()?),
            other => return Err(format!("unknown send option {other:?}")),
        }
    }
    Ok(s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_commands_are_parsed() {
        let start = Line::Nodes(NodeVerb::Start, vec!["A".into(), "B".into()]);
        assert_eq!(parse("start A B"), Ok(start));
        assert_eq!(parse("run 1.5s"), Ok(Line::Run(Duration::from_millis(1_500))));
        let groups = vec![vec!["A".to_owned()], vec!["B".into(), "C".into()]];
        assert_eq!(parse("cut A | B C"), Ok(Line::Partition(groups)));
        assert_eq!(parse("cut A > B"), Ok(Line::BlockLink("A".into(), "B".into())));
        assert_eq!(parse("consume A off"), Ok(Line::Consume("A".into(), ConsumeMode::Off)));
        assert_eq!(parse("consume A 9"), Ok(Line::Consume("A".into(), ConsumeMode::Rate(9))));
    }

    #[test]
    fn rule_conditions_parse_in_any_order() {
        let Ok(Line::Rule(r)) = parse("drop 2 NAKACK2 MSG seqno 5 to B from A") else {
            panic!("not a rule")
        };
        assert_eq!((r.times, r.seqno), (Some(2), Some(5)));
        assert_eq!((r.protocol.as_deref(), r.kind.as_deref()), (Some("NAKACK2"), Some("MSG")));
        assert_eq!((r.from.as_deref(), r.to.as_deref()), (Some("A"), Some("B")));
    }

    #[test]
    fn send_options_are_parsed() {
        let Ok(Line::Send(s)) = parse("send A to B 3 x 100 oob within 2s") else {
            panic!("not a send")
        };
        assert_eq!((s.count, s.size, s.oob), (3, 100, true));
        assert_eq!(s.within, Some(Duration::from_secs(2)));
    }

    #[test]
    fn invalid_script_commands_are_rejected() {
        assert_eq!(parse("dance"), Err("unknown command \"dance\"".into()));
        assert!(parse("run fast").is_err());
        assert!(parse("cut A").is_err());
        assert!(parse("heal A").is_err());
    }
}
