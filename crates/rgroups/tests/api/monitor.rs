//! Health, metrics and the reports that observers collect.

use crate::simulated::{join, ms, secs, simulate, size, start, until, voter};
use rgroups::rpc::CallOptions;
use rgroups::{Channel, Config, NotReady, Removal, block_on};
use std::collections::BTreeSet;
use tokio::time::sleep;

async fn not_ready(channel: &Channel) -> Vec<NotReady> {
    channel.monitor().health().await.not_ready().to_vec()
}

/// Returns the value of the only series whose line starts with `rgroups_{prefix}`.
async fn value(channel: &Channel, prefix: &str) -> f64 {
    let text = channel.monitor().metrics().await;
    let lines: Vec<_> =
        text.lines().filter(|l| l.starts_with(&format!("rgroups_{prefix}"))).collect();
    assert_eq!(lines.len(), 1, "{prefix} in {text}");
    lines[0].rsplit(' ').next().and_then(|n| n.parse().ok()).expect("a number")
}

#[test]
fn minority_is_live_but_not_ready() {
    simulate(async |net| {
        let (hosts, [a, _b, c]) = start(&net, voter).await;
        assert_eq!(not_ready(&c).await, []);
        assert_eq!(value(&a, "view_fingerprint").await, value(&c, "view_fingerprint").await);
        net.partition(&hosts[..2], &hosts[2..]);
        sleep(secs(30)).await;
        assert_eq!((not_ready(&a).await, not_ready(&c).await), (vec![], vec![NotReady::NoQuorum]));
        assert!(c.monitor().health().await.is_live());
        assert_eq!(value(&c, "store_available").await, 0.0);
        assert_ne!(value(&a, "view_fingerprint").await, value(&c, "view_fingerprint").await);
    });
}

#[test]
fn coordinator_fingerprint_changes_in_a_split_but_not_in_a_join() {
    simulate(async |net| {
        let (hosts, [a, b]) = start(&net, |builder| builder).await;
        let before = value(&a, "coordinator_fingerprint").await;
        net.host("C").builder().join("test").await.unwrap().close().await.unwrap();
        assert_eq!(value(&b, "coordinator_fingerprint").await, before);
        net.partition(&hosts[..1], &hosts[1..]);
        sleep(secs(60)).await;
        assert_ne!(value(&b, "coordinator_fingerprint").await, before);
    });
}

#[test]
fn stalled_and_stopped_members_are_not_live() {
    simulate(async |net| {
        let ([host], [a]) = start(&net, |builder| builder).await;
        host.pause(secs(3));
        assert_eq!(not_ready(&a).await, [NotReady::Unresponsive]);
        assert_eq!(value(&a, "live").await, 1.0);
        a.clone().close().await.unwrap();
        assert!(!a.monitor().health().await.is_live());
        assert_eq!(value(&a, "live").await, 0.0);
    });
}

#[test]
fn member_is_not_ready_while_it_fetches_state_or_drains() {
    simulate(async |net| {
        let slow = async |_, args| {
            sleep(secs(2)).await;
            Ok(args)
        };
        let (a, _unread) =
            net.host("A").builder().serve_bytes("slow", slow).connect("test").await.unwrap();
        let joining = net.host("B").builder().connect_with_state_stream("test", secs(5));
        let (b, _events, mut state) = joining.await.unwrap();
        assert_eq!(not_ready(&b).await, [NotReady::AwaitingState]);
        assert!(state.next().await.is_err(), "A does not read the request");
        assert_eq!(not_ready(&b).await, []);

        let call = b.call_bytes(a.address(), "slow", "", CallOptions::default());
        let after = |delay| async move { sleep(ms(delay)).await };
        let shutdown = async { (after(100).await, a.shutdown(secs(10)).await) };
        let probe = async { (after(200).await, not_ready(&a).await).1 };
        assert_eq!(tokio::join!(call, shutdown, probe).2, [NotReady::ShuttingDown]);
    });
}

#[test]
fn label_sets_are_bounded_and_escaped() {
    simulate(async |net| {
        let a = join(net.host("A").builder()).await;
        let monitor = a.monitor();
        let twin = || join(net.host("B").builder().name("x\"\n}"));
        let twins = [twin().await, twin().await];
        for i in 0..200 {
            let _ = a.call_bytes(a.address(), &format!("m{i}"), "", CallOptions::default()).await;
        }
        let count = async |name: &str| {
            monitor.metrics().await.lines().filter(|l| l.starts_with(name)).count()
        };
        assert_eq!(count("rgroups_rpc_seconds_count").await, 65);
        assert_eq!(value(&a, "rpc_seconds_count{method=\"other\"").await, 136.0);
        assert_eq!(count("rgroups_blocked_by").await, 3);
        assert_eq!(count("}").await, 0);
        drop(twins);
        until(|| size(&a) == 1).await;
        assert_eq!(count("rgroups_blocked_by").await, 1);
    });
}

#[test]
fn reference_lists_every_metric() {
    simulate(async |net| {
        let (_hosts, [a, _b]) = start(&net, |builder| voter(builder).data_dir("store")).await;
        let monitor = a.monitor();
        let _ = a.call_bytes(a.address(), "method", "", CallOptions::default()).await;
        let _subscription = a.topic::<u8>("topic").subscribe().await;
        let exported: BTreeSet<_> =
            monitor.gather().await.iter().map(|f| f.name().to_owned()).collect();
        let page = include_str!("../../../../docs/reference/metrics.md").lines();
        let rows = page.filter(|line| line.starts_with("| `rgroups_"));
        assert_eq!(
            exported,
            rows.filter_map(|row| Some(row.split('`').nth(1)?.to_owned())).collect()
        );
    });
}

#[test]
fn observer_collects_reports_under_loss() {
    simulate(async |net| {
        let (hosts, [a, b, c, d, e]) = start(&net, |builder| builder).await;
        let (left, crashed) = (d.address(), e.address());
        d.close().await.unwrap();
        hosts[4].crash();
        until(|| size(&c) == 3).await;
        let mut observer = net.host("O").builder().observe("test").unwrap();
        net.set_loss(0.05);
        let views = observer.reports(secs(3)).await.unwrap();
        assert_eq!((views.len(), views[0].respondents().count()), (1, 3));
        let history = |member: &Channel| &views[0].report_of(member.address()).unwrap().history;
        let removed: Vec<_> = history(&a).iter().flat_map(|change| &change.removed).collect();
        assert_eq!(*removed[0], (left, Removal::Left));
        assert!(matches!(removed[1], (member, Removal::Suspected { .. }) if *member == crashed));
        assert!(history(&b).len() > history(&c).len());

        net.set_loss(0.0);
        hosts[1].pause(secs(3));
        let views = observer.reports(secs(3)).await.unwrap();
        assert_eq!(BTreeSet::from_iter(views[0].respondents()), [a.address(), c.address()].into());
    });
}

#[test]
fn member_is_not_ready_after_the_runtime_of_its_handlers_shuts_down() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let echo = async |_, args| Ok(args);
    let builder = Channel::builder(Config::in_process()).serve_bytes("echo", echo);
    let channel = runtime.block_on(async { builder.join("dropped-runtime").await }).unwrap();
    assert_eq!(runtime.block_on(not_ready(&channel)), []);
    drop(runtime);
    assert_eq!(block_on(not_ready(&channel)), [NotReady::RuntimeShutDown]);
}
