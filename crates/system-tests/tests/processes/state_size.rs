//! Transfers a large state between processes, to test memory usage and the loss of the provider
//! during the transfer. The default size is 100 MB; `RGROUPS_FULL_SIZE=1` selects 2 GB.

#![cfg(target_os = "linux")]

use crate::RGROUPS;
use rgroups_test_support::{CommandOutput, Net, Proc, TIMEOUT, is_full_size};
use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Maximum growth of a process's memory during the transfer, in bytes.
const MAX_MEMORY_GROWTH: u64 = 64_000_000;
/// Bytes that may remain in intermediate buffers until more data follows.
const BUFFERED: u64 = 2_000_000;

fn size() -> u64 {
    if is_full_size() { 2_000_000_000 } else { 100_000_000 }
}

/// Returns a transfer timeout that allows for a busy machine.
fn transfer_timeout() -> Duration {
    Duration::from_secs(90 + size() / 4_000_000)
}

/// A temporary directory that is removed when dropped.
struct Dir(PathBuf);

impl Dir {
    fn new(name: &str) -> Dir {
        let dir = std::env::temp_dir().join(format!("rgroups-size-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("created");
        Dir(dir)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Writes a state file in which each 8-byte word encodes its index and `provider`.
fn write(file: &Path, provider: u64) {
    write_part(File::create(file).expect("created"), provider, size());
}

fn write_part(mut to: File, provider: u64, bytes: u64) {
    // Without optimization, this loop avoids the calls per word of an iterator and a `BufWriter`.
    const WORDS: usize = 8192;
    let mut block = [[0; 8]; WORDS];
    let (mut index, end) = (0, bytes / 8);
    while index < end {
        let mut filled = 0;
        while filled < WORDS && index < end {
            block[filled] = (index ^ provider << 56).to_be_bytes();
            filled += 1;
            index += 1;
        }
        to.write_all(block[..filled].as_flattened()).expect("written");
    }
}

fn same_contents(a: &Path, b: &Path) -> bool {
    let open =
        |p: &Path| BufReader::with_capacity(1 << 20, File::open(p).expect("the file exists"));
    let (mut a, mut b) = (open(a), open(b));
    let (mut x, mut y) = (vec![0u8; 1 << 20], vec![0u8; 1 << 20]);
    loop {
        let n = a.read(&mut x).expect("readable");
        if n == 0 {
            return b.read(&mut y).expect("readable") == 0;
        }
        if b.read_exact(&mut y[..n]).is_err() || x[..n] != y[..n] {
            return false;
        }
    }
}

/// Returns the anonymous resident memory of a process, in bytes.
fn memory(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|l| l.starts_with("RssAnon:"))?;
    Some(line.split_whitespace().nth(1)?.parse::<u64>().ok()? * 1024)
}

/// Samples the memory of a process to find its peak.
struct MemorySampler {
    stop: Arc<AtomicBool>,
    thread: thread::JoinHandle<u64>,
}

impl MemorySampler {
    fn new(pid: u32) -> MemorySampler {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let mut peak = 0;
            while !stopped.load(Ordering::Acquire) {
                peak = peak.max(memory(pid).unwrap_or(0));
                thread::sleep(Duration::from_millis(5));
            }
            peak
        });
        MemorySampler { stop, thread }
    }

    fn peak(self) -> u64 {
        self.stop.store(true, Ordering::Release);
        self.thread.join().expect("the sampler does not panic")
    }
}

fn path(p: &Path) -> &str {
    p.to_str().expect("a name in ASCII")
}

/// Starts a provider of the state in `file`, and waits for the view of the members `all`.
fn put(net: &Net, protocol: &str, name: &str, file: &Path, all: &[&str]) -> Proc {
    let more = [path(file), "--protocol", protocol];
    let mut put = net.start_subcommand(&["state", "put"], name, &more);
    put.view(TIMEOUT, all);
    put
}

/// Starts member C, which fetches the state into `file`.
fn get(net: &Net, protocol: &str, file: &Path) -> Proc {
    let within = format!("{}s", transfer_timeout().as_secs());
    let more = [path(file), "--protocol", protocol, "--timeout", &within];
    net.start_subcommand(&["state", "get"], "C", &more)
}

fn assert_received_from(ended: &CommandOutput, from: &str) {
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let reported = ended.object("state");
    assert_eq!((&reported["from"], &reported["bytes"]), (&from.into(), &(size() / 8 * 8).into()));
}

fn needs_little_memory(protocol: &str) {
    let (net, dir) = (Net::tcp(RGROUPS), Dir::new(&format!("memory-{protocol}")));
    let (original, fetched) = (dir.file("given"), dir.file("fetched"));
    write(&original, 1);
    let source = dir.file("source");
    let mut open = pipe(&source);
    let a = put(&net, protocol, "A", &source, &["A"]);
    let before = memory(a.id()).expect("the process is running");
    let at_a = MemorySampler::new(a.id());
    let mut c = get(&net, protocol, &fetched);
    let began = c.find(TIMEOUT, |v| v["type"] == "state_begins").0;
    let before_c = memory(c.id()).expect("the process is running");
    let at_c = MemorySampler::new(c.id());
    // Write the state into the provider's FIFO only now, so that C cannot finish the transfer
    // before memory sampling starts.
    let mut state = File::open(&original).expect("the file exists");
    thread::spawn(move || std::io::copy(&mut state, &mut open));
    let ended = c.wait(transfer_timeout());
    let took = began.elapsed();
    let more = [at_a.peak().saturating_sub(before), at_c.peak().saturating_sub(before_c)];
    assert_received_from(&ended, "A");
    assert!(same_contents(&original, &fetched), "the received state differs");
    let rate = size() as f64 / took.as_secs_f64() / 1e6;
    let reported = ended.objects().iter().filter(|o| o["type"] == "progress").count();
    println!(
        "{protocol}: {} bytes in {took:.1?} ({rate:.0} MB/s, {reported} progress reports); \
         memory growth: provider {} kB, requester {} kB",
        size(),
        more[0] / 1000,
        more[1] / 1000
    );
    assert!(
        more.iter().all(|m| *m < MAX_MEMORY_GROWTH),
        "{protocol}: {more:?} bytes more than before"
    );
}

#[test]
fn chunked_state_needs_little_memory() {
    needs_little_memory("STATE");
}

#[test]
fn socket_state_needs_little_memory() {
    needs_little_memory("STATE_SOCK");
}

/// Creates a FIFO and opens it for reading and writing, so that a reader sees no EOF while the
/// handle is open.
fn pipe(at: &Path) -> File {
    let made = std::process::Command::new("mkfifo").arg(at).status();
    assert!(made.is_ok_and(|s| s.success()), "mkfifo");
    File::options().read(true).write(true).open(at).expect("created")
}

/// Kills provider A once `percent` of its state has arrived; B then provides its own state. A reads
/// from a FIFO that never receives the end of the state, so it cannot finish before the kill.
fn kill_provider_during_transfer(protocol: &str, percent: u64) {
    let (net, dir) = (Net::tcp(RGROUPS), Dir::new(&format!("killed-{protocol}-{percent}")));
    let (first, second) = (dir.file("first"), dir.file("second"));
    let _open = pipe(&first);
    let source = File::options().write(true).open(&first).expect("the file exists");
    let fed = thread::spawn(move || write_part(source, 1, size() / 100 * percent + BUFFERED));
    write(&second, 2);
    let mut a = put(&net, protocol, "A", &first, &["A"]);
    let _b = put(&net, protocol, "B", &second, &["A", "B"]);
    let fetched = dir.file("fetched");
    let c = get(&net, protocol, &fetched);
    let part = dir.file("fetched.part");
    let received = || std::fs::metadata(&part).map_or(0, |m| m.len());
    let deadline = Instant::now() + transfer_timeout();
    while received() < size() / 100 * percent || !fed.is_finished() {
        assert!(Instant::now() < deadline, "only {} bytes received", received());
        thread::sleep(Duration::from_millis(1));
    }
    let had = received();
    a.kill();
    let ended = c.wait(transfer_timeout());
    assert_received_from(&ended, "B");
    assert!(same_contents(&second, &fetched), "the file must equal B's state");
    println!("{protocol}: A was killed at {had} of {} bytes, B provided the state", size());
}

#[test]
fn chunked_state_fails_over_when_provider_is_killed() {
    for percent in [10, 50, 90] {
        kill_provider_during_transfer("STATE", percent);
    }
}

#[test]
fn socket_state_fails_over_when_provider_is_killed() {
    for percent in [10, 50, 90] {
        kill_provider_during_transfer("STATE_SOCK", percent);
    }
}
