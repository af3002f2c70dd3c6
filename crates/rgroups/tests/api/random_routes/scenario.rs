//! One run: forms a group, disturbs it under load, and lets it recover.

use super::app::{App, Shared, TOPICS};
use super::filter::Filter;
use super::history::{History, Kind, Member, NEVER, Settings, Status, Time};
use super::oracles::Report;
use super::subscriber::{Behaviour, Subscriber, serve};
use crate::random_network::Network;
use crate::simulated::{ms, secs, size};
use rgroups::testing::{Host, TestNet};
use rgroups::{Config, SyncOutcome};
use rgroups_core::Rng;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The `inbound_limit` of every member, in bytes.
pub(super) const INBOUND_LIMIT: usize = 1_000_000;

const FOUNDERS: usize = 3;
const ROUNDS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Join,
    Leave,
    Loss,
    Partition,
    Pause,
    Crash,
}

/// Runs the scenario of `seed`. Odd seeds have faults, and multiples of three use total order.
pub(super) fn run(seed: u64) -> (History, Report) {
    TestNet::run(seed, async |net| {
        net.allow_panics();
        let network = Network::of(seed);
        network.prepare(&net);
        let mut rng = Rng::new(seed);
        let settings = Settings {
            network,
            has_faults: seed % 2 == 1,
            drops_messages: seed % 8 == 7,
            total_order: seed.is_multiple_of(3),
            max_credits: rng.between(6_000, 12_000) as usize,
        };
        let shared = Arc::new(Mutex::new(Shared {
            history: History { settings, ..History::default() },
            report: Report::default(),
            rng: rng.fork(),
            channels: BTreeMap::new(),
            sequence: 0,
        }));
        // All hosts exist from the start, so that every TCP member has them as seeds.
        let hosts = (0..FOUNDERS + ROUNDS).map(|index| net.host(&format!("M{index}"))).collect();
        let mut run = Run {
            net,
            hosts,
            settings,
            shared,
            rng,
            apps: Vec::new(),
            tasks: Vec::new(),
            departures: 0,
        };
        for _ in 0..FOUNDERS {
            run.add_member();
            run.settle().await;
        }
        for _ in 0..ROUNDS {
            run.round().await;
        }
        run.finish().await;
        for app in &run.apps {
            app.host.crash();
        }
        let mut shared = run.apps[0].shared();
        shared.channels.clear();
        (std::mem::take(&mut shared.history), std::mem::take(&mut shared.report))
    })
}

/// Returns a stack that excludes a silent member after about 3.5 s and merges within seconds.
fn config(settings: Settings) -> Config {
    let max_credits = settings.max_credits.to_string();
    let frag_size = (settings.max_credits / 5).to_string();
    let mut config = settings.network.preset();
    for (protocol, attribute, value) in [
        ("MFC", "max_credits", max_credits.as_str()),
        ("UFC", "max_credits", max_credits.as_str()),
        ("FRAG2", "frag_size", frag_size.as_str()),
        ("FD_ALL3", "timeout", "2500ms"),
        ("FD_ALL3", "interval", "500ms"),
        ("VERIFY_SUSPECT2", "timeout", "750ms"),
        ("MERGE3", "min_interval", "500ms"),
        ("MERGE3", "max_interval", "1500ms"),
    ] {
        config = config.set(protocol, attribute, value).expect("valid");
    }
    if settings.total_order {
        config = config.with_total_order().expect("valid");
    }
    if settings.drops_messages {
        let mut plan = config.plan().clone();
        plan.protocols.push(Filter::config());
        config = Config::from_plan(plan);
    }
    config
}

/// Joins with a random set of subscriptions.
async fn join(app: App, settings: Settings) {
    use Behaviour::{DropOldest, Dropping, Failing, Hanging, Panicking, Replica, Replying, Slow};
    let builder = app.host.builder_with(config(settings)).inbound_limit(INBOUND_LIMIT);
    let mut builder = serve(&app, settings.network.declare_topics(builder));
    let mut plan = vec![
        (TOPICS[0], Replica),
        (app.pick_topic(), app.pick(&[Slow, DropOldest, Failing, Panicking, Dropping])),
    ];
    if app.below(2) == 0 {
        plan.push((app.pick_topic(), Replying(app.pick_topic())));
    }
    if app.below(3) == 0 {
        plan.push((app.pick_topic(), Hanging));
    }
    let mut subscribers = Vec::new();
    for (topic, behaviour) in plan {
        let prefix = if behaviour == Replica { None } else { app.pick_prefix(topic) };
        let subscription = match prefix {
            Some(prefix) => builder.subscribe_prefix(prefix),
            None => builder.subscribe(topic),
        };
        subscribers.push(Subscriber::new(&app, topic, behaviour, subscription));
    }
    let channel = match builder.join("test").await {
        Ok(channel) => channel,
        Err(error) => return app.expect("join-succeeds", app.is_after_fault(), error),
    };
    app.shared().history.members[app.index].address = Some(channel.address());
    app.shared().channels.insert(app.index, channel);
    app.set_status(Status::Running);
    for subscriber in subscribers {
        app.host.spawn(subscriber.supervise());
    }
    while app.is_running() && !has_state(&app) {
        sleep(ms(50)).await;
    }
}

