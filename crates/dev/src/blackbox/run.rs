//! One run: forms a group, injects faults under load, lets the group recover and checks it.

use crate::blackbox::check::{Report, Rule, confirmation};
use crate::blackbox::cluster::Cluster;
use crate::blackbox::history::MemberLog;
use crate::blackbox::member::Command;
use crate::blackbox::network::{HOSTS, Network, NetworkKind};
use crate::blackbox::scenario::{MAJORITY, Scenario, VOTERS};
use crate::blackbox::{check, record};
use anyhow::{Result, ensure};
use fastrand::Rng;
use rustix::process::Signal;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

/// The deadline for each step of the recovery. Only a failing run waits this long.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Pauses and partitions of this length, in milliseconds, end before any member is excluded.
const SHORT_FAULT_MS: Range<u64> = 200..1500;

/// Pauses and partitions of this length, in milliseconds, usually cause an exclusion and a merge.
const LONG_FAULT_MS: Range<u64> = 3500..6000;

/// The rate of the links during [`Fault::FlappingLink`], in Mbit/s.
const SLOW_LINK_RATE: u32 = 20;

/// How many times a flapping link recovers and fails again.
const FLAPS: usize = 2;

/// How many times the final calls are made, if their failures have a legitimate cause.
const CONFIRM_ATTEMPTS: usize = 3;

#[derive(Clone, Debug)]
enum Fault {
    Kill,
    /// Kills most or all of the voters at once. They restart from their data directories.
    KillMajority,
    Leave,
    SlowReader,
    Pause(Range<u64>),
    Partition(Range<u64>),
    /// Saturates slow links, and partitions the group again just after each merge.
    FlappingLink,
}

/// The faults that every kind of network supports.
const FAULTS: [Fault; 8] = [
    Fault::Kill,
    Fault::KillMajority,
    Fault::Leave,
    Fault::SlowReader,
    Fault::Pause(SHORT_FAULT_MS),
    Fault::Pause(LONG_FAULT_MS),
    Fault::Partition(SHORT_FAULT_MS),
    Fault::Partition(LONG_FAULT_MS),
];

/// Runs `scenario`, writes its history to `dir` and checks it.
pub(crate) fn run(scenario: &Scenario, network: NetworkKind, dir: &Path) -> Result<Report> {
    std::fs::create_dir_all(dir)?;
    let mut rng = Rng::with_seed(scenario.seed);
    let loss_percent = rng.u8(..=3);
    let credits = rng.bool().then_some(1_000_000).filter(|_| scenario.has_tail_repair());
    let mut run = Run {
        cluster: Cluster::new(*scenario, Network::create(network, loss_percent)?, credits, dir),
        rng,
        // The log of injected faults, `faults.log`.
        fault_log: File::create(dir.join("faults.log"))?,
        problems: Vec::new(),
    };
    run.log_step(&format!(
        "{scenario} --network {network}: {loss_percent} % loss, credits {credits:?}"
    ))?;

    run.form_group()?;
    for _ in 0..scenario.rounds {
        let mut faults = FAULTS.to_vec();
        if network == NetworkKind::Namespaces {
            faults.push(Fault::FlappingLink);
        }
        run.rng.shuffle(&mut faults);
        faults.into_iter().try_for_each(|fault| run.inject(fault))?;
    }
    run.recover()?;
    run.problems.extend(run.cluster.failures()?);
    run.cluster.shut_down()?;

    let mut report = check::check(&run.cluster.history);
    report.expect(Rule::Recovery, run.problems.is_empty(), || run.problems.join("; "));
    Ok(report)
}

struct Run {
    cluster: Cluster,
    rng: Rng,
    fault_log: File,
    /// Violations of [`Rule::Recovery`].
    problems: Vec<String>,
}

impl Run {
    fn form_group(&mut self) -> Result<()> {
        for host in 0..HOSTS {
            self.start(host)?;
            let joined = |cluster: &Cluster| !cluster.member(host).views.is_empty();
            self.cluster.wait_until(STEP_TIMEOUT, |c| joined(c) || c.has_exited(host))?;
            ensure!(
                joined(&self.cluster),
                "cannot form the group, because a member failed to join: {:?}",
                self.cluster.failures()?
            );
        }
        let is_ready = |member: &MemberLog| member.coordination.has_been_ready();
        self.expect("the store to be founded", |cluster| cluster.live().all(is_ready))?;
        self.sleep(500..1000);
        Ok(())
    }

