//! The `rgroups` executable.

fn main() -> std::process::ExitCode {
    rgroups_cli::main()
}
