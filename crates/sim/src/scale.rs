//! Measures the simulated time and traffic that a large group needs to form, exclude a member and
//! merge.

use crate::cluster::{Cluster, Settings, transport_addresses};
use crate::swarm::node_name;
use crate::traffic::Traffic;
use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Time};
use std::time::Instant;

/// The transport of a measured group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// UDP with IP multicast.
    Udp,
    /// TCP with three initial hosts.
    Tcp,
}

impl std::str::FromStr for TransportKind {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        match s {
            "udp" => Ok(TransportKind::Udp),
            "tcp" => Ok(TransportKind::Tcp),
            other => Err(format!("unknown transport {other:?}; expected udp or tcp")),
        }
    }
}

/// A step of the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// One process starts. Ten seconds later, all others start simultaneously.
    Join,
    /// The group idles for one minute.
    Idle,
    /// A member in the middle of the group crashes.
    Crash,
    /// The network is partitioned into halves, until both have installed their own view.
    Split,
    /// The partition heals.
    Merge,
}

impl Step {
    /// Returns the name used in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Step::Join => "join",
            Step::Idle => "idle for a minute",
            Step::Crash => "one crash",
            Step::Split => "split in halves",
            Step::Merge => "merge",
        }
    }
}

/// The cost of one step.
#[derive(Clone, Debug)]
pub struct StepCost {
    /// The step.
    pub step: Step,
    /// The number of members started for the measurement.
    pub members: usize,
    /// Simulated time until all members installed the expected view, or `None` after a timeout of
    /// ten minutes.
    pub took: Option<Duration>,
    /// Traffic sent during the step.
    pub traffic: Traffic,
    /// The increase of the highest view id during the step.
    pub views: u64,
    /// Wall-clock time spent simulating the step.
    pub real: std::time::Duration,
}

/// Timeout of one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

struct Group {
    cluster: Cluster,
    names: Vec<String>,
    measured: Vec<StepCost>,
}

/// Runs all steps on a group of `members` members. Calls `on_step` after each step.
pub fn measure(
    members: usize,
    medium: TransportKind,
    on_step: &mut dyn FnMut(&StepCost),
) -> Vec<StepCost> {
    let plan = match medium {
        TransportKind::Udp => StackPlan::udp(),
        TransportKind::Tcp => StackPlan::tcp(transport_addresses(members.min(3))),
    };
    let quiet =
        Settings { sampling: None, keep_lines: false, history: false, ..Settings::new(1, plan) };
    let names: Vec<String> = (0..members).map(node_name).collect();
    let mut g = Group { cluster: Cluster::new(quiet), names, measured: Vec::new() };
    let all = members;
    g.step(Step::Join, on_step, |c, names| {
        c.start(&names[0]);
        c.run_for(Duration::from_secs(10));
        names[1..].iter().for_each(|n| c.start(n));
        run_until_timeout(c, |c| are_in_views_of(c, &[all]))
    });
    g.step(Step::Idle, on_step, |c, _| {
        c.run_for(Duration::from_secs(60));
        are_in_views_of(c, &[all])
    });
    g.step(Step::Crash, on_step, |c, names| {
        c.crash(&names[all / 2]);
        run_until_timeout(c, |c| are_in_views_of(c, &[all - 1]))
    });
    let half = all / 2;
    g.step(Step::Split, on_step, |c, names| {
        let (one, other) = names.split_at(half);
        let borrowed = |part: &[String]| -> Vec<String> { part.to_vec() };
        let (one, other) = (borrowed(one), borrowed(other));
        let one: Vec<&str> = one.iter().map(String::as_str).collect();
        let other: Vec<&str> = other.iter().map(String::as_str).collect();
        c.partition(&[&one, &other]);
        run_until_timeout(c, |c| are_in_views_of(c, &[half, all - 1 - half]))
    });
    g.step(Step::Merge, on_step, |c, _| {
        c.heal();
        run_until_timeout(c, |c| are_in_views_of(c, &[all - 1]))
    });
    g.measured
}

impl Group {
    fn step(
        &mut self,
        step: Step,
        on_step: &mut dyn FnMut(&StepCost),
        run: impl FnOnce(&mut Cluster, &[String]) -> bool,
    ) {
        let (began, real) = (self.cluster.now(), Instant::now());
        let highest_view_id = |c: &Cluster| c.views().flatten().map(|v| v.id.id).max().unwrap_or(0);
        let before = highest_view_id(&self.cluster);
        self.cluster.count_traffic();
        let done = run(&mut self.cluster, &self.names);
        let took = self.cluster.now().since(began);
        let m = StepCost {
            step,
            members: self.names.len(),
            took: done.then_some(took),
            traffic: self.cluster.count_traffic(),
            views: highest_view_id(&self.cluster) - before,
            real: real.elapsed(),
        };
        on_step(&m);
        self.measured.push(m);
    }
}

/// Returns whether every running member is in a view of one of these sizes, with one view per entry
/// of `sizes`.
fn are_in_views_of(c: &Cluster, sizes: &[usize]) -> bool {
    let mut ids: Vec<Option<rgroups_core::ViewId>> = vec![None; sizes.len()];
    c.views().all(|v| {
        let Some(v) = v else { return false };
        let fits = |(size, id): (&usize, &mut Option<_>)| {
            v.members.len() == *size && *id.get_or_insert(v.id) == v.id
        };
        sizes.iter().zip(&mut ids).any(fits)
    })
}

fn run_until_timeout(c: &mut Cluster, done: impl Fn(&Cluster) -> bool) -> bool {
    let end: Time = c.now() + STEP_TIMEOUT;
    c.run_until(end.since(c.now()), |c| done(c))
}
