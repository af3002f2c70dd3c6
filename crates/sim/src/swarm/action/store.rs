//! The text form of STORE's operations and deployment in saved scenarios.
//!
//! An operation is a request followed by `within` (a timeout) or `cancel` (the time after which the
//! application cancels it), such as `lock door for 1s within 5s`.

use super::read::{after, count, one_of, time};
use super::{Seconds, write_count};
use crate::script::Words;
use crate::store::{Condition, Lock, Role, StoreCall, StoreRequest, StoreSetup};
use std::fmt;

const CONDITIONS: [(Condition, &str); 4] = [
    (Condition::Any, "always"),
    (Condition::Absent, "if-absent"),
    (Condition::Present, "if-present"),
    (Condition::Unchanged, "if-unchanged"),
];

const ROLES: [(Role, &str); 4] = [
    (Role::Voter, "voter"),
    (Role::Spare, "spare"),
    (Role::NonVoter, "non-voter"),
    (Role::Absent, "absent"),
];

fn keyword<T: PartialEq>(keywords: &[(T, &'static str)], value: &T) -> &'static str {
    keywords.iter().find(|(v, _)| v == value).map_or("", |(_, word)| word)
}

impl fmt::Display for StoreCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.request {
            StoreRequest::Acquire { lock, wait, hold } => {
                let verb = if wait { "lock" } else { "try-lock" };
                write!(f, "{verb} {} for {}", lock.name, Seconds(hold))
            }
            StoreRequest::Inspect(lock) => write!(f, "inspect {}", lock.name),
            StoreRequest::Count(counter, action) => {
                write!(f, "count {counter} ")?;
                write_count(f, action)
            }
            StoreRequest::Get(key) => write!(f, "get {key}"),
            StoreRequest::Write { key, condition, size, ttl } => {
                match size {
                    Some(size) => write!(f, "put {key} {size}"),
                    None => write!(f, "remove {key}"),
                }?;
                write!(f, " {}", keyword(&CONDITIONS, &condition))?;
                ttl.map_or(Ok(()), |ttl| write!(f, " ttl {}", Seconds(ttl)))
            }
            StoreRequest::PutPair(key) => write!(f, "put-pair {key}"),
            StoreRequest::Clear => write!(f, "clear"),
            StoreRequest::SetQuorum(quorum) => write!(f, "quorum {quorum}"),
        }?;
        write!(f, " {} {}", if self.cancels { "cancel" } else { "within" }, Seconds(self.within))
    }
}

impl StoreCall {
    pub(super) fn read(w: &mut Words<'_>) -> Result<Self, String> {
        let locks = Lock::ALL.map(|lock| (lock, lock.name));
        let request = match w.next("the STORE operation")? {
            verb @ ("lock" | "try-lock") => StoreRequest::Acquire {
                lock: one_of(w, &locks)?,
                wait: verb == "lock",
                hold: after(w, "for")?,
            },
            "inspect" => StoreRequest::Inspect(one_of(w, &locks)?),
            "count" => StoreRequest::Count(w.number("the counter")?, count(w)?),
            "get" => StoreRequest::Get(w.number("the key")?),
            verb @ ("put" | "remove") => StoreRequest::Write {
                key: w.number("the key")?,
                size: (verb == "put").then(|| w.number("the size")).transpose()?,
                condition: one_of(w, &CONDITIONS)?,
                ttl: w.next_if("ttl").then(|| time(w)).transpose()?,
            },
            "put-pair" => StoreRequest::PutPair(w.number("the key")?),
            "clear" => StoreRequest::Clear,
            "quorum" => StoreRequest::SetQuorum(w.number("the quorum")?),
            other => return Err(format!("unknown STORE operation {other:?}")),
        };
        let cancels = one_of(w, &[(false, "within"), (true, "cancel")])?;
        Ok(Self { request, cancels, within: time(w)? })
    }
}

impl fmt::Display for StoreSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (lease, recovery) = (Seconds(self.lease), Seconds(self.recovery_timeout));
        write!(f, "{} lease {lease} recovery {recovery}", self.quorum)?;
        let mut hosts = self.hosts.iter();
        hosts
            .try_for_each(|(role, lead)| write!(f, " {} {}", keyword(&ROLES, role), Seconds(*lead)))
    }
}

impl StoreSetup {
    pub(in crate::swarm) fn read(w: &mut Words<'_>) -> Result<Self, String> {
        let quorum = w.number("the quorum")?;
        let (lease, recovery_timeout) = (after(w, "lease")?, after(w, "recovery")?);
        let mut hosts = Vec::new();
        while w.peek().is_some() {
            hosts.push((one_of(w, &ROLES)?, time(w)?));
        }
        Ok(Self { quorum, lease, recovery_timeout, hosts })
    }
}