    fn inject(&mut self, fault: Fault) -> Result<()> {
        let host = self.pick_victim()?;
        let other = (host + self.rng.usize(1..HOSTS)) % HOSTS;
        let names = [host, other].map(|host| self.cluster.member(host).name.clone());
        let [name, other_name] = &names;
        match fault {
            Fault::Kill => {
                // Blocks one link first, so that one survivor misses the last messages of the
                // killed member.
                self.log_step(&format!("block the link between {name} and {other_name}"))?;
                self.cluster.set_blocked_links(|a, b| (a, b) == (host, other))?;
                self.sleep(0..400);
                self.log_step(&format!("kill {name}"))?;
                self.cluster.kill(host)?;
                self.cluster.set_blocked_links(|_, _| false)?;
                self.sleep(0..1000);
                self.start(host)?;
            }
            Fault::KillMajority => {
                let scenario = self.cluster.history.scenario;
                let hosts = (0..HOSTS).map(|offset| (host + offset) % HOSTS);
                let count = self.rng.usize(MAJORITY..=VOTERS);
                let voters: Vec<_> = hosts.filter(|h| scenario.is_voter(*h)).take(count).collect();
                for &voter in &voters {
                    self.log_step(&format!("kill {}", self.cluster.member(voter).name))?;
                    self.cluster.kill(voter)?;
                }
                voters.into_iter().try_for_each(|voter| self.start(voter))?;
            }
            Fault::Leave => {
                self.log_step(&format!("close {name}"))?;
                self.cluster.send_command(host, &Command::Close)?;
                self.expect(&format!("{name} to close"), |cluster| cluster.has_exited(host))?;
                self.cluster.kill(host)?;
                self.start(host)?;
            }
            Fault::SlowReader => {
                self.log_step(&format!("slow down the reader of {name}"))?;
                let delay = Duration::from_millis(self.rng.u64(3..30));
                self.cluster.send_command(host, &Command::ReadDelay(delay))?;
                self.sleep(1000..2500);
                self.cluster.send_command(host, &Command::ReadDelay(Duration::ZERO))?;
            }
            Fault::Pause(millis) => {
                self.log_step(&format!("pause {name}"))?;
                self.cluster.signal(host, Signal::STOP)?;
                self.sleep(millis);
                self.cluster.signal(host, Signal::CONT)?;
            }
            Fault::Partition(millis) => {
                let side = &[host, other][..self.rng.usize(1..=2)];
                self.log_step(&format!("partition {:?} from the others", &names[..side.len()]))?;
                self.cluster.set_blocked_links(|a, b| side.contains(&a) && !side.contains(&b))?;
                self.sleep(millis);
                self.cluster.set_blocked_links(|_, _| false)?;
            }
            Fault::FlappingLink => {
                self.log_step(&format!("flap a slow link between {names:?} and the others"))?;
                self.cluster.network.set_rate(Some(SLOW_LINK_RATE))?;
                self.send_command_to_all(&Command::BulkLoad(true))?;
                self.flap([host, other])?;
                self.send_command_to_all(&Command::BulkLoad(false))?;
                self.cluster.network.set_rate(None)?;
            }
        }
        self.log_step("end of the fault")?;
        // Some faults hit a group that is still recovering from the previous one.
        if self.rng.f64() < 0.7 {
            self.cluster.wait_until(Duration::from_secs(5), |cluster| cluster.has_converged())?;
        }
        self.sleep(0..1000);
        Ok(())
    }

    /// Separates `half` from the other hosts, and does so again after each of [`FLAPS`] merges,
    /// while the queues are still full.
    fn flap(&mut self, half: [usize; HOSTS / 2]) -> Result<()> {
        self.split_and_heal(half)?;
        for _ in 0..FLAPS {
            // The other members may not have installed the merged view when the link fails.
            let host = self.rng.usize(..HOSTS);
            if !self.expect("a merge over slow links", |c| spans_halves(c.member(host)))? {
                break;
            }
            self.sleep(0..200);
            self.split_and_heal(half)?;
        }
        Ok(())
    }

    /// Separates `half` from the other hosts until each side has excluded the other and has built
    /// up a backlog of its own.
    fn split_and_heal(&mut self, half: [usize; HOSTS / 2]) -> Result<()> {
        self.log_step("the link fails")?;
        self.cluster.set_blocked_links(|a, b| half.contains(&a) && !half.contains(&b))?;
        self.expect("the halves to exclude each other", |c| !c.live().any(spans_halves))?;
        self.sleep(1000..2000);
        self.log_step("the link recovers")?;
        self.cluster.set_blocked_links(|_, _| false)
    }

