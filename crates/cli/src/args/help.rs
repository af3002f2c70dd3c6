//! The layout of the help text. clap can group options under headings, but not subcommands.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// The heading of the options that determine how a command reaches the cluster.
pub(super) const CONNECTION: &str = "Connection options";
/// The heading of the options that format the output and the log.
pub(super) const OUTPUT: &str = "Output options";

/// The visible subcommands, by task.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Try it out", &["up", "up-ctl", "chat"]),
    ("Exchange data", &["send", "recv", "request", "serve", "state"]),
    ("Coordinate", &["node", "store", "map", "counter", "lock", "leader"]),
    ("Operate and diagnose", &["status", "view", "evict", "doctor", "probe", "decode"]),
    ("Set up", &["keygen", "key", "config", "completions", "man", "version"]),
];

/// Lists the subcommands of `root` by task. `-h` only names the global options, and `--help`
/// describes them.
pub(super) fn group_commands(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let mut template = "{about}\n\n{usage-heading} {usage}".to_owned();
    for (task, names) in GROUPS {
        template += &format!("\n\n{header}{task}:{header:#}");
        for name in names {
            if let Some(about) = root.find_subcommand(name).and_then(Command::get_about) {
                template += &format!("\n  {literal}{name:11}{literal:#}  {about}");
            }
        }
    }

    // This text has no styles, because clap wraps a line too early if it starts with one.
    let mut summary = String::new();
    for heading in [CONNECTION, OUTPUT] {
        summary += &format!("{heading}: {}\n", option_names(&root, heading));
    }
    summary += "See `rgroups --help` for these options, and `rgroups COMMAND -h` for a command.";
    let mut options = Command::new("rgroups")
        .version(env!("CARGO_PKG_VERSION"))
        .max_term_width(100)
        .args(root.get_arguments())
        .help_template("{all-args}");
    root.help_template(template + "{after-help}")
        .after_help(summary)
        .after_long_help(options.render_help())
}

fn option_names(command: &Command, heading: &str) -> String {
    let mut names = Vec::new();
    for option in command.get_arguments().filter(|arg| arg.get_help_heading() == Some(heading)) {
        match (option.get_long(), option.get_short()) {
            (Some(long), _) => names.push(format!("--{long}")),
            (None, Some(short)) => names.push(format!("-{short}")),
            (None, None) => {}
        }
    }
    names.join(", ")
}

/// Removes the hidden subcommands of `root` from the suggestions for a misspelled one.
pub(super) fn omit_hidden_suggestions(root: &Command, error: &mut clap::Error) {
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| !root.find_subcommand(name).is_some_and(Command::is_hide_set));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::CommandFactory;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let root = Cli::command();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn options_have_the_same_heading_in_every_command() {
        let mut root = Cli::command();
        root.build();
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().filter(|inner| !inner.is_hide_set()));
            for option in command.get_arguments() {
                let expected = match option.get_id().as_str() {
                    "transport" | "hosts" | "discovery" | "config" | "define" | "key_file"
                    | "insecure" | "name" | "administrative" | "join_timeout" => Some(CONNECTION),
                    "json" | "color" | "log" | "log_format" => Some(OUTPUT),
                    _ => None,
                };
                assert_eq!(option.get_help_heading(), expected, "{command} {option}");
            }
        }
    }
}
