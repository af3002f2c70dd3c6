//! Starts the executable under test.

use crate::{CommandOutput, Proc, TIMEOUT};
use std::process::Command;

/// An executable under test.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// The path, which cargo passes to a test in `CARGO_BIN_EXE_<name>`.
    pub path: &'static str,
}

impl Program {
    /// Starts the program.
    pub fn start(self, args: &[&str]) -> Proc {
        self.start_with_env(args, &[])
    }

    /// Starts the program with additional environment variables.
    pub fn start_with_env(self, args: &[&str], env: &[(&str, &str)]) -> Proc {
        let mut command = Command::new(self.path);
        for name in
            ["VOTERS", "DATA_DIR", "FOUNDER", "ZONE", "HOST_ID", "KEY_FILE", "INSECURE", "STORE_ID"]
        {
            command.env_remove(format!("RGROUPS_{name}"));
        }
        command.args(args).envs(env.iter().copied());
        Proc::start_command(command)
    }

    /// Runs the program to completion, without input.
    pub fn run(self, args: &[&str]) -> CommandOutput {
        let mut process = self.start(args);
        process.close_input();
        process.wait(TIMEOUT)
    }
}
