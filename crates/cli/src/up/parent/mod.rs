//! The parent process of `up`: starts members, prints their reports and serves `up-ctl`.

mod page;
mod pausing;

use super::control::{self, Reply, Request, socket_path};
use super::host::{ClusterSpec, MemberHandle};
use super::socket::{self, Accepted, Listener};
use super::{Instruction, Report, ResolvedView};
use crate::args::{StackArgs, Transport, UpArgs};
use crate::failure::Failure;
use crate::signals::Signals;
use crate::{join, output, store_terms};
use rgroups::Config;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// Interval between traffic summaries.
const TRAFFIC_INTERVAL: Duration = Duration::from_secs(2);
/// The number of voters of the store, unless the cluster starts with fewer members.
const VOTERS: u8 = 3;
/// Maximum time for the members to hand over and leave when the cluster stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time to finish pending control replies when the cluster stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time that `partition` and `heal` wait for the new views.
const VIEWS_TIMEOUT: Duration = Duration::from_secs(50);

/// A `partition` or `heal` request that waits until each group has its own view.
struct ViewWaiter {
    since: Instant,
    /// The expected groups; `None` expects all running members in one group.
    groups: Option<Vec<Vec<String>>>,
    reply_tx: oneshot::Sender<Reply>,
}

/// The parent's record of one member.
struct MemberRecord {
    handle: MemberHandle,
    address: Option<SocketAddr>,
    view: Option<ResolvedView>,
    /// Its last reported role in the store.
    role: Option<String>,
    sent: u64,
    delivered: u64,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Joining,
    Member,
    /// Paused until the given time.
    Paused(Instant),
    Leaving,
    Killed,
    Exited,
}

impl State {
    fn name(self) -> &'static str {
        match self {
            State::Joining => "joining",
            State::Member => "member",
            State::Paused(_) => "paused",
            State::Leaving => "leaving",
            State::Killed => "killed",
            State::Exited => "gone",
        }
    }

    fn is_running(self) -> bool {
        matches!(self, State::Joining | State::Member | State::Paused(_) | State::Leaving)
    }
}

struct Parent {
    spec: ClusterSpec,
    members: BTreeMap<String, MemberRecord>,
    reports: mpsc::Sender<(String, Report)>,
    /// The views already printed in text mode.
    printed_views: Vec<String>,
    view_waiter: Option<ViewWaiter>,
    json: bool,
    /// The totals of sent and delivered messages that were last printed.
    printed_traffic: (u64, u64),
}

/// Runs the command.
pub(crate) async fn run(a: &UpArgs, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let listener = listen(&a.control).await?;
    let (reports, mut report_rx) = mpsc::channel(1024);
    let config = join::local_config("up", a.transport, &a.stack)?;
    let transport = match config.transport() {
        Some("UDP") => Some(Transport::Udp),
        // Multicast discovery needs no hosts.
        Some("TCP") if !config.protocols().contains(&"TCPPING") => None,
        Some("TCP") => Some(Transport::Tcp),
        Some(_) | None => Some(Transport::Inproc),
    };
    let hosts = if transport == Some(Transport::Tcp) { tcp_hosts(a, &config) } else { Vec::new() };
    let timers = shortened_timers(&config, &a.stack.define);
    if json {
        output::object("timers", json!({"shortened": timers}));
    } else if !timers.is_empty() {
        output::line(&format!(
            "timers are shortened, so faults resolve sooner than with the defaults: {}",
            timers.join(" ")
        ));
    }
    let stack =
        StackArgs { define: settings(transport, &timers, &a.stack.define), ..a.stack.clone() };
    let hosts = hosts.into_iter().map(Into::into).collect();
    let (cluster, voters) = (a.cluster.clone(), a.nodes.min(VOTERS).into());
    let spec = ClusterSpec { cluster, transport, hosts, stack, every: a.every, voters };
    let mut p = Parent {
        spec,
        members: BTreeMap::new(),
        reports,
        printed_views: Vec::new(),
        view_waiter: None,
        json,
        printed_traffic: (0, 0),
    };
    let (request_tx, mut request_rx) = mpsc::channel(16);
    let (stop_tx, stop_rx) = oneshot::channel();
    let server = tokio::spawn(accept(listener, request_tx.clone(), stop_rx));
    let outcome = match page::serve(a, &p.spec, request_tx, json).await {
        Ok(()) => p.supervise(a, &mut report_rx, &mut request_rx, &mut signals).await,
        Err(failure) => Err(failure),
    };
    let stopped = p.stop(&mut report_rx, &mut signals).await;
    drop(request_rx);
    drop(stop_tx);
    let _ = server.await;
    let code = outcome?;
    stopped.map(|()| code)
}

