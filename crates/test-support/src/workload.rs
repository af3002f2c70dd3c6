//! The environment variables that enlarge the workload of a test.

use std::time::Duration;

/// Returns whether `RGROUPS_FULL_SIZE=1` selects the full workload instead of the reduced one.
pub fn is_full_size() -> bool {
    std::env::var_os("RGROUPS_FULL_SIZE").is_some_and(|value| value == "1")
}

/// Returns the run time in `RGROUPS_DURATION`, or `default` if the variable is not set.
pub fn duration_or(default: Duration) -> Duration {
    match std::env::var("RGROUPS_DURATION") {
        Ok(text) => humantime::parse_duration(&text)
            .expect("RGROUPS_DURATION should be a duration such as 20m or 90s"),
        Err(_) => default,
    }
}

/// Returns the number in the environment variable `name`, or `default` if the variable is not set.
pub fn number_or(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|error| panic!("invalid {name} {text:?}: {error}")),
        Err(_) => default,
    }
}
