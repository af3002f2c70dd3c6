//! A member in a child process, controlled through its standard input and observed through its
//! output.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Default timeout for a step that should finish quickly.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The lines that a member has printed to standard output and standard error.
#[derive(Default)]
struct Transcript {
    lines: Mutex<(Vec<String>, Outputs)>,
    /// Signalled when a line is added or an output stream ends.
    more: Condvar,
}

/// The number of output streams that have reached EOF.
#[derive(Default)]
struct Outputs {
    ended: u8,
}

impl Transcript {
    fn lock(&self) -> MutexGuard<'_, (Vec<String>, Outputs)> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn capture(self: &Arc<Self>, output: impl Read + Send + 'static) {
        let transcript = self.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                transcript.lock().0.push(line);
                transcript.more.notify_all();
            }
            transcript.lock().1.ended += 1;
            transcript.more.notify_all();
        });
    }

    /// Waits for the first line at or after index `start` that matches `text`, and returns its
    /// index and content.
    fn find(&self, text: &str, start: usize, timeout: Duration) -> Result<(usize, String), String> {
        let end = Instant::now() + timeout;
        let (mut transcript, mut seen) = (self.lock(), start);
        loop {
            if let Some(i) = transcript.0.iter().skip(seen).position(|l| matches(l, text)) {
                return Ok((seen + i, transcript.0[seen + i].clone()));
            }
            seen = seen.max(transcript.0.len());
            let left = end.saturating_duration_since(Instant::now());
            let why = match (left.is_zero(), transcript.1.ended) {
                (true, _) => format!("within {timeout:?}"),
                (_, 2) => "before it exited".into(),
                _ => {
                    transcript = self
                        .more
                        .wait_timeout(transcript, left)
                        .map_or_else(|e| e.into_inner().0, |r| r.0);
                    continue;
                }
            };
            let last = transcript.0[transcript.0.len().saturating_sub(30)..].join("\n  ");
            return Err(format!("did not print {text:?} {why}; last:\n  {last}"));
        }
    }
}

/// A member in its own process. It is killed when dropped.
pub(crate) struct Peer {
    pub(crate) name: String,
    child: Mutex<Child>,
    transcript: Arc<Transcript>,
    /// Index of the next line that `expect_line` examines.
    at: Mutex<usize>,
}

impl Peer {
    pub(crate) fn start(name: &str, mut command: Command) -> Peer {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the member starts");
        let transcript = Arc::new(Transcript::default());
        transcript.capture(child.stdout.take().expect("piped"));
        transcript.capture(child.stderr.take().expect("piped"));
        Peer { name: name.into(), child: Mutex::new(child), transcript, at: Mutex::default() }
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a line to the member's standard input.
    pub(crate) fn send_line(&self, line: &str) {
        self.send(&format!("{line}\n"));
    }

    pub(crate) fn send(&self, text: &str) {
        let mut child = self.child();
        let input = child.stdin.as_mut().expect("piped");
        input.write_all(text.as_bytes()).and_then(|()| input.flush()).expect("the member reads");
    }

    /// Waits for a line that contains `text`; `^` anchors it at the start and `$` at the end.
    /// Earlier lines are skipped permanently, so events must be awaited in the order in which they
    /// occur.
    pub(crate) fn expect_line(&self, text: &str) -> String {
        self.expect_within(text, TIMEOUT)
    }

    /// Makes `expect_line` ignore the lines printed so far.
    pub(crate) fn skip_output(&self) {
        *self.at.lock().unwrap_or_else(PoisonError::into_inner) = self.transcript.lock().0.len();
    }

    /// Like `expect_line`, with an explicit timeout.
    pub(crate) fn expect_within(&self, text: &str, timeout: Duration) -> String {
        let mut at = self.at.lock().unwrap_or_else(PoisonError::into_inner);
        match self.transcript.find(text, *at, timeout) {
            Ok((found, line)) => {
                *at = found + 1;
                line
            }
            Err(e) => panic!("{} {e}", self.name),
        }
    }

    /// Waits for a matching line anywhere in the output, including lines already skipped.
    pub(crate) fn expect_any(&self, text: &str, timeout: Duration) -> String {
        self.transcript.find(text, 0, timeout).map_or_else(|e| panic!("{} {e}", self.name), |f| f.1)
    }

    /// Returns whether a matching line has been printed or appears before the timeout.
    pub(crate) fn prints(&self, text: &str, timeout: Duration) -> bool {
        self.transcript.find(text, 0, timeout).is_ok()
    }

    /// Sends a command, waits for its completion, and returns the lines printed meanwhile.
    pub(crate) fn request(&self, command: &str) -> Vec<String> {
        let from = self.lines().len();
        self.send_line(command);
        let done = self.transcript.find(&format!("^done {command}$"), from, TIMEOUT);
        let (to, _) = done.unwrap_or_else(|e| panic!("{} {e}", self.name));
        self.lines()[from..to].to_vec()
    }

    /// Returns all lines printed so far.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.transcript.lock().0.clone()
    }

    /// Sends a signal, given as an option of `kill`, to the process.
    pub(crate) fn signal(&self, option: &str) {
        let id = self.id().to_string();
        let kill = Command::new("kill").args([option, &id]).status();
        assert!(kill.expect("kill runs").success());
    }

    /// Kills the process, and waits until it has released its ports.
    pub(crate) fn kill_and_wait(&self) {
        self.signal("-KILL");
        self.child().wait().expect("the process ends");
    }

    /// Returns the process id.
    pub(crate) fn id(&self) -> u32 {
        self.child().id()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let mut child = self.child();
        let _ = child.kill();
        let _ = child.wait();
    }
}

fn matches(line: &str, text: &str) -> bool {
    let (start, text) = text.strip_prefix('^').map_or((false, text), |t| (true, t));
    let (end, text) = text.strip_suffix('$').map_or((false, text), |t| (true, t));
    match (start, end) {
        (true, true) => line == text,
        (true, false) => line.starts_with(text),
        (false, true) => line.ends_with(text),
        (false, false) => line.contains(text),
    }
}
