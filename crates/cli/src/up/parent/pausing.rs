//! Pauses and resumes members.

use super::{Parent, Reply, State, error_reply, ok_reply};
use serde_json::json;
use std::time::{Duration, Instant};

impl State {
    fn paused_until(self) -> Option<Instant> {
        match self {
            State::Paused(until) => Some(until),
            State::Joining | State::Member | State::Leaving | State::Killed | State::Exited => None,
        }
    }
}

impl Parent {
    pub(super) fn pause(&mut self, name: &str, time: Duration) -> Reply {
        if let Err(r) = self.check_running(name) {
            return r;
        }
        let Some(m) = self.members.get_mut(name) else {
            return error_reply("cannot pause: no such member");
        };
        if !matches!(m.state, State::Member | State::Paused(_)) {
            return error_reply(format!("cannot pause: member {name} is {}", m.state.name()));
        }
        let Some(until) = Instant::now().checked_add(time) else {
            return error_reply(format!("cannot pause member {name}: {time:?} is too long"));
        };
        // Windows counts suspensions, so a paused member must not be suspended again.
        let paused = if m.state == State::Member { m.handle.set_paused(true) } else { Ok(()) };
        match paused {
            Ok(()) => {
                m.state = State::Paused(until);
                ok_reply(format!("{name} paused for {time:?}"))
            }
            Err(e) => error_reply(e.message()),
        }
    }

    /// Waits until the next paused member is due to resume.
    pub(super) async fn next_resume(&self) {
        match self.members.values().filter_map(|m| m.state.paused_until()).min() {
            Some(until) => tokio::time::sleep_until(until.into()).await,
            None => std::future::pending().await,
        }
    }

    /// Resumes the paused members that `which` selects by name and scheduled resume time.
    pub(super) fn resume(&mut self, which: impl Fn(&str, Instant) -> bool) {
        let mut resumed = Vec::new();
        for (name, m) in &mut self.members {
            if m.state.paused_until().is_some_and(|until| which(name, until)) {
                m.state = State::Member;
                // Resuming fails if the process was killed externally during the pause. The error
                // is ignored, because the exit is reported separately through `Report::Ended`.
                if m.handle.set_paused(false).is_ok() {
                    resumed.push(name.clone());
                }
            }
        }
        for name in resumed {
            self.print_event("resumed", json!({"member": name}), &format!("{name} resumed"));
        }
    }
}