/// Returns the `-D` settings that shorten the timers of the stack, so that partitions are detected
/// and healed quickly. An attribute that the user has set with `-D` is left out.
fn shortened_timers(config: &Config, define: &[String]) -> Vec<&'static str> {
    const TIMERS: [&str; 4] = [
        "MERGE3.min_interval=1s",
        "MERGE3.max_interval=2s",
        "FD_ALL3.timeout=4s",
        "FD_ALL3.interval=1s",
    ];
    let protocols = config.protocols();
    let applies = |setting: &&str| {
        let attribute = setting.split('=').next();
        setting.split_once('.').is_some_and(|(protocol, _)| protocols.contains(&protocol))
            && !define.iter().any(|own| own.split('=').next() == attribute)
    };
    TIMERS.into_iter().filter(applies).collect()
}

/// Returns the `-D` settings for the members. The user's settings come last and take precedence.
fn settings(transport: Option<Transport>, timers: &[&str], define: &[String]) -> Vec<String> {
    let local = match transport {
        // The discovery addresses are on loopback, as are the default ones of other commands.
        Some(Transport::Tcp) => Some("TCP.bind_addr=127.0.0.1"),
        // Other commands find the members only if both choose their address by the same rules.
        None | Some(Transport::Udp | Transport::Inproc) => None,
    };
    let own = local.into_iter().chain(timers.iter().copied());
    own.map(str::to_owned).chain(define.iter().cloned()).collect()
}

/// Returns the discovery addresses. Each member takes the first free port from `TCP.bind_port`
/// upwards.
fn tcp_hosts(a: &UpArgs, config: &Config) -> Vec<SocketAddr> {
    let first = config.explain().into_iter().find(|s| s.attribute == "bind_port");
    let first: u16 = first.and_then(|s| s.value.parse().ok()).unwrap_or(7800);
    let ports = (0..u16::from(a.nodes.max(3))).map(|i| first.saturating_add(i));
    ports.map(|p| SocketAddr::from(([127, 0, 0, 1], p))).collect()
}

async fn listen(name: &str) -> Result<Listener, Failure> {
    let path = socket_path(name)?;
    if socket::connect(&path).await.is_ok() {
        return Err(Failure::run(format!(
            "cannot start cluster: one is already up under the name {name:?} (--control)"
        ))
        .hint("stop it with `rgroups up-ctl stop`, or start this one with --control NAME"));
    }
    Listener::bind(&path)
        .map_err(|e| Failure::run(format!("cannot bind control socket {}: {e}", path.display())))
}

/// Serves `up-ctl` until the sender of `stop` is dropped, then finishes the pending replies.
async fn accept(
    mut listener: Listener,
    request_tx: control::Sender,
    mut stop: oneshot::Receiver<()>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(stream) => _ = connections.spawn(serve_connection(stream, request_tx.clone())),
                Err(_) => break,
            },
            _ = connections.join_next(), if !connections.is_empty() => {}
            _ = &mut stop => break,
        }
    }
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, connections.join_all()).await;
}

async fn serve_connection(stream: Accepted, request_tx: control::Sender) {
    let (read, mut write) = tokio::io::split(stream);
    let mut line = String::new();
    if BufReader::new(read).take(1 << 16).read_line(&mut line).await.is_err() {
        return;
    }
    let reply = match serde_json::from_str::<Request>(&line) {
        Ok(request) => control::submit(&request_tx, request).await,
        Err(e) => error_reply(format!("`rgroups up` cannot parse the `up-ctl` request: {e}")),
    };
    if let Ok(text) = serde_json::to_string(&reply) {
        let _ = write.write_all((text + "\n").as_bytes()).await;
    }
}

