//! Accuracy of failure detection. A member that is late, or unreachable over one path, is not
//! considered dead, and every exclusion has an accuser and evidence.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Evidence, Rng, Trace};
use rgroups_sim::cluster::{Cluster, Settings, transport_addresses};
use rgroups_sim::history::{EventKind, HistoryEntry};
use rgroups_sim::network::Link;
use rgroups_test_support::SeedRange;

const NAMES: [&str; 4] = ["A", "B", "C", "D"];
const SECOND: Duration = Duration::from_secs(1);

/// Returns the presets with the failure detection timers of JGroups' stack files.
fn plans() -> [StackPlan; 2] {
    [(StackPlan::udp(), "8s"), (StackPlan::tcp(transport_addresses(5)), "5s")].map(
        |(plan, interval)| {
            plan.with("FD_ALL3", "interval", interval).with("FD_ALL3", "timeout", "40s")
        },
    )
}

/// Suspects a member after 5 s of silence. Verification takes another 1.5 s.
fn with_fast_detection(plan: StackPlan) -> StackPlan {
    plan.with("FD_ALL3", "interval", "1000").with("FD_ALL3", "timeout", "5000")
}

fn formed(seed: u64, plan: StackPlan) -> Cluster {
    let mut c = Cluster::new(Settings { keep_lines: false, ..Settings::new(seed, plan) });
    c.form(&NAMES);
    c.run_for(SECOND * 5);
    c
}

/// Returns the suspicions that passed verification, as suspect, accuser and evidence.
fn suspected(c: &Cluster) -> Vec<(String, String, Evidence)> {
    let h = c.history();
    let of = |w: &EventKind| match w {
        EventKind::Trace(Trace::Suspected { member, by, why }) => {
            Some((h.name_of(*member).to_string(), h.name_of(*by).to_string(), *why))
        }
        _ => None,
    };
    h.entries.iter().filter_map(|f| of(&f.event)).collect()
}

fn members(c: &Cluster, at: &str) -> usize {
    c.view(at).map_or(0, |v| v.members.len())
}

#[test]
fn pause_shorter_than_timeout_causes_no_exclusion() {
    for plan in plans() {
        for name in NAMES {
            let mut c = formed(1, plan.clone());
            c.freeze(name);
            c.run_for(SECOND * 30);
            c.resume(name);
            c.run_for(SECOND * 60);
            assert_eq!(suspected(&c), [], "{name} was paused");
            assert!(NAMES.iter().all(|n| members(&c, n) == 4), "{name} was paused");
        }
    }
}

/// The ring in which each member monitors the next changes while C is paused: C's monitor B
/// departs, or a member joins.
#[test]
fn paused_member_survives_ring_change() {
    type RingChange = fn(&mut Cluster);
    let changes: [(&str, RingChange); 3] = [
        ("leaves", |c| c.leave("B")),
        ("dies", |c| c.crash("B")),
        ("joins", |c| {
            c.start("E");
        }),
    ];
    for plan in plans() {
        for (how, change) in changes {
            let mut c = formed(2, plan.clone());
            c.freeze("C");
            c.run_for(SECOND * 2);
            change(&mut c);
            c.run_for(SECOND * 25);
            c.resume("C");
            let size = if how == "joins" { 5 } else { 3 };
            let agreed =
                c.run_until(SECOND * 30, |c| ["A", "C", "D"].iter().all(|n| members(c, n) == size));
            assert!(agreed, "a neighbour {how}: {:?}", c.view("A"));
            c.run_for(SECOND * 60);
            assert!(
                suspected(&c).iter().all(|s| s.0 == "B"),
                "a neighbour {how}: {:?}",
                suspected(&c)
            );
        }
    }
}

/// Models a suspended laptop: no packets of the other members are queued in its sockets when it
/// resumes.
#[test]
fn resumed_host_suspects_no_member() {
    for plan in plans() {
        for seconds in [6, 60, 600] {
            for name in ["A", "D"] {
                let mut c = formed(3, with_fast_detection(plan.clone()));
                for other in NAMES.iter().filter(|n| **n != name) {
                    c.block_link(other, name);
                }
                c.freeze(name);
                c.run_for(SECOND * seconds);
                let woke = c.now();
                c.heal();
                c.resume(name);
                // The member may accuse peers that remain silent from now on. After a long
                // suspension, the others have excluded it and no longer send to it.
                c.run_for(SECOND * 3);
                let me = c.incarnation(name);
                let accuses = |f: &&HistoryEntry| {
                    f.incarnation == me
                        && matches!(f.event, EventKind::Trace(Trace::UnverifiedSuspicion { .. }))
                };
                let late = c.history().entries.iter().filter(|f| f.at >= woke).find(accuses);
                assert!(late.is_none(), "{name} slept for {seconds} s: {late:?}");
            }
        }
    }
}