fn has_state(app: &App) -> bool {
    let shared = app.shared();
    shared.history.readers.iter().any(|reader| reader.member == app.index && reader.state.is_some())
}

async fn leave(app: App) {
    let began = app.now();
    let result = app.channel().shutdown(secs(30)).await;
    if result.is_ok() {
        app.count("graceful leave");
        app.set_status(Status::Left);
        check_drain(&app, began);
    }
    app.expect("leave-succeeds", result.is_ok() || app.is_after_fault(), result);
}

/// Requires that the subscriptions have finished the messages that they had read by `began`.
fn check_drain(app: &App, began: Time) {
    let Shared { history, report, .. } = &mut *app.shared();
    for reader in history.readers.iter().filter(|reader| reader.member == app.index) {
        // The other behaviours also end messages without consuming them.
        if !["Slow", "Replying"].iter().any(|name| reader.description.starts_with(name)) {
            continue;
        }
        for (_, id) in reader.reads.iter().filter(|(time, _)| *time < began) {
            report.expect("drain", reader.consumed.contains_key(id), || {
                format!("{reader} was still handling {} after the shutdown", history.messages[*id])
            });
        }
    }
}

struct Run {
    net: TestNet,
    hosts: Vec<Host>,
    settings: Settings,
    shared: Arc<Mutex<Shared>>,
    rng: Rng,
    apps: Vec<App>,
    /// The tasks that must end, each with a description.
    tasks: Vec<(String, JoinHandle<Option<()>>)>,
    departures: usize,
}

impl Run {
    fn running(&self) -> Vec<App> {
        self.apps.iter().filter(|app| app.is_running()).cloned().collect()
    }

    fn pick_member(&mut self) -> App {
        let running = self.running();
        self.rng.pick(&running).expect("a member is running").clone()
    }

    fn spawn(&mut self, app: &App, name: &str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push((format!("M{}'s {name}", app.index), app.host.spawn(task)));
    }

    fn add_member(&mut self) -> App {
        let index = self.apps.len();
        let host = self.hosts[index].clone();
        let app = App { net: self.net.clone(), host, index, shared: Arc::clone(&self.shared) };
        app.shared().history.members.push(Member::default());
        self.spawn(&app, "join or fetch_state", join(app.clone(), self.settings));
        self.apps.push(app.clone());
        app
    }

    async fn round(&mut self) {
        for app in self.running() {
            self.spawn(&app, "load", app.clone().produce());
        }
        sleep(ms(self.rng.below(60))).await;
        self.step().await;
        // Otherwise the next round hits a group that is still recovering.
        if self.rng.chance(0.5) {
            self.settle().await;
        } else if self.settings.has_faults {
            let duration = ms(self.rng.below(3_000));
            self.trickle(duration).await;
        }
    }

