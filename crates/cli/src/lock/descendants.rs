//! Finds and signals the descendants of this process (Linux only).
//!
//! A process that *adopts orphans* becomes the parent of every descendant whose own parent exits.
//! No descendant can then escape, not even by changing its process group or session.

use rustix::process::{Pid, Signal, getpid, kill_process};
use std::collections::BTreeMap;

/// An entry of the process table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: Pid,
    parent: i32,
    session: i32,
}

impl Process {
    /// Parses the content of `/proc/PID/stat`. Returns `None` for a process that has exited.
    fn parse(stat: &str) -> Option<Self> {
        // The name is in parentheses, and may itself contain any character.
        let (id, fields) = (stat.split_once(' ')?.0, stat.rsplit_once(") ")?.1);
        let fields: Vec<&str> = fields.split(' ').collect();
        let number = |index: usize| fields.get(index)?.parse::<i32>().ok();
        let (state, parent, session, threads) = (fields[0], number(1)?, number(3)?, number(17)?);
        // A process also shows as a zombie if only its main thread has exited.
        let has_exited = matches!(state, "Z" | "X") && threads <= 1;
        let id = Pid::from_raw(id.parse().ok()?)?;
        (!has_exited).then_some(Self { id, parent, session })
    }

    fn read(directory: &std::path::Path) -> Option<Self> {
        Self::parse(&String::from_utf8_lossy(&std::fs::read(directory.join("stat")).ok()?))
    }

    /// Sends a signal, unless the process has exited or belongs to another user.
    pub(super) fn signal(&self, signal: Signal) {
        let _ = kill_process(self.id, signal);
    }
}

/// Selects descendants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// Those in the session of this process, which excludes daemons.
    Session,
}

/// Makes this process adopt orphans, if the system supports it.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// Returns the running descendants, parents first, or `None` if there is no `/proc` that describes
/// the PID namespace of this process.
pub(super) fn list(scope: Scope) -> Option<Vec<Process>> {
    let this = Process::read("/proc/self".as_ref()).filter(|this| this.id == getpid())?;
    let mut children = BTreeMap::<i32, Vec<Process>>::new();
    for entry in std::fs::read_dir("/proc").ok()?.flatten() {
        if entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit)
            && let Some(process) = Process::read(&entry.path())
        {
            children.entry(process.parent).or_default().push(process);
        }
    }
    let (mut found, mut visited) = (vec![this], 0);
    while let Some(parent) = found.get(visited).map(|p| p.id.as_raw_nonzero().get()) {
        found.extend(children.remove(&parent).unwrap_or_default());
        visited += 1;
    }
    found.retain(|p| p.id != this.id && (scope == Scope::All || p.session == this.session));
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(state: &str, threads: u32) -> String {
        format!("7 (a) R 1 (b) {state} 5 6 4 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 99")
    }

    #[test]
    fn process_name_cannot_forge_fields() {
        let process = Process::parse(&stat("S", 1)).unwrap();
        assert_eq!((process.id.as_raw_nonzero().get(), process.parent, process.session), (7, 5, 4));
    }

    #[test]
    fn zombie_has_exited_unless_a_thread_remains() {
        assert_eq!(Process::parse(&stat("Z", 1)), None);
        assert!(Process::parse(&stat("Z", 2)).is_some());
    }
}
