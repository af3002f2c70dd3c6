//! Runs a member on a dedicated thread.
//!
//! `Member::wait_and_turn` waits for work and runs one iteration of the member's event loop. It
//! returns false once the member has ended.

use super::Member;
use std::{io, thread};

/// Spawns a thread that runs the member until it ends.
pub(crate) fn spawn(mut member: Member) -> io::Result<()> {
    let name = format!("rgroups {}", member.name().chars().take(24).collect::<String>());
    // A logical name may contain NUL, but a thread name may not.
    let name = name.replace('\0', "");
    thread::Builder::new().name(name).spawn(move || while member.wait_and_turn(None) {})?;
    Ok(())
}
