//! The command line of a member.

use anyhow::{Context, Result, bail};
use std::net::Ipv4Addr;

/// The arguments with which the runner starts a member.
#[derive(Debug)]
pub struct Args {
    /// The name of the system and its options, such as `rgroups-tcp-key`.
    system: String,
    /// The index of this member.
    pub rank: usize,
    /// The number of members.
    pub members: usize,
    /// The topics to subscribe to.
    pub subscribed: Vec<usize>,
    /// Changes of the configuration, each of the form `PROTOCOL.attribute=value`.
    pub settings: Vec<String>,
}

impl Args {
    /// Parses the arguments of this process.
    ///
    /// # Errors
    ///
    /// Fails if an argument is missing, or is not a number where one is expected.
    pub fn parse() -> Result<Self> {
        let args: Vec<String> = std::env::args().skip(1).collect();
        let [system, rank, members, subscribed, _published, settings @ ..] = &args[..] else {
            bail!(
                "expected SYSTEM RANK MEMBERS SUBSCRIBED PUBLISHED; `.ci/compare` runs this program"
            );
        };
        let subscribed = subscribed.split_terminator(',').map(str::parse);
        Ok(Self {
            system: system.clone(),
            rank: rank.parse().context("invalid rank")?,
            members: members.parse().context("invalid number of members")?,
            subscribed: subscribed.collect::<Result<_, _>>().context("invalid topic")?,
            settings: settings.to_vec(),
        })
    }

    /// Returns whether the name of the system contains this option.
    #[must_use]
    pub fn has(&self, option: &str) -> bool {
        self.system.split('-').any(|part| part == option)
    }
}

/// Returns the address of the member with this rank.
#[must_use]
pub fn host(rank: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 88, 0, rank as u8 + 1)
}
