//! Credit-based flow control: a sender may send only as much as its receivers can buffer.
//!
//! *Credit* is the number of bytes that a sender may still send to a receiver. MFC (multicasts) and
//! UFC (unicasts) are the same layer, [`FlowControl`], with different targets. A message is charged
//! its length on the account of every target (`credits`). Without credit it waits in a queue
//! (`send_queue`). Receivers grant credit for the bytes that their application has consumed. The
//! layer never drops a message: one that cannot be sent is refused before it has a sequence number.

mod control;
mod credits;
mod grants;
mod runs;
mod send_queue;
mod slow_receivers;
#[cfg(test)]
mod tests;

pub use control::FlowControl;
pub(crate) use credits::MIN_MESSAGE_COST;

use crate::types::attributes::{ByteSize, plain_values};
use crate::types::capabilities;
use crate::{Cx, Message, Pool, SendRefusal, wire};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use credits::CreditLimits;

/// How a receiver responds to a credit request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum CreditRequests {
    /// Grants only consumed bytes: immediately, or as soon as the next byte is consumed.
    #[default]
    Strict,
    /// Grants the requested amount, as JGroups does. Credit is then a soft limit.
    Java,
}

plain_values!(CreditRequests => "strict or java");

/// The policy for messages that are blocked by a member that grants no credit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum SlowMember {
    /// The messages wait until the member grants credit or leaves.
    #[default]
    Wait,
    /// A send that has waited for `slow_member_timeout` fails, and its message is not sent.
    Fail,
    /// The coordinator is asked to exclude a member that has blocked messages for
    /// `slow_member_timeout` without granting any credit.
    Exclude,
}

plain_values!(SlowMember => "wait, fail or exclude");

impl SlowMember {
    /// Returns the capability bits with which a member announces this policy.
    pub(crate) fn capabilities(self) -> u32 {
        match self {
            Self::Exclude => capabilities::EXCLUDES_SLOW_MEMBERS,
            Self::Wait | Self::Fail => 0,
        }
    }
}

/// The effective settings of MFC or UFC, after the precedence rules are applied.
#[derive(Clone, Copy, Debug, Default)]
pub struct FlowSettings {
    pool: Pool,
    limits: CreditLimits,
    max_block_time: Duration,
    max_blocked: u64,
    max_blocked_messages: u64,
    slow: SlowMember,
    slow_timeout: Duration,
}

/// The threshold if neither `min_threshold` nor `min_credits` is set.
const DEFAULT_THRESHOLD: f64 = 0.2;
const DEFAULT_BLOCK_TIME: Duration = Duration::from_secs(5);
const DEFAULT_SLOW_TIMEOUT: Duration = Duration::from_secs(30);