#[test]
fn brief_one_way_cut_causes_no_exclusion() {
    for plan in plans() {
        for (from, to) in [("C", "A"), ("A", "C")] {
            let mut c = formed(5, with_fast_detection(plan.clone()));
            c.block_link(from, to);
            // The suspicion arises after 5 to 6 s. The exclusion would follow 1.5 s later, but the
            // other members still reach the suspect and confirm that it is alive.
            c.run_for(SECOND * 10);
            c.heal();
            c.run_for(SECOND * 60);
            assert_eq!(suspected(&c), [], "{from} did not reach {to}");
        }
    }
}

#[test]
fn member_that_cannot_reach_coordinator_is_excluded() {
    for plan in plans() {
        let mut c = formed(6, with_fast_detection(plan));
        c.block_link("C", "A");
        let out = c.run_until(SECOND * 30, |c| members(c, "A") == 3);
        assert!(out, "{:?}", c.view("A"));
        let s = suspected(&c);
        assert!(matches!(s[..], [(ref m, ref by, _), ..] if m == "C" && by == "A"), "{s:?}");
    }
}

#[test]
fn every_exclusion_has_accuser_and_evidence() {
    let mut c = formed(7, with_fast_detection(StackPlan::udp()));
    c.crash("C");
    c.run_for(SECOND * 3);
    let s = suspected(&c);
    assert_eq!(
        s,
        [("C".to_owned(), "B".to_owned(), Evidence::ReportedByPeer)],
        "C's left neighbour detects the crash"
    );
    c.freeze("D");
    c.run_for(SECOND * 10);
    let s = suspected(&c);
    assert!(
        matches!(s[1..], [(ref m, ref by, Evidence::Silence(t))]
        if m == "D" && by == "A" && t > SECOND * 5),
        "{s:?}"
    );
}

/// A member crashes. Its predecessor in the view monitors its connection and is the only member to
/// notice. Shortly afterwards that predecessor leaves or crashes, along with up to two other
/// members. The presets suspect a silent member after 40 s; the survivors must exclude the crashed
/// member without relying on that timeout.
#[test]
fn crashed_member_is_excluded_after_its_accuser_departs() {
    let mut slow = Vec::new();
    for seed in SeedRange::from_env(0, 200) {
        let mut rng = Rng::new(seed);
        let plan = plans()[seed as usize % 2].clone();
        let mut c = Cluster::new(Settings { keep_lines: false, ..Settings::new(seed, plan) });
        let mut ring = vec!["A", "B", "C", "D", "E"];
        c.form(&ring);
        c.run_for(SECOND * 3);
        c.set_links(Link { loss: [0.0, 0.05][rng.below(2) as usize], ..Link::lan() });
        ring.rotate_left(rng.below(5) as usize);
        c.crash(ring.remove(1));
        rng.shuffle(&mut ring[1..]);
        let gap = Duration::from_millis([1, 10, 500][rng.below(3) as usize]);
        for _ in 0..rng.between(1, 3) {
            c.run_for(rng.duration(Duration::ZERO, gap));
            match rng.chance(0.5) {
                true => c.crash(ring.remove(0)),
                false => c.leave(ring.remove(0)),
            }
        }
        if !c.run_until(SECOND * 20, |c| ring.iter().all(|n| members(c, n) == ring.len())) {
            slow.push(seed);
        }
    }
    assert!(slow.is_empty(), "a departed member is still in a view after 20 s: seeds {slow:?}");
}

/// B is paused, which only missing heartbeats reveal. While that suspicion is being verified, the
/// coordinator A crashes, which its closed connection reveals. C and D must combine the two
/// suspicions and exclude both members.
#[test]
fn suspicions_of_different_detectors_add_up() {
    for plan in plans() {
        let mut c = formed(8, plan.with("VERIFY_SUSPECT2", "timeout", "10s"));
        c.freeze("B");
        let accused = |c: &Cluster| {
            let mut entries = c.history().entries.iter();
            entries.any(|f| matches!(f.event, EventKind::Trace(Trace::UnverifiedSuspicion { .. })))
        };
        assert!(c.run_until(SECOND * 60, accused));
        c.crash("A");
        let out = c.run_until(SECOND * 25, |c| members(c, "C") == 2 && members(c, "D") == 2);
        assert!(out, "{:?}", c.view("C"));
    }
}

#[test]
fn broken_connection_excludes_only_a_crashed_member() {
    let plan = StackPlan::tcp(transport_addresses(5))
        .without("FD_SOCK2")
        .with("TCP", "enable_suspect_events", "true")
        .with("FD_ALL3", "timeout", "1h");
    for crashed in [&["A"][..], &["C"], &["A", "B"]] {
        let mut c = formed(1, plan.clone());
        c.reset_connections("B");
        c.run_for(SECOND * 10);
        assert_eq!(suspected(&c), []);
        crashed.iter().for_each(|name| c.crash(name));
        c.run_for(SECOND * 3);
        assert_eq!(c.view("D").map(|view| view.members.len()), Some(NAMES.len() - crashed.len()));
        assert!(suspected(&c).iter().all(|(.., why)| *why == Evidence::TransportClosed));
    }
}
