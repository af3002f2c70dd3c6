//! Controls a child process and collects its output.

use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Default timeout for any step of a test.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The variable in which a test passes arguments to a copy of its own binary.
pub const CHILD_ENV: &str = "RGROUPS_TEST_CHILD";

/// A running command, which is killed when this handle is dropped.
#[derive(Debug)]
pub struct Proc {
    child: Child,
    stdin: Option<ChildStdin>,
    /// The lines of standard output, each with its arrival time.
    lines: Receiver<(Instant, String)>,
    /// The output on standard error so far.
    stderr: Arc<Mutex<Vec<u8>>>,
    stderr_reader: Option<JoinHandle<()>>,
}

/// The exit code and remaining output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code, or `None` if a signal ended the process.
    pub code: Option<i32>,
    /// The unread lines of standard output.
    pub stdout: Vec<String>,
    /// All output on standard error.
    pub stderr: String,
}

impl CommandOutput {
    /// Returns standard error without the RG0302 notice that the member founded its group, and
    /// the RG0500 warning that it has no security.
    pub fn warnings(&self) -> String {
        self.stderr.lines().filter(|l| !l.contains("RG0302") && !l.contains("RG0500")).collect()
    }
}

impl Proc {
    /// Starts a prepared command, such as a wrapper that runs `rgroups`.
    pub fn start_command(mut command: Command) -> Proc {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.env_remove("RGROUPS_LOG").env_remove("RGROUPS_TRANSPORT");
        let mut child = command.spawn().unwrap_or_else(|e| panic!("cannot start {command:?}: {e}"));
        let stdout = child.stdout.take().expect("piped");
        let mut stderr_pipe = child.stderr.take().expect("piped");
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send((Instant::now(), line)).is_err() {
                    return;
                }
            }
        });
        let stderr = Arc::new(Mutex::new(Vec::new()));
        let collected = Arc::clone(&stderr);
        let reader = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(n @ 1..) = stderr_pipe.read(&mut buffer) {
                collected.lock().expect("not poisoned").extend_from_slice(&buffer[..n]);
            }
        });
        Proc { stdin: child.stdin.take(), child, lines, stderr, stderr_reader: Some(reader) }
    }

    /// Waits for the next JSON object that `wanted` accepts, and returns it with its arrival time.
    pub fn find(&mut self, timeout: Duration, wanted: impl Fn(&Value) -> bool) -> (Instant, Value) {
        let end = Instant::now() + timeout;
        let mut seen = String::new();
        loop {
            let left = end.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok((at, line)) => {
                    let v: Value = serde_json::from_str(&line).expect(&line);
                    if wanted(&v) {
                        return (at, v);
                    }
                    seen = line;
                }
                Err(RecvTimeoutError::Timeout) => panic!("no match in {timeout:?}; last: {seen}"),
                Err(RecvTimeoutError::Disconnected) => panic!("the command exited; last: {seen}"),
            }
        }
    }

    /// Returns the unread output lines without blocking.
    pub fn lines(&mut self) -> Vec<String> {
        self.lines.try_iter().map(|(_, line)| line).collect()
    }

    /// Returns the output on standard error so far.
    pub fn stderr(&self) -> String {
        String::from_utf8_lossy(&self.stderr.lock().expect("not poisoned")).into_owned()
    }

    /// Waits for the view of exactly these members.
    pub fn view(&mut self, timeout: Duration, members: &[&str]) -> (Instant, Value) {
        self.find(timeout, |v| v["type"] == "view" && names(v) == members)
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Writes a line to standard input.
    pub fn write(&mut self, line: &str) {
        let stdin = self.stdin.as_mut().expect("open");
        writeln!(stdin, "{line}").and_then(|()| stdin.flush()).expect("written");
    }

    /// Closes standard input.
    pub fn close_input(&mut self) {
        self.stdin = None;
    }

    /// Kills the process, simulating a crash, and returns the time of the kill.
    pub fn kill(&mut self) -> Instant {
        self.child.kill().expect("runs");
        let at = Instant::now();
        let _ = self.child.wait();
        at
    }

    /// Sends a signal, such as `TERM`.
    pub fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        let sent = Command::new("kill").args(["-s", name, &pid]).status();
        assert!(sent.is_ok_and(|s| s.success()));
    }

    /// Returns whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("a child").is_none()
    }

    /// Waits for the process to exit.
    pub fn wait(mut self, timeout: Duration) -> CommandOutput {
        let deadline = Instant::now() + timeout;
        let status: ExitStatus = loop {
            match self.child.try_wait().expect("a child") {
                Some(s) => break s,
                None if Instant::now() >= deadline => panic!("still running after {timeout:?}"),
                None => std::thread::sleep(Duration::from_millis(2)),
            }
        };
        let stdout = self.lines.iter().map(|(_, line)| line).collect();
        let _ = self.stderr_reader.take().map(JoinHandle::join);
        CommandOutput { code: status.code(), stdout, stderr: self.stderr() }
    }
}

impl Drop for Proc {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl CommandOutput {
    /// Parses each output line as JSON. Panics on an invalid line.
    pub fn objects(&self) -> Vec<Value> {
        self.stdout.iter().map(|l| serde_json::from_str(l).expect(l)).collect()
    }

    /// Returns the first output object whose `type` is `kind`. Panics if there is none.
    pub fn object(&self, kind: &str) -> Value {
        let found = self.objects().into_iter().find(|o| o["type"] == kind);
        found.unwrap_or_else(|| panic!("no {kind} in {self:?}"))
    }
}

/// Returns the member names of a view.
pub fn names(v: &Value) -> Vec<&str> {
    v["members"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Polls `condition` and returns whether it became true within `timeout`.
pub fn eventually(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + timeout;
    while !condition() {
        if Instant::now() >= end {
            return false;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    true
}