fn error_reply(text: impl Into<String>) -> Reply {
    Reply { ok: false, text: text.into(), data: Value::Null }
}

fn ok_reply(text: impl Into<String>) -> Reply {
    Reply { ok: true, text: text.into(), data: Value::Null }
}

impl Parent {
    /// Starts the members, then handles reports and control requests until the cluster must stop.
    /// Returns the exit code.
    async fn supervise(
        &mut self,
        a: &UpArgs,
        report_rx: &mut mpsc::Receiver<(String, Report)>,
        request_rx: &mut mpsc::Receiver<(Request, oneshot::Sender<Reply>)>,
        signals: &mut Signals,
    ) -> Result<u8, Failure> {
        // The first member founds the group; the others join one at a time.
        let mut to_start: Vec<String> = (0..a.nodes).rev().map(default_name).collect();
        self.start_next(&mut to_start)?;
        let end = tokio::time::sleep(a.duration.unwrap_or(Duration::from_secs(u32::MAX.into())));
        tokio::pin!(end);
        let mut traffic_timer = tokio::time::interval(TRAFFIC_INTERVAL);
        loop {
            tokio::select! {
                r = report_rx.recv() => if let Some((name, r)) = r {
                    let joined = matches!(r, Report::Joined { .. });
                    if let Report::Failed { reason } = &r {
                        return Err(Failure::join(format!("member {name} could not join: {reason}")));
                    }
                    self.handle_report(&name, r);
                    if joined {
                        self.start_next(&mut to_start)?;
                    }
                },
                q = request_rx.recv() => if let Some((request, reply_tx)) = q {
                    if matches!(request, Request::Stop) {
                        let _ = reply_tx.send(ok_reply("stopping"));
                        return Ok(0);
                    }
                    self.handle_request(request, reply_tx).await;
                },
                _ = traffic_timer.tick() => self.show_traffic(),
                () = self.next_resume() => self.resume(|_, until| until <= Instant::now()),
                () = &mut end => return Ok(0),
                code = signals.next() => return Ok(code),
            }
            self.check_views();
        }
    }

    fn start_next(&mut self, to_start: &mut Vec<String>) -> Result<(), Failure> {
        match to_start.pop() {
            Some(name) => self.start(&name),
            None => Ok(()),
        }
    }

    fn start(&mut self, name: &str) -> Result<(), Failure> {
        let handle = MemberHandle::start(name, &self.spec, self.reports.clone())?;
        let record = MemberRecord {
            handle,
            address: None,
            view: None,
            role: None,
            sent: 0,
            delivered: 0,
            state: State::Joining,
        };
        self.members.insert(name.to_owned(), record);
        Ok(())
    }

    fn handle_report(&mut self, name: &str, r: Report) {
        let json = self.json;
        let Some(m) = self.members.get_mut(name) else { return };
        match r {
            Report::Joined { address, ms } => {
                m.address = address;
                m.state = State::Member;
                let address = address.map_or_else(|| "-".to_owned(), |a| a.to_string());
                if json {
                    let o = json!({"member": name, "address": address, "ms": ms});
                    output::object("joined", o);
                } else {
                    output::line(&format!("  {name}  {address:<16}  joined in {ms} ms"));
                }
            }
            Report::View(v) => {
                m.view = Some(v.clone());
                self.show_view(name, &v);
            }
            Report::Suspected { suspect, by, reason } => {
                let text = format!("{name} excludes {suspect}, suspected by {by}: {reason}");
                let o = json!({"member": name, "suspect": suspect, "by": by, "reason": reason});
                self.print_event("suspected", o, &text);
            }
            Report::Role { role } => {
                m.role = Some(role.clone());
                if role == store_terms::LEADER {
                    let text = format!("{name} leads the store");
                    self.print_event("store_leader", json!({"member": name}), &text);
                }
            }
            Report::Traffic { sent, delivered } => (m.sent, m.delivered) = (sent, delivered),
            Report::Left { clean } => {
                m.state = State::Exited;
                let how =
                    if clean { "left" } else { "left without the coordinator's confirmation" };
                self.print_event(
                    "left",
                    json!({"member": name, "clean": clean}),
                    &format!("{name} {how}"),
                );
            }
            Report::Failed { reason } => {
                m.state = State::Exited;
                self.print_event("failed", json!({"member": name, "reason": reason}), &reason);
            }
            Report::Ended => {
                let already_reported = matches!(m.state, State::Exited | State::Killed);
                m.state = if m.state == State::Killed { State::Killed } else { State::Exited };
                if !already_reported {
                    self.print_event("ended", json!({"member": name}), &format!("{name} ended"));
                }
            }
        }
    }

