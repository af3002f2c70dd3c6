//! The cluster key of the members. They have one unless `--insecure` is given, as in production.

use crate::args::StackArgs;
use rgroups::ChannelBuilder;
use rgroups::security::ClusterKey;
use rgroups_cli::output;

/// The key without `--key-file`. It is not secret, so it need not be copied to other hosts.
const DEFAULT_KEY: [u8; 32] = *b"rgroups benchmark key, no secret";

/// Returns whether the members have a cluster key.
pub(super) fn is_used(stack: &StackArgs) -> bool {
    stack.key_file.is_some() || !stack.insecure
}

/// Gives a member the default key, unless the options select another key or none.
pub(super) fn with_default(builder: ChannelBuilder, stack: &StackArgs) -> ChannelBuilder {
    if stack.key_file.is_some() || stack.insecure {
        return builder;
    }
    builder.cluster_key(ClusterKey::from_bytes(DEFAULT_KEY))
}

/// Returns the words that follow "rgroups" in the label of a result.
pub(super) fn label(stack: &StackArgs) -> &'static str {
    if is_used(stack) { "with a cluster key" } else { "without a cluster key" }
}

/// Prints what is encrypted, as a line of a text result.
pub(super) fn print(stack: &StackArgs, json: bool) {
    if !json {
        let label = label(stack);
        output::line(&format!("rgroups runs {label}; other systems are not encrypted"));
    }
}