    async fn step(&mut self) {
        let mut steps = vec![Step::Join, Step::Leave];
        let mut duration = ms(self.rng.below(100));
        if self.settings.has_faults {
            steps.extend([Step::Loss, Step::Partition, Step::Partition, Step::Pause, Step::Crash]);
            duration = ms(self.rng.below(7_000));
        }
        // One founder stays, so that a state always exists.
        if self.departures == FOUNDERS - 1 {
            steps.retain(|step| !matches!(step, Step::Leave | Step::Crash));
        }
        let step = *self.rng.pick(&steps).expect("not empty");
        let app = if step == Step::Join { self.add_member() } else { self.pick_member() };
        let now = app.now();
        app.shared().history.steps.push(format!("{now:?}: {step:?} M{}, {duration:?}", app.index));
        if !matches!(step, Step::Join | Step::Leave) {
            app.shared().history.first_fault.get_or_insert(now);
        }
        match step {
            Step::Join => {}
            Step::Leave => {
                self.departures += 1;
                app.set_status(Status::Leaving);
                // A few lost packets are not a fault: they must not make the leave look like one.
                self.net.set_loss(0.2);
                duration = duration.clamp(ms(300), ms(500));
                self.spawn(&app, "shutdown", leave(app.clone()));
            }
            Step::Loss => self.net.set_loss(0.15),
            Step::Partition => {
                let others = self.apps.iter().filter(|other| other.index != app.index);
                self.net.partition([&app.host], others.map(|other| &other.host));
            }
            Step::Pause => app.host.pause(duration),
            Step::Crash => {
                self.departures += 1;
                app.set_status(Status::Crashed);
                app.host.crash();
            }
        }
        self.trickle(duration).await;
        self.net.heal();
        self.net.set_loss(0.0);
    }

    /// Publishes a small message now and then, so that every phase of a fault has some.
    async fn trickle(&mut self, duration: Duration) {
        let end = self.net.elapsed() + duration;
        while self.net.elapsed() < end {
            let app = self.pick_member();
            self.spawn(&app.clone(), "publish", async move {
                app.publish(&app.channel(), app.pick_topic(), Kind::Publish, 20).await;
            });
            sleep(ms(600).min(end - self.net.elapsed())).await;
        }
    }

    fn has_converged(&self) -> bool {
        let channels: Vec<_> = self.running().iter().map(App::channel).collect();
        channels.iter().all(|channel| {
            size(channel) == channels.len() && channel.view().id() == channels[0].view().id()
        })
    }

    /// Waits until all tasks have ended and the running members have one view.
    async fn settle(&mut self) {
        let deadline = self.net.elapsed() + secs(120);
        while !(self.tasks.iter().all(|(_, task)| task.is_finished()) && self.has_converged()) {
            if self.net.elapsed() > deadline {
                let evidence = self.describe_stall();
                self.apps[0].shared().report.expect("no-deadlock", false, || evidence);
                self.tasks.clear();
                return;
            }
            sleep(ms(100)).await;
        }
        for (name, task) in std::mem::take(&mut self.tasks) {
            let result = task.await;
            self.apps[0].shared().report.expect("no-panic", result.is_ok(), || name);
        }
    }

    fn describe_stall(&self) -> String {
        let pending = self.tasks.iter().filter(|(_, task)| !task.is_finished());
        let pending: Vec<_> = pending.map(|(name, _)| name).collect();
        let mut lines = vec![format!("at {:?}, waiting for {pending:?}", self.net.elapsed())];
        for app in self.running() {
            let channel = app.channel();
            let view = channel.describe(&channel.view());
            lines.push(format!("M{}: {view}, {:?}", app.index, channel.gauges()));
            let shared = app.shared();
            let own = shared.history.messages.iter().filter(|m| m.sender == app.index);
            let blocked = own.filter(|m| m.accepted == NEVER && !m.is_refused);
            lines.extend(blocked.map(|message| format!("  not accepted: {message}")));
        }
        lines.join("\n    ")
    }

    /// Requires that the group works again, and that every reader catches up.
    async fn finish(&mut self) {
        self.settle().await;
        if self.settings.has_faults {
            // A suspicion from the last fault can still exclude a member.
            self.trickle(secs(4)).await;
            self.settle().await;
        }
        let app = self.pick_member();
        let channel = app.channel();
        app.flush(&channel).await;
        // A flush does not cover unicast calls, whose handlers may still publish.
        sleep(secs(3)).await;
        // The next flush awaits the requests and the second their replies. Both may report failures.
        let mut outcome = None;
        for _ in 0..3 {
            outcome = app.flush(&channel).await;
        }
        if !outcome.as_ref().is_some_and(SyncOutcome::is_success) {
            let evidence = format!("{outcome:?} {}", self.describe_stall());
            app.shared().report.expect("final-flush", false, || evidence);
        }
        // A flush does not cover unicast calls.
        sleep(secs(3)).await;
        for app in self.running() {
            let gauges = app.channel().gauges();
            app.expect("drained", gauges.unconsumed_bytes == 0, gauges);
        }
        // A broken invariant panics, which would hide the report of an earlier violation.
        if app.shared().report.violations.is_empty() {
            // With the minute of the check, this covers two rounds of STABLE.
            sleep(secs(140)).await;
            self.net.check_at_rest().await;
        }
    }
}