    /// Picks a random host, with a bias towards the coordinator, which is also the sequencer.
    fn pick_victim(&mut self) -> Result<usize> {
        let (host, prefer_coordinator) = (self.rng.usize(..HOSTS), self.rng.f64() < 0.3);
        self.cluster.read_logs()?;
        let coordinator = self.cluster.member(host).views.last().map(|v| v.view.members[0]);
        let is_coordinator = |host: &usize| Some(self.cluster.member(*host).id) == coordinator;
        Ok((0..HOSTS).find(is_coordinator).filter(|_| prefer_coordinator).unwrap_or(host))
    }

    /// Waits for the group to merge, stops the load, and verifies that the group works again.
    /// Random packet loss continues, because all guarantees hold despite it.
    fn recover(&mut self) -> Result<()> {
        if !self.expect("one view of all members", |cluster| cluster.has_converged())? {
            return Ok(());
        }
        let converged = record::now();
        self.sleep(500..1000);
        self.expect("every member to use a lock, the counter and the map", |cluster| {
            cluster.live().all(|member| member.coordination.has_succeeded_since(converged))
        })?;
        self.log_step("stop the load")?;
        self.send_command_to_all(&Command::StopLoad)?;
        if !self.expect("all calls to return", |cluster| cluster.live().all(|m| m.idle))? {
            return Ok(());
        }
        // The last messages must arrive without the help of later traffic.
        self.cluster.mark_survivors();
        self.wait_for_deliveries()?;
        self.confirm()?;
        self.wait_for_deliveries()
    }

    /// Requires a synchronous multicast and a flush to succeed at every member.
    fn confirm(&mut self) -> Result<()> {
        // An overloaded machine can still exclude a member, which fails these calls legitimately.
        for attempt in 1..=CONFIRM_ATTEMPTS {
            if !self.expect("one view of all members", |cluster| cluster.has_converged())? {
                break;
            }
            let views = |cluster: &Cluster| cluster.live().map(|m| m.views.len()).sum::<usize>();
            let views_before = views(&self.cluster);
            let calls_before: Vec<usize> = self.cluster.live().map(|m| m.calls.len()).collect();
            self.log_step("confirm")?;
            self.send_command_to_all(&Command::Confirm)?;
            let returned = |cluster: &mut Cluster| {
                cluster.live().zip(&calls_before).all(|(m, calls)| m.idle && m.calls.len() > *calls)
            };
            if !self.expect("the final calls to return", returned)? {
                break;
            }
            let failed: Vec<&MemberLog> =
                self.cluster.live().filter(|m| !confirmation::succeeded(m)).collect();
            if failed.is_empty() {
                break;
            }
            // The first synchronous multicast after a lost sequencer tail reports that loss, once.
            let history = &self.cluster.history;
            let is_loss_report = attempt == 1
                && failed.iter().all(|m| confirmation::only_reports_lost_tail(history, m));
            let is_explained = is_loss_report || views(&self.cluster) != views_before;
            if !is_explained || attempt == CONFIRM_ATTEMPTS {
                let failed: Vec<&str> = failed.iter().map(|m| m.name.as_str()).collect();
                self.problems.push(format!("the final send or flush failed at {failed:?}"));
                break;
            }
        }
        Ok(())
    }

    /// Waits until no message is outstanding. The final check reports those that remain.
    fn wait_for_deliveries(&mut self) -> Result<()> {
        self.cluster
            .wait_until(STEP_TIMEOUT / 3, |cluster| !check::has_losses(&cluster.history))?;
        Ok(())
    }

    fn start(&mut self, host: usize) -> Result<()> {
        self.cluster.start(host, self.rng.u64(..))?;
        self.log_step(&format!("start {}", self.cluster.member(host).name))
    }

    fn send_command_to_all(&mut self, command: &Command) -> Result<()> {
        (0..HOSTS).try_for_each(|host| self.cluster.send_command(host, command))
    }

    /// Waits for `condition`, and records a problem on timeout.
    fn expect(
        &mut self,
        description: &str,
        condition: impl FnMut(&mut Cluster) -> bool,
    ) -> Result<bool> {
        let holds = self.cluster.wait_until(STEP_TIMEOUT, condition)?;
        if !holds {
            self.problems
                .push(format!("timed out after {STEP_TIMEOUT:?} waiting for {description}"));
        }
        Ok(holds)
    }

    fn sleep(&mut self, millis: Range<u64>) {
        sleep(Duration::from_millis(self.rng.u64(millis)));
    }

    fn log_step(&mut self, text: &str) -> Result<()> {
        Ok(writeln!(self.fault_log, "{:.3} {text}", self.cluster.history.seconds(record::now()))?)
    }
}

/// Returns whether the view of `member` is larger than half of the group.
fn spans_halves(member: &MemberLog) -> bool {
    member.views.last().is_some_and(|last| last.view.members.len() > HOSTS / 2)
}
