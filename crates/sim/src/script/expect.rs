//! The `expect` command. `language.md` lists all expectations.
//!
//! Most conditions are read from the [history](crate::history), and the others by querying a node's
//! protocols.

use super::parse::Words;
use crate::cluster::Cluster;
use crate::history::{EventKind, HistoryEntry};
use crate::swarm::is_one_group;
use crate::transcript;
use rgroups_core::stack::query::WindowKind;
use rgroups_core::{Duration, Pool, Query, Trace, Uuid};

/// A condition and the time within which it must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Expectation {
    condition: Condition,
    /// The timeout. For `Quiet`, the length of the quiet period.
    within: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Condition {
    View(String, Vec<String>),
    ViewsEqual,
    /// Node `at` has delivered exactly `count` messages from node `of`.
    Delivered {
        at: String,
        count: usize,
        of: String,
    },
    /// None of these members was suspected. An empty list means no member at all.
    NoSuspicion(Vec<String>),
    SuspicionOf(String),
    /// The node is not running.
    NotRunning(String),
    /// The node has a send that has not completed.
    Blocked(String),
    Unblocked(String),
    ViewsAtMost(String, usize),
    /// The node's multicast windows hold at most this many bytes.
    BytesAtMost(String, u64),
    /// For every sender and receiver, the sender's remaining flow control credit and the credit
    /// that the receiver has yet to return add up to the maximum, so none was lost or duplicated.
    /// This holds only when no message or credit grant is in flight.
    CreditsConserved,
    /// No node sends or retransmits a message, or requests a retransmission or credit.
    Quiet,
}

impl Expectation {
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Self, String> {
        let first = words.next("a condition")?;
        let condition = match first {
            "view" => {
                let node = words.next("the node")?.trim_end_matches(':').to_owned();
                let mut members = Vec::new();
                while words.peek().is_some_and(|w| w != "within") {
                    members.push(words.next("a member")?.to_owned());
                }
                Condition::View(node, members)
            }
            "views" => expect_word(words, "equal", Condition::ViewsEqual)?,
            "credits" => expect_word(words, "whole", Condition::CreditsConserved)?,
            "no" => {
                expect_word(words, "suspicion", ())?;
                let of = if words.next_if("of") { words.rest() } else { Vec::new() };
                Condition::NoSuspicion(of)
            }
            "suspicion" => {
                expect_word(words, "of", ())?;
                Condition::SuspicionOf(words.next("the suspect")?.to_owned())
            }
            "quiet" => {
                let within = words.duration()?;
                return Ok(Self { condition: Condition::Quiet, within });
            }
            node => Self::of_node(node, words)?,
        };
        let within = if words.next_if("within") { words.duration()? } else { Duration::ZERO };
        Ok(Self { condition, within })
    }

    fn of_node(node: &str, words: &mut Words<'_>) -> Result<Condition, String> {
        let node = node.to_owned();
        Ok(match words.next("a condition on the node")? {
            "delivered" => {
                let count = words.number("the count")?;
                expect_word(words, "of", ())?;
                Condition::Delivered { at: node, count, of: words.next("the sender")?.to_owned() }
            }
            "gone" => Condition::NotRunning(node),
            "blocked" => Condition::Blocked(node),
            "unblocked" => Condition::Unblocked(node),
            "has" => {
                expect_word(words, "at", ())?;
                expect_word(words, "most", ())?;
                let n = words.number("the count")?;
                expect_word(words, "views", Condition::ViewsAtMost(node, n))?
            }
            "holds" => {
                expect_word(words, "at", ())?;
                expect_word(words, "most", ())?;
                let n = words.number("the count")?;
                expect_word(words, "bytes", Condition::BytesAtMost(node, n))?
            }
            other => return Err(format!("unknown `expect` condition {other:?}")),
        })
    }

    /// Advances time until the condition holds. On timeout, the error describes the actual state.
    pub(super) fn check(&self, cluster: &mut Cluster) -> Result<(), String> {
        if self.condition == Condition::Quiet {
            return self.stays_quiet(cluster);
        }
        if cluster.run_until(self.within, |c| self.condition.holds(c)) {
            return Ok(());
        }
        Err(self.condition.describe_actual(cluster))
    }

    fn stays_quiet(&self, cluster: &mut Cluster) -> Result<(), String> {
        let before = cluster.history().entries.len();
        cluster.run_for(self.within);
        let h = cluster.history();
        let traffic = h.entries[before..].iter().find(|f| match &f.event {
            EventKind::Trace(t) => matches!(
                t,
                Trace::Multicast { .. }
                    | Trace::Unicast { .. }
                    | Trace::XmitRequested { .. }
                    | Trace::Retransmitted { .. }
                    | Trace::CreditRequested { .. }
            ),
            _ => false,
        });
        match traffic {
            None => Ok(()),
            Some(f) => {
                let node_name = f.incarnation.map_or("-", |l| h.name(l));
                Err(format!(
                    "unexpected traffic: {node_name} {} at {}",
                    transcript::describe(&f.event, h),
                    f.at
                ))
            }
        }
    }
}

fn expect_word<T>(words: &mut Words<'_>, word: &str, then: T) -> Result<T, String> {
    let got = words.next(word)?;
    if got == word { Ok(then) } else { Err(format!("expected {word:?}, found {got:?}")) }
}

