//! Members with the presets' own timers and sizes on hosts 1 to 3, and assertions about them.

use crate::group::{GROUP_FORMATION_TIMEOUT, NAMES, Testbed, await_view};
use rgroups_test_support::{Proc, eventually, names};
use std::time::Duration;

/// Starts a command on a host. Only the addresses differ from the transport's preset.
pub(crate) fn start(world: &Testbed, host: usize, command: &[&str], extra_args: &[&str]) -> Proc {
    let bind = format!("-D{}.bind_addr=10.77.0.{host}", world.transport.to_uppercase());
    let mut args = command.to_vec();
    args.extend(["-n", NAMES[host - 1], "--transport", world.transport, &bind]);
    if world.transport == "tcp" {
        args.push("--hosts=10.77.0.1:7800,10.77.0.2:7800,10.77.0.3:7800");
    }
    args.extend(extra_args);
    world.start(host, &args)
}

/// Starts members on hosts 1 to `size` in that order, and waits for their common view.
pub(crate) fn form_group(size: usize, start_on: impl Fn(usize) -> Proc) -> Vec<Proc> {
    let mut all = Vec::new();
    for host in 1..=size {
        let mut member = start_on(host);
        member.find(GROUP_FORMATION_TIMEOUT, |v| v["type"] == "view" && names(v).len() == host);
        all.push(member);
    }
    // The last member has already reported the full view.
    for member in &mut all[..size - 1] {
        await_view(member, &NAMES[..size]);
    }
    all
}

/// Starts the `chat` members A, B and C, and waits for their common view.
pub(crate) fn three_members(world: &Testbed, extra_args: &[&str]) -> Vec<Proc> {
    form_group(3, |host| start(world, host, &["chat", "demo"], extra_args))
}

/// Waits until one of the members logs `code`, and returns that line.
pub(crate) fn await_warning(members: &[Proc], code: &str) -> String {
    let log = || members.iter().map(Proc::stderr).collect::<String>();
    let line = || log().lines().find(|line| line.contains(code)).map(str::to_owned);
    eventually(GROUP_FORMATION_TIMEOUT, || line().is_some());
    line().unwrap_or_else(|| panic!("no {code} in the logs: {}", log()))
}

/// Asserts that the member delivers `text` next, within `timeout` and before any view change.
pub(crate) fn expect_message(member: &mut Proc, timeout: Duration, text: &str) {
    let (_, event) = member.find(timeout, |v| v["type"] == "message" || v["type"] == "view");
    assert_eq!(event["text"], text, "{event}; log: {}", member.stderr());
}