    fn print_event(&self, kind: &str, fields: Value, text: &str) {
        if self.json {
            output::object(kind, fields);
        } else {
            output::line(&format!("  {text}"));
        }
    }

    /// Prints a view: every installation in JSON mode, but each distinct view only once in text
    /// mode.
    fn show_view(&mut self, name: &str, v: &ResolvedView) {
        if self.json {
            let o = json!({"member": name, "view": v.text, "id": v.id, "members": v.members,
                "merge": v.merge});
            return output::object("view", o);
        }
        if !self.printed_views.contains(&v.text) {
            output::line(&format!("  view {}", v.text));
            self.printed_views.push(v.text.clone());
        }
    }

    fn show_traffic(&mut self) {
        let total = self.members.values().fold((0, 0), |t, m| (t.0 + m.sent, t.1 + m.delivered));
        if total == self.printed_traffic {
            return;
        }
        self.printed_traffic = total;
        let per_member: Vec<String> = self
            .members
            .iter()
            .filter(|(_, m)| m.state == State::Member)
            .map(|(n, m)| format!("{n} {}", m.delivered))
            .collect();
        let (sent, delivered) = total;
        let text = format!("sent {sent}, delivered {delivered} ({})", per_member.join(", "));
        self.print_event("traffic", json!({"sent": sent, "delivered": delivered}), &text);
    }

    async fn handle_request(&mut self, request: Request, reply_tx: oneshot::Sender<Reply>) {
        let reply = match request {
            Request::Kill { member } => self.kill(&member),
            Request::Leave { member } => self.leave(&member).await,
            Request::Pause { member, ms } => self.pause(&member, Duration::from_millis(ms)),
            Request::Slow { member, ms } => self.slow(&member, Duration::from_millis(ms)).await,
            Request::Isolate { member } => {
                let running =
                    self.members.iter().filter(|(n, m)| m.state.is_running() && **n != member);
                let groups = vec![running.map(|(name, _)| name.clone()).collect(), vec![member]];
                return Box::pin(self.handle_request(Request::Partition { groups }, reply_tx))
                    .await;
            }
            Request::Add { member } => self.add(member),
            Request::Status => self.status(),
            Request::Stop => ok_reply("stopping"),
            Request::Partition { groups } => match self.partition(&groups).await {
                Ok(())
                    if self.active_members(Some(&groups.concat())).len()
                        < self.active_members(None).len() =>
                {
                    ok_reply(
                        "blocked the links between the groups; the unlisted members still reach all, so the \
                     views are not predictable",
                    )
                }
                Ok(()) => return self.reply_when_views_match(Some(groups), reply_tx),
                Err(refused) => refused,
            },
            Request::Heal => {
                for m in self.members.values() {
                    m.handle.instruct(Instruction::Block { peers: Vec::new() }).await;
                }
                return self.reply_when_views_match(None, reply_tx);
            }
        };
        let _ = reply_tx.send(reply);
    }

    fn check_running(&self, name: &str) -> Result<(), Reply> {
        match self.members.get(name) {
            Some(m) if m.state.is_running() => Ok(()),
            Some(m) => Err(error_reply(format!(
                "member {name} is not running (state: {})",
                m.state.name()
            ))),
            None => {
                let names: Vec<&str> = self.members.keys().map(String::as_str).collect();
                Err(error_reply(format!(
                    "no member {name:?}; the members are {}",
                    names.join(", ")
                )))
            }
        }
    }

