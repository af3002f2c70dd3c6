//! Runs a member on a dedicated thread.
//!
//! With a [`Lender`], the thread lends the member to a tokio runtime while the application exchanges
//! light traffic, and otherwise runs it itself.

use crate::driver::Member;
use crate::driver::runners::lender::Lender;
use std::sync::Arc;
use std::{io, thread};

/// Spawns a thread that runs the member until it ends.
pub(crate) fn spawn(member: Member, lender: Option<Arc<Lender>>) -> io::Result<()> {
    let name = format!("rgroups {}", member.name().chars().take(24).collect::<String>());
    // A logical name may contain NUL, but a thread name may not.
    let name = name.replace('\0', "");
    let mut member = Box::new(member);
    thread::Builder::new().name(name).spawn(move || match lender {
        Some(lender) => lender.run(member),
        None => while member.wait_and_turn(None) {},
    })?;
    Ok(())
}
