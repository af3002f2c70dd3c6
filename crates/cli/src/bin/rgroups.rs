//! The `rgroups` executable.

use std::process::ExitCode;

fn main() -> ExitCode {
    if cfg!(windows) {
        // The main thread has only 1 MB of stack on Windows, instead of the usual 8 MB.
        let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(rgroups_cli::main);
        let result = thread.expect("failed to start the first thread").join();
        return result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
    rgroups_cli::main()
}