    fn kill(&mut self, name: &str) -> Reply {
        if let Err(r) = self.check_running(name) {
            return r;
        }
        let Some(m) = self.members.get_mut(name) else {
            return error_reply("request failed: no such member");
        };
        match m.handle.kill() {
            Ok(()) => {
                m.state = State::Killed;
                ok_reply(format!("killed {name}"))
            }
            Err(e) => error_reply(e.message()),
        }
    }

    async fn leave(&mut self, name: &str) -> Reply {
        if let Err(r) = self.check_running(name) {
            return r;
        }
        self.resume(|n, _| n == name);
        let Some(m) = self.members.get_mut(name) else {
            return error_reply("request failed: no such member");
        };
        m.state = State::Leaving;
        m.handle.instruct(Instruction::Leave).await;
        ok_reply(format!("{name} is leaving"))
    }

    /// Makes a member read slowly, and up to two others send more than it reads.
    async fn slow(&mut self, name: &str, time: Duration) -> Reply {
        if let Err(r) = self.check_running(name) {
            return r;
        }
        let others = self.members.iter().filter(|(n, m)| m.state == State::Member && *n != name);
        for (_, sender) in others.take(2) {
            sender.handle.instruct(Instruction::Load { time }).await;
        }
        self.members[name].handle.instruct(Instruction::Slow { time }).await;
        ok_reply(format!("{name} reads slowly under load for {time:?}"))
    }

    fn add(&mut self, name: Option<String>) -> Reply {
        let free = (0..=u8::MAX).map(default_name).find(|n| !self.members.contains_key(n));
        let Some(name) = name.or(free) else {
            return error_reply("cannot add a member: all default names are in use");
        };
        if !(1..=64).contains(&name.len())
            || name.starts_with('-')
            || name.contains(char::is_control)
        {
            return error_reply(
                "cannot add the member: a name has 1 to 64 bytes, no control character \
                 and no leading `-`",
            );
        }
        if self.check_running(&name).is_ok() {
            return error_reply(format!("cannot add member {name}: it is already running"));
        }
        match self.start(&name) {
            Ok(()) => ok_reply(format!("{name} is joining")),
            Err(e) => error_reply(e.message()),
        }
    }

    /// Defers the reply until the expected views are installed. If an earlier `partition` or `heal`
    /// request is still waiting, it receives an error reply.
    fn reply_when_views_match(
        &mut self,
        groups: Option<Vec<Vec<String>>>,
        reply_tx: oneshot::Sender<Reply>,
    ) {
        let view_waiter = ViewWaiter { since: Instant::now(), groups, reply_tx };
        if let Some(previous) = self.view_waiter.replace(view_waiter) {
            let _ = previous
                .reply_tx
                .send(error_reply("request superseded by another partition or heal"));
        }
    }

    /// Blocks traffic between the groups. Members in no group stay connected to all others.
    async fn partition(&mut self, groups: &[Vec<String>]) -> Result<(), Reply> {
        control::check_groups(groups).map_err(error_reply)?;
        for name in groups.iter().flatten() {
            self.check_running(name)?;
        }
        for (i, group) in groups.iter().enumerate() {
            let others: Vec<SocketAddr> = groups
                .iter()
                .enumerate()
                .filter(|(j, _)| *j != i)
                .flat_map(|(_, g)| g)
                .filter_map(|n| self.members.get(n)?.address)
                .collect();
            for name in group {
                if let Some(m) = self.members.get(name) {
                    m.handle.instruct(Instruction::Block { peers: others.clone() }).await;
                }
            }
        }
        Ok(())
    }

