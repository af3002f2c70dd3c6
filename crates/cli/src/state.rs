//! `state`: fetches the state of a cluster into a file, or provides a file as the state. Both
//! directions are streamed, so the file may be larger than memory.

use crate::args::{StateAction, StateArgs, StateGetArgs, StatePutArgs};
use crate::failure::Failure;
use crate::signals::{Signals, leave};
use crate::{join, members, output};
use bytes::BytesMut;
use rgroups::{
    Channel, Diagnose, Event, Events, StateError, StatePart, StateReader, StateResponder,
};
use serde_json::json;
use std::fs::File;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;

/// Number of bytes read from the file at a time.
const CHUNK_SIZE: usize = 256_000;
/// Intervals between progress reports, on a terminal and in JSON output.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const JSON_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the command.
pub(crate) async fn run(a: &StateArgs, json: bool) -> Result<u8, Failure> {
    match &a.action {
        StateAction::Get(a) => get(a, json).await,
        StateAction::Put(a) => put(a, json).await,
    }
}

async fn get(a: &StateGetArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let options = crate::args::JoinArgs { administrative: true, ..a.join.clone() };
    let joining = join::join_for_state(&a.cluster, &options, a.protocol);
    let (ch, events) = signals.interruptible(joining).await?;
    // Messages sent during the transfer are not needed and must not block their senders.
    drop(events);
    let outcome = tokio::select! {
        got = fetch(a, &ch, json) => got,
        code = signals.next() => Ok(code),
    };
    leave(ch, &mut signals).await;
    outcome
}

async fn fetch(a: &StateGetArgs, ch: &Channel, json: bool) -> Result<u8, Failure> {
    let from = match &a.from {
        Some(name) => Some(members::resolve(ch, name).await?),
        None => None,
    };
    let mut reader = ch.fetch_state_stream(from, a.timeout).map_err(|e| failed(&e))?;
    let mut sink = Sink::to(&a.file);
    let write_failed = |e| Failure::run(format!("cannot write {}: {e}", a.file.display()));
    let mut progress = Progress::new(json);
    while let Some(part) = reader.next().await.map_err(|e| failed(&e))? {
        match part {
            StatePart::Begins(provider) => {
                sink.begin().map_err(write_failed)?;
                progress.transfer_started(&output::member(ch, provider));
            }
            StatePart::Bytes(bytes) => sink.write(&bytes).map_err(write_failed)?,
        }
        progress.report(&reader);
    }
    progress.clear();
    let Some(provider) = reader.provider() else {
        let message =
            format!("cannot fetch the state: cluster {:?} has no state provider", a.cluster);
        return Err(Failure::join(message).hint("list the members with: rgroups view"));
    };
    sink.end().map_err(write_failed)?;
    let provider = output::member(ch, provider);
    let (bytes, rate) = (reader.bytes(), progress.rate(&reader));
    if json {
        output::object("state", json!({"from": provider, "bytes": bytes, "rate": rate}));
    } else {
        anstream::eprintln!("{bytes} bytes of state from {provider}");
    }
    Ok(0)
}

/// The output to which the fetched state is written. A file gets its final name only when the
/// transfer is complete.
enum Sink {
    /// Standard output; `begun` is set once any bytes have been written.
    Stdout { begun: bool },
    /// The file `name`, which is written to the temporary path `part`.
    File { name: PathBuf, part: PathBuf, file: Option<File> },
}

impl Sink {
    /// Creates a sink for `file`; `-` is standard output.
    fn to(file: &Path) -> Self {
        if file.as_os_str() == "-" {
            return Sink::Stdout { begun: false };
        }
        let mut part = file.as_os_str().to_owned();
        part.push(".part");
        Sink::File { name: file.to_owned(), part: part.into(), file: None }
    }

    /// Starts or restarts a transfer, discarding the bytes of any earlier attempt. Fails if such
    /// bytes were already written to standard output, where they cannot be discarded.
    fn begin(&mut self) -> std::io::Result<()> {
        match self {
            Sink::Stdout { begun: true } => Err(std::io::Error::other(
                "the state provider failed, and the transfer cannot restart after partial output",
            )),
            Sink::Stdout { .. } => Ok(()),
            Sink::File { part, file, .. } => {
                // The name is predictable, so a link may have been planted there. If it cannot be
                // removed, the creation fails.
                let _ = std::fs::remove_file(&*part);
                *file = Some(File::create_new(part)?);
                Ok(())
            }
        }
    }

    fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match self {
            Sink::Stdout { begun } => {
                *begun = true;
                std::io::stdout().lock().write_all(bytes)
            }
            Sink::File { file: Some(file), .. } => file.write_all(bytes),
            Sink::File { file: None, .. } => Ok(()),
        }
    }

    fn end(&mut self) -> std::io::Result<()> {
        match self {
            Sink::Stdout { .. } => std::io::stdout().lock().flush(),
            Sink::File { name, part, file } => {
                if let Some(mut file) = file.take() {
                    file.flush()?;
                }
                std::fs::rename(part, name)
            }
        }
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Sink::File { part, file: Some(_), .. } = self {
            // A partial file is useless. If it cannot be removed, its `.part` suffix identifies it.
            let _ = std::fs::remove_file(part);
        }
    }
}

