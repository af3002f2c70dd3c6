//! The value of `bench --host`.

use std::ffi::OsString;
use std::net::IpAddr;
use std::str::FromStr;

/// The place where one benchmark member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// The address to which the member binds.
    pub(crate) address: IpAddr,
    /// The program and arguments that run `rgroups-dev` on the host; empty for this executable.
    pub(crate) command: Vec<OsString>,
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Host, String> {
        const EXPECTED: &str = "expected e.g. '10.0.0.2=ssh node2 rgroups-dev'";
        let (name, command) = match text.split_once('=') {
            Some((_, command)) if command.trim().is_empty() => {
                return Err(format!("the command after `=` is empty; {EXPECTED}"));
            }
            Some(parts) => parts,
            None => (text, ""),
        };
        if name.is_empty() || name.contains(char::is_whitespace) {
            return Err(format!("{name:?} is not an IP address or a host name; {EXPECTED}"));
        }
        let address = rgroups_cli::args::ip(name)?;
        if address.is_unspecified() || address.is_multicast() {
            return Err(format!("{address} is not the unicast address of a host; {EXPECTED}"));
        }
        Ok(Host { address, command: command.split_whitespace().map(Into::into).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_is_optional_and_split_into_words() {
        let host = |words: &[&str]| {
            let command = words.iter().map(Into::into).collect();
            Ok(Host { address: [10, 0, 0, 2].into(), command })
        };
        assert_eq!("10.0.0.2".parse(), host(&[]));
        assert_eq!("10.0.0.2=env A=1  rgroups".parse(), host(&["env", "A=1", "rgroups"]));
    }

    #[test]
    fn invalid_hosts_are_rejected() {
        for text in ["", "ssh node2", "=ssh node2", "10.0.0.2= ", "0.0.0.0", "239.1.1.1=rgroups"] {
            assert!(text.parse::<Host>().is_err(), "{text}");
        }
    }
}