    fn status(&self) -> Reply {
        let mut text = String::new();
        let mut data = Vec::new();
        for (name, m) in &self.members {
            let view = m.view.as_ref().map_or("-", |v| v.text.as_str());
            let address = m.address.map_or_else(|| "-".into(), |a| a.to_string());
            let state = m.state.name();
            let role = m.role.as_deref().filter(|_| m.state.is_running()).unwrap_or("-");
            text += &format!("{name}  {address:<16}  {state:<8}  {role:<7}  {view}\n");
            data.push(json!({"member": name, "address": address, "state": state, "view": view,
                "role": role, "sent": m.sent, "delivered": m.delivered}));
        }
        Reply { ok: true, text: text.trim_end().to_owned(), data: data.into() }
    }

    /// Replies to a pending `partition` or `heal` once the members of each group share a view of
    /// the group's size, or on timeout.
    fn check_views(&mut self) {
        let Some(view_waiter) = &self.view_waiter else { return };
        let seconds = view_waiter.since.elapsed().as_secs_f64();
        let groups: Vec<Vec<&MemberRecord>> = match &view_waiter.groups {
            Some(groups) => groups.iter().map(|g| self.active_members(Some(g))).collect(),
            None => vec![self.active_members(None)],
        };
        let views: Option<Vec<&ResolvedView>> =
            groups.iter().filter(|g| !g.is_empty()).map(|g| common_view(g)).collect();
        let reply = match views {
            Some(views) if !views.is_empty() => {
                let texts: Vec<&str> = views.iter().map(|v| v.text.as_str()).collect();
                let summary = if views.len() == 1 { "one view" } else { "a view on each side" };
                let text = format!("{summary} after {seconds:.1} s: {}", texts.join(" / "));
                let data = json!({"seconds": seconds, "view": texts[0], "views": texts,
                    "merge": views[0].merge});
                Reply { ok: true, text, data }
            }
            Some(_) | None if seconds > VIEWS_TIMEOUT.as_secs_f64() => error_reply(format!(
                "the expected views were not installed within {seconds:.0} s; see `up-ctl status`, and \
                 stop any member that `up` did not start"
            )),
            Some(_) | None => return,
        };
        if let Some(view_waiter) = self.view_waiter.take() {
            let _ = view_waiter.reply_tx.send(reply);
        }
    }

    /// Returns the active members among `names`, or all active members if `names` is `None`.
    fn active_members(&self, names: Option<&Vec<String>>) -> Vec<&MemberRecord> {
        let wanted = |n: &String| names.is_none_or(|names| names.contains(n));
        let selected = self.members.iter().filter(|(n, m)| m.state == State::Member && wanted(n));
        selected.map(|(_, m)| m).collect()
    }

    /// Makes every member leave. Gives up after a timeout, and exits immediately on another signal.
    async fn stop(
        &mut self,
        report_rx: &mut mpsc::Receiver<(String, Report)>,
        signals: &mut Signals,
    ) -> Result<(), Failure> {
        self.resume(|_, _| true);
        for m in self.members.values().filter(|m| m.state.is_running()) {
            m.handle.instruct(Instruction::Leave).await;
        }
        let deadline = tokio::time::sleep(STOP_TIMEOUT);
        tokio::pin!(deadline);
        while self.members.values().any(|m| m.state.is_running()) {
            tokio::select! {
                r = report_rx.recv() => if let Some((name, r)) = r { self.handle_report(&name, r) },
                () = &mut deadline => {
                    return Err(Failure::run(format!("timed out after {STOP_TIMEOUT:?} waiting for the members to leave")));
                }
                code = signals.next() => std::process::exit(i32::from(code)),
            }
        }
        Ok(())
    }
}

/// Returns the view that all of `members` have installed, if it contains no other member.
fn common_view<'a>(members: &[&'a MemberRecord]) -> Option<&'a ResolvedView> {
    let first = members.first()?.view.as_ref()?;
    let agreed = members.iter().all(|m| m.view.as_ref() == Some(first));
    (agreed && first.members.len() == members.len()).then_some(first)
}

/// Returns A to Z, then AA, AB and so on.
fn default_name(i: u8) -> String {
    let letters = (i / 26).checked_sub(1).into_iter().chain([i % 26]);
    letters.map(|letter| char::from(b'A' + letter)).collect()
}