/// Reports transfer progress, as a status line on a terminal or as periodic JSON objects.
struct Progress {
    json: bool,
    terminal: bool,
    from: String,
    begun: Instant,
    last_report: Instant,
}

impl Progress {
    fn new(json: bool) -> Self {
        let now = Instant::now();
        let terminal = !json && std::io::stderr().is_terminal();
        Self { json, terminal, from: String::new(), begun: now, last_report: now }
    }

    fn transfer_started(&mut self, provider: &str) {
        if self.json {
            output::object("state_begins", json!({"from": provider}));
        } else if !self.from.is_empty() {
            self.clear();
            let (old, new) = (&self.from, provider);
            anstream::eprintln!("state transfer from {old} failed; restarting it from {new}");
        }
        self.from = provider.to_owned();
        (self.begun, self.last_report) = (Instant::now(), Instant::now());
    }

    /// Returns the transfer rate in bytes per second.
    fn rate(&self, reader: &StateReader) -> u64 {
        (reader.bytes() as f64 / self.begun.elapsed().as_secs_f64().max(0.001)) as u64
    }

    fn report(&mut self, reader: &StateReader) {
        let every = if self.json { JSON_INTERVAL } else { TERMINAL_INTERVAL };
        if !(self.json || self.terminal) || self.last_report.elapsed() < every {
            return;
        }
        self.last_report = Instant::now();
        let (bytes, rate) = (reader.bytes(), self.rate(reader));
        if self.json {
            output::object("progress", json!({"from": self.from, "bytes": bytes, "rate": rate}));
        } else {
            let mb = |n: u64| n as f64 / 1e6;
            let line = format!("{:.1} MB of state, {:.1} MB/s", mb(bytes), mb(rate));
            anstream::eprint!("\r{line:<60}");
        }
    }

    fn clear(&self) {
        if self.terminal {
            anstream::eprint!("\r{:<60}\r", "");
        }
    }
}

fn failed(e: &StateError) -> Failure {
    let f = match e {
        StateError::NoProvider { .. } | StateError::Timeout { .. } => Failure::join(e.to_string()),
        _ => Failure::run(format!("cannot fetch the state: {e}")),
    };
    match e.hint() {
        Some(hint) => f.coded(e.code()).hint(hint),
        None => f.coded(e.code()),
    }
}

async fn put(a: &StatePutArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    File::open(&a.file)
        .map_err(|e| Failure::run(format!("cannot read {}: {e}", a.file.display())))?;
    let joining = join::join_for_state(&a.cluster, &a.join, a.protocol);
    let (ch, mut events) = signals.interruptible(joining).await?;
    events.ignore_messages();
    let outcome = tokio::select! {
        served = serve(a, &ch, &mut events, json) => served,
        code = signals.next() => Ok(code),
    };
    leave(ch, &mut signals).await;
    outcome
}

async fn serve(
    a: &StatePutArgs,
    ch: &Channel,
    events: &mut Events,
    json: bool,
) -> Result<u8, Failure> {
    let mut completed = 0;
    let mut transfers: JoinSet<(String, Result<u64, String>)> = JoinSet::new();
    while a.count.is_none_or(|n| completed < n) {
        let ev = tokio::select! {
            ev = events.next() => ev,
            Some(done) = transfers.join_next() => {
                let Ok((to, done)) = done else { continue };
                match done {
                    Ok(bytes) => {
                        completed += 1;
                        print_sent(&to, bytes, json);
                    }
                    Err(why) => anstream::eprintln!("warning: state transfer to {to} failed: {why}"),
                }
                continue;
            }
        };
        match ev {
            Some(Event::StateRequested(r)) => {
                let to = output::member(ch, r.requester());
                let file = a.file.clone();
                transfers.spawn(async move { (to, provide(&file, r).await) });
            }
            Some(Event::View(v)) => {
                output::await_names(ch, &v).await;
                if json {
                    output::object("view", output::view_json(ch, &v));
                } else {
                    anstream::eprintln!("** view {}", output::view(ch, &v));
                }
            }
            Some(_) => {}
            None => return Err(Failure::closed(ch, "provide state")),
        }
    }
    Ok(0)
}

/// Streams the file to one requester and returns the number of bytes sent.
async fn provide(file: &Path, r: StateResponder) -> Result<u64, String> {
    let mut opened = match tokio::fs::File::open(file).await {
        Ok(opened) => opened,
        Err(e) => {
            r.refuse("cannot read the state file");
            return Err(format!("cannot read {}: {e}", file.display()));
        }
    };
    let mut writer = r.stream();
    loop {
        let mut chunk = BytesMut::with_capacity(CHUNK_SIZE);
        match opened.read_buf(&mut chunk).await {
            Ok(0) => break,
            Ok(_) => writer.write(chunk.freeze()).await.map_err(|e| e.to_string())?,
            Err(e) => {
                writer.refuse("cannot read the state file");
                return Err(format!("cannot read {}: {e}", file.display()));
            }
        }
    }
    let bytes = writer.bytes();
    writer.finish().await.map_err(|e| e.to_string())?;
    Ok(bytes)
}

fn print_sent(to: &str, bytes: u64, json: bool) {
    if json {
        output::object("state", json!({"to": to, "bytes": bytes}));
    } else {
        output::line(&format!("sent {bytes} bytes of state to {to}"));
    }
}
