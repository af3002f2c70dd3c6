//! The `rgroups` command under another name. Cargo builds an executable only for the tests of its
//! own package.

use std::process::ExitCode;

fn main() -> ExitCode {
    rgroups_cli::main()
}