impl Condition {
    fn holds(&self, c: &Cluster) -> bool {
        match self {
            Condition::View(node, members) => view_names(c, node).as_ref() == Some(members),
            Condition::ViewsEqual => is_one_group(c),
            Condition::Delivered { at, count, of } => delivered(c, at, of) == *count,
            Condition::NoSuspicion(of) if of.is_empty() => suspects(c).is_empty(),
            Condition::NoSuspicion(of) => !suspects(c).iter().any(|s| of.contains(s)),
            Condition::SuspicionOf(node) => suspects(c).iter().any(|s| s == node),
            Condition::NotRunning(node) => c.incarnation(node).is_none(),
            Condition::Blocked(node) => pending(c, node) > 0,
            Condition::Unblocked(node) => pending(c, node) == 0,
            Condition::ViewsAtMost(node, n) => views(c, node) <= *n,
            Condition::BytesAtMost(node, n) => held_bytes(c, node) <= *n,
            Condition::CreditsConserved => unbalanced_credit_accounts(c).is_empty(),
            Condition::Quiet => true,
        }
    }

    fn describe_actual(&self, c: &Cluster) -> String {
        match self {
            Condition::View(node, _) => match view_names(c, node) {
                Some(members) => format!("the view of {node} is {}", members.join(" ")),
                None => format!("{node} has no view"),
            },
            Condition::ViewsEqual => {
                let all: Vec<String> = c
                    .names()
                    .filter(|n| c.incarnation(n).is_some())
                    .map(|n| match c.view(n) {
                        Some(v) => format!("{n}: {}", transcript::view(&v, c.history())),
                        None => format!("{n}: no view"),
                    })
                    .collect();
                format!("views differ: {}", all.join("; "))
            }
            Condition::Delivered { at, of, .. } => {
                format!("{at} delivered {} messages from {of}", delivered(c, at, of))
            }
            Condition::NoSuspicion(_) => format!("suspected members: {}", suspects(c).join(", ")),
            Condition::SuspicionOf(node) => format!("{node} was not suspected"),
            Condition::NotRunning(node) => format!("{node} is still running"),
            Condition::Blocked(node) => format!("no send of {node} is blocked"),
            Condition::Unblocked(node) => {
                format!("{} sends of {node} are blocked", pending(c, node))
            }
            Condition::ViewsAtMost(node, _) => format!("{node} installed {} views", views(c, node)),
            Condition::BytesAtMost(node, _) => {
                format!("{node} retains {} bytes in its multicast windows", held_bytes(c, node))
            }
            Condition::CreditsConserved => unbalanced_credit_accounts(c).join("; "),
            Condition::Quiet => String::new(),
        }
    }
}

fn view_names(c: &Cluster, node: &str) -> Option<Vec<String>> {
    let view = c.view(node)?;
    Some(view.members.iter().map(|m| c.history().name_of(*m)).collect())
}

fn delivered(c: &Cluster, at: &str, of: &str) -> usize {
    let h = c.history();
    let of_node = |id: Uuid| {
        h.incarnation_of(id).is_some_and(|l| Some(h.incarnations[l.0].host) == c.host(of))
    };
    let incarnation = c.incarnation(at);
    let hit = |f: &&HistoryEntry| {
        f.incarnation == incarnation
            && matches!(f.event, EventKind::Delivered { from, .. } if of_node(from))
    };
    h.entries.iter().filter(hit).count()
}

fn suspects(c: &Cluster) -> Vec<String> {
    let h = c.history();
    let mut names: Vec<String> = h
        .entries
        .iter()
        .filter_map(|f| match &f.event {
            EventKind::Trace(Trace::Suspected { member, .. }) => Some(h.name_of(*member)),
            _ => None,
        })
        .collect();
    names.sort();
    names.dedup();
    names
}

/// Returns the number of unresolved sends of the running incarnation.
fn pending(c: &Cluster, node: &str) -> usize {
    let Some(incarnation) = c.incarnation(node) else { return 0 };
    c.history().entries_of(incarnation).fold(0, |n, (_, f)| match f.event {
        EventKind::Sent(_) => n + 1,
        EventKind::Resolved(..) => n - 1,
        _ => n,
    })
}

fn views(c: &Cluster, node: &str) -> usize {
    c.incarnation(node).map_or(0, |incarnation| c.history().views_of(incarnation).len())
}

fn held_bytes(c: &Cluster, node: &str) -> u64 {
    let Some(node) = c.node(node) else { return 0 };
    let replies = node.stack().ask_all(|reply| Query::Windows(reply));
    replies.iter().flatten().filter(|g| g.kind == WindowKind::Multicast).map(|g| g.bytes).sum()
}

/// Describes the credit accounts between running nodes that do not add up to the maximum.
fn unbalanced_credit_accounts(c: &Cluster) -> Vec<String> {
    let account = |of: &str, pool: Pool, with: Uuid| {
        let list = c.node(of)?.stack().ask(|reply| Query::Credits(pool, reply))?;
        list.into_iter().find(|a| a.peer == with)
    };
    let id = |name: &str| c.incarnation(name).map(|l| c.history().id(l));
    let running: Vec<(&str, Uuid)> = c.names().filter_map(|n| Some((n, id(n)?))).collect();
    let mut unbalanced = Vec::new();
    for pool in [Pool::Multicast, Pool::Unicast] {
        for (s, sender) in &running {
            for (r, receiver) in &running {
                let pair = account(s, pool, *receiver).zip(account(r, pool, *sender));
                let Some((sender_account, receiver_account)) = pair else { continue };
                let sum = sender_account.balance
                    + receiver_account.unconsumed
                    + receiver_account.ungranted;
                if sum != sender_account.max {
                    unbalanced.push(format!(
                        "{pool:?} credit from {s} to {r} totals {sum} bytes, expected {}",
                        sender_account.max
                    ));
                }
            }
        }
    }
    unbalanced
}