macro_rules! flow_config {
    ($name:ident, $protocol:literal, $pool:ident, $doc:literal) => {
        crate::attributes! {
            #[doc = $doc]
            pub struct $name for $protocol {
                /// Credit per sender and receiver, in bytes. A receiver may have to buffer this
                /// much for every sender. All members should use the same value. Default 5 MB (4 MB
                /// in the UDP preset, 2 MB in the TCP preset).
                max_credits: ByteSize = ByteSize(5_000_000),
                /// The fraction of `max_credits` that a sender has left when its receivers grant
                /// credit again. Overrides `min_credits`. Default 0.2 if neither is set (0.4 in the
                /// presets).
                min_threshold: Option<f64> = None,
                /// Like `min_threshold`, but in bytes. Ignored if `min_threshold` is set. Default
                /// unset.
                min_credits: Option<ByteSize> = None,
                /// Time for which a sender blocks before it requests credit, and the interval
                /// between requests, in milliseconds. Default 5 s.
                max_block_time: Duration = DEFAULT_BLOCK_TIME,
                /// Alias of `max_block_time`, which takes precedence if both are changed. Default
                /// unset.
                min_block_time: Option<Duration> = None,
                /// How credit requests are handled: `strict` (default) grants the consumed bytes;
                /// `java` grants the requested amount, which leaves memory at a slow receiver
                /// unbounded.
                credit_requests: CreditRequests = CreditRequests::Strict,
                /// Maximum payload bytes queued for credit in this layer; further messages wait
                /// above it. An empty queue accepts one message of any size. Default 2 MB.
                max_blocked: ByteSize = ByteSize(2_000_000),
                /// Maximum number of messages queued for credit in this layer. Default 2000.
                max_blocked_messages: u64 = 2000,
                /// Policy for messages blocked by a member that grants no credit: `wait` (default),
                /// `fail` the send after `slow_member_timeout`, or ask the coordinator to `exclude`
                /// the member once it has granted nothing for that long.
                slow_member: SlowMember = SlowMember::Wait,
                /// Timeout of `slow_member`, in milliseconds. With `exclude` it is raised to at
                /// least twice `max_block_time`, so that the member is asked for credit first.
                /// Default 30 s.
                slow_member_timeout: Duration = DEFAULT_SLOW_TIMEOUT,
            }
        }

        impl $name {
            /// Returns the sender's remaining credit, in bytes, at which receivers grant again.
            /// `min_threshold` takes precedence over `min_credits`.
            #[must_use]
            pub fn effective_min_credits(&self) -> u64 {
                let max = self.max_credits.0;
                let fraction = |f: f64| (max as f64 * f.clamp(0.0, 1.0)) as u64;
                match (self.min_threshold, self.min_credits) {
                    (Some(f), _) => fraction(f),
                    (None, Some(bytes)) => bytes.0.min(max),
                    (None, None) => fraction(DEFAULT_THRESHOLD),
                }
            }

            /// Returns the blocking time, from `max_block_time` or its alias `min_block_time`.
            #[must_use]
            pub fn effective_block_time(&self) -> Duration {
                match self.min_block_time {
                    Some(t) if self.max_block_time == DEFAULT_BLOCK_TIME => t,
                    Some(_) | None => self.max_block_time,
                }
            }

            /// Returns `slow_member_timeout`, raised to the minimum that the policy requires.
            #[must_use]
            pub fn effective_slow_timeout(&self) -> Duration {
                match self.slow_member {
                    SlowMember::Exclude => {
                        self.slow_member_timeout.max(self.effective_block_time() * 2)
                    }
                    SlowMember::Wait | SlowMember::Fail => self.slow_member_timeout,
                }
            }

            /// Returns one sentence for each attribute that another one overrides.
            #[must_use]
            pub fn overridden(&self) -> Vec<String> {
                let mut out = Vec::new();
                if let (Some(f), Some(bytes)) = (self.min_threshold, self.min_credits) {
                    out.push(alloc::format!(
                        "min_credits {} overridden by min_threshold {f}",
                        bytes.0
                    ));
                }
                if let Some(t) = self.min_block_time.filter(|t| *t != self.effective_block_time()) {
                    out.push(alloc::format!(
                        "min_block_time {t:?} overridden by max_block_time {:?}",
                        self.max_block_time
                    ));
                }
                let slow = self.effective_slow_timeout();
                if slow != self.slow_member_timeout {
                    out.push(alloc::format!(
                        "slow_member_timeout {:?} raised to {slow:?}: a member is asked for credit \
                         before it is excluded",
                        self.slow_member_timeout
                    ));
                }
                out
            }
        }

        impl From<$name> for FlowSettings {
            fn from(c: $name) -> Self {
                let slow_timeout = c.effective_slow_timeout();
                FlowSettings {
                    pool: Pool::$pool,
                    limits: CreditLimits {
                        max: c.max_credits.0,
                        min: c.effective_min_credits(),
                        lenient: c.credit_requests == CreditRequests::Java,
                    },
                    max_block_time: c.effective_block_time(),
                    max_blocked: c.max_blocked.0,
                    max_blocked_messages: c.max_blocked_messages,
                    slow: c.slow_member,
                    slow_timeout,
                }
            }
        }
    };
}

flow_config!(MfcConfig, "MFC", Multicast, "Flow control of multicasts (`MFC`).");
flow_config!(UfcConfig, "UFC", Unicast, "Flow control of unicasts (`UFC`).");

/// Refuses all fragments of a message once its first fragment is refused. Holds the id of the last
/// refused message while more of its fragments may follow.
#[derive(Debug, Default)]
pub(crate) struct FragmentRefusal(Option<i64>);

impl FragmentRefusal {
    /// Refuses an unfragmented message or a first fragment.
    pub(crate) fn refuse(&mut self, msg: &mut Message, why: SendRefusal, cx: &mut Cx<'_>) {
        self.0 = fragment_of(msg).map(|(id, _)| id);
        cx.discard(msg, why);
    }

    /// Discards `msg` and returns true if it is a later fragment of the refused message.
    pub(crate) fn discard_if_refused(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> bool {
        let later = fragment_of(msg).filter(|(_, n)| *n > 0);
        if later.is_some_and(|(id, _)| self.0 == Some(id)) {
            cx.discard(msg, SendRefusal::Withdrawn);
            return true;
        }
        self.0 = None;
        false
    }
}

/// Returns the message id and the fragment index, if `msg` is a fragment.
pub(crate) fn fragment_of(msg: &wire::Message) -> Option<(i64, i32)> {
    msg.headers.fragment().map(|f| (f.id, f.frag))
}

/// Returns the entries of a queue that belong to the same message as the one at `index`, which can be
/// any of its fragments. `get` returns the entry at an index.
pub(crate) fn message_range<'a>(
    index: usize,
    get: impl Fn(usize) -> Option<&'a wire::Message>,
) -> core::ops::Range<usize> {
    let id_at = |i| get(i).and_then(fragment_of).map(|(id, _)| id);
    let belongs = |i: &usize| id_at(index).is_some() && id_at(*i) == id_at(index);
    let before = (0..index).rev().take_while(belongs).count();
    let after = (index + 1..).take_while(belongs).count();
    index - before..index + 1 + after
}
