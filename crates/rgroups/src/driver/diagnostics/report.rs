//! A member's inspection snapshot and operator-facing log messages.
//!
//! [`crate::codes`] lists the `RG` codes of the messages.

use crate::Address;
use crate::driver::shared::Shared;
use crate::log::log;
use crate::types::error::CloseError;
use crate::types::stats::{Credit, ForeignTraffic, Inspection, Stability, Suspicion, Window};
use rgroups_core::Rejection;
use rgroups_core::node::Node;
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::types::{capabilities, foreign_traffic};
use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::{
    DropReason, Pool, Query, Time, {self as core},
};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Collects the counters and state of all protocols.
pub(crate) fn inspect(node: &Node, shared: &Shared, now: Time) -> Inspection {
    let stack = node.stack();
    let traffic = stack.foreign_traffic();
    let summarize = |what: String, h: &foreign_traffic::ForeignTraffic| ForeignTraffic {
        what,
        times: h.times,
        ago: now.since(h.last),
        from: h.from,
    };
    let mut counters = Vec::new();
    node.inspect(&mut |layer, name, mut value| {
        if (layer, name) == ("RPC", "requests") {
            value += shared.routes.one_way_calls.load(Ordering::Relaxed);
        }
        counters.push((layer.to_owned(), name.to_owned(), value));
    });
    let mut add = |layer: &str, name: &str, value| {
        counters.push((layer.to_owned(), name.to_owned(), value));
    };
    let gauges = shared.gauges();
    gauges.each(&mut |name, value| add("CHANNEL", name, value));
    shared.stats().each(&mut |name, value| add("CHANNEL", name, value));
    add("CHANNEL", "stalled_ms", stack.stalled().as_millis() as u64);
    for &why in DropReason::ALL {
        add("DROPPED", why.as_str(), stack.dropped(why));
    }
    for &why in Rejection::ALL {
        add("REJECTED", why.as_str(), traffic.rejected.get(&why).map_or(0, |(_, h)| h.times));
    }
    let credits = |pool| -> Vec<Credit> {
        match stack.ask(|reply| Query::Credits(pool, reply)) {
            Some(list) => list.into_iter().map(Into::into).collect(),
            _ => Vec::new(),
        }
    };
    let windows = stack.ask_all(|reply| Query::Windows(reply)).into_iter().flatten();
    let stability = match stack.ask(|reply| Query::Stability(reply)) {
        Some(s) => Some(Stability {
            waiting_for: s.waiting_for.into_iter().map(Address).collect(),
            held_back: s
                .held_back
                .iter()
                .map(|h| (Address(h.sender), h.oldest, Address(h.by)))
                .collect(),
            oldest: s.oldest.map(|u| (Address(u.sender), u.oldest, now.since(u.since))),
        }),
        _ => None,
    };
    let suspicions = stack.ask_all(|reply| Query::Suspects(reply)).into_iter().flatten();
    let suspicions: Vec<Suspicion> = suspicions.map(Suspicion::from).collect();
    let mut suspects: Vec<Address> = suspicions.iter().map(|s| s.member).collect();
    suspects.sort_unstable();
    suspects.dedup();
    Inspection {
        counters,
        multicast_credits: credits(Pool::Multicast),
        unicast_credits: credits(Pool::Unicast),
        windows: windows.map(Window::from).collect(),
        stability,
        suspects,
        suspicions,
        blocked_on: gauges.blocked_on,
        physical: stack.group().addresses.known().map(|(m, at)| (Address(m), at)).collect(),
        protocols: stack.layer_names().map(str::to_owned).collect(),
        dropped: DropReason::ALL
            .iter()
            .map(|&why| (why.as_str().to_owned(), stack.dropped(why)))
            .filter(|(_, times)| *times > 0)
            .collect(),
        foreign_clusters: traffic.clusters.iter().map(|(c, h)| summarize(escaped(c), h)).collect(),
        foreign_versions: traffic
            .versions
            .iter()
            .map(|(v, h)| summarize(v.to_string(), h))
            .collect(),
        non_member_senders: traffic
            .non_member_senders
            .iter()
            .map(|(member, h)| summarize(shared.label(Address(*member)), h))
            .collect(),
        rejected: traffic
            .rejected
            .iter()
            .map(|(why, (detail, h))| (*why, summarize(detail.clone(), h)))
            .collect(),
        undecodable_input: traffic.garbage.as_ref().map(|(e, h)| summarize(e.to_string(), h)),
    }
}

/// Escapes text received from the network, so that it cannot inject terminal control sequences.
pub(in crate::driver) fn escaped(name: &[u8]) -> String {
    String::from_utf8_lossy(name).escape_debug().to_string()
}

/// Logs that this member founded a new group. Includes the outcome of discovery (`how`) and any
/// other clusters seen, because a mismatched cluster name may be the cause.
pub(crate) fn founded(shared: &Shared, node: &Node, address: SocketAddr, how: &str) {
    let clusters = &node.stack().foreign_traffic().clusters;
    let others: Vec<String> = clusters
        .iter()
        .map(|(c, h)| format!("{} packets from cluster \"{}\"", h.times, escaped(c)))
        .collect();
    let ignored = match others.as_slice() {
        [] => String::new(),
        some => format!("; ignored {}", some.join(", ")),
    };
    // A dedicated target lets programs enable this message alone.
    log!(
        info target "rgroups::founded", shared, code = "RG0302";
        "started a new group as coordinator at {address}: {how}; discovery targets: {}{ignored}. \
         If other members should be reachable, run `rgroups doctor`",
        shared.discovery_targets
    );
}

/// Appends to the `reason` of a failed join the traffic that security has rejected, which may have
/// included the coordinator's responses.
pub(in crate::driver) fn with_rejections(reason: &str, node: &Node) -> String {
    let mut text = reason.to_owned();
    for (why, (detail, _)) in &node.stack().foreign_traffic().rejected {
        if *why != Rejection::Replayed {
            text.extend(["; rejected traffic: ", detail.as_str()]);
        }
    }
    text
}

/// Returns the multicast and unicast credit accounts.
pub(in crate::driver) fn accounts(node: &Node) -> impl Iterator<Item = CreditAccount> {
    let lists = [Pool::Multicast, Pool::Unicast]
        .into_iter()
        .filter_map(|pool| node.stack().ask(|reply| Query::Credits(pool, reply)));
    lists.flatten()
}

/// Logs the members that block a send, and the number of similar warnings suppressed since the last
/// one.
pub(crate) fn blocked(
    shared: &Shared,
    node: &Node,
    by: &[Address],
    route: Option<&Route>,
    since: Duration,
    (suppressed, within): (u64, Duration),
) {
    let seconds = since.as_secs_f64();
    let suffix = match suppressed {
        0 => String::new(),
        n => format!(" ({n} similar in the last {} s)", within.as_secs()),
    };
    if let Some(route) = route {
        log!(warn, shared, code = "RG0410";
            "send blocked for {seconds:.1} s waiting for {} to read {route}. Other routes are not \
             blocked. Speed up the reader, drop it, or raise max_credits{suffix}",
            shared.labels(by)
        );
        return;
    }
    if by.contains(&shared.local) {
        let largest =
            shared.routes.holding_credit().into_iter().max_by_key(|inbox| inbox.unconsumed());
        let why = match largest.map(|inbox| (inbox.unconsumed(), inbox)) {
            None => {
                "it has no unread events, but is holding messages until a view change, merge or \
                  state transfer completes"
                    .to_owned()
            }
            Some((unread, inbox)) if !inbox.route.is(RouteKind::Raw) => {
                format!("it is not reading {} ({unread} bytes unread)", inbox.describe())
            }
            Some((unread, _)) => format!(
                "its Events stream is not being polled ({unread} bytes unread). Poll it, or drop \
                 it if the events are not needed"
            ),
        };
        log!(warn, shared, code = "RG0410";
            "send blocked for {seconds:.1} s by this member itself: {why}{suffix}"
        );
        return;
    }
    let accounts: Vec<CreditAccount> = accounts(node).collect();
    let slow = shared.labels(by);
    let lacks_credit = accounts.iter().any(|a| a.shown < 0 && by.contains(&Address(a.peer)));
    let stability = node.stack().ask(|reply| Query::Stability(reply));
    if !lacks_credit && stability.is_some_and(|stability| stability.window_full) {
        log!(warn, shared, code = "RG0410";
            "send blocked for {seconds:.1} s because the send window is full of multicasts that \
             are not yet stable; waiting for STABLE at {slow}. A member has not received or not \
             reported them, or view changes keep restarting the round. Check the members with \
             `rgroups status`, or raise NAKACK2.own_limit{suffix}"
        );
        return;
    }
    if !accounts.iter().any(|a| a.waiting > 0)
        && node.stack().ask(|reply| Query::HasBoundedWindow(reply)) == Some(true)
    {
        log!(warn, shared, code = "RG0410";
            "send blocked for {seconds:.1} s waiting for acknowledgements from {slow}. Either the \
             application on {slow} reads its events too slowly, or the network to it is slow. \
             Speed up the receiver, or raise the capacity of NAKACK4 or UNICAST4{suffix}"
        );
        return;
    }
    let one = |m: &Address| {
        // A member has a multicast and a unicast credit account. Report the one with less credit,
        // which is the one that blocks the send. `shown` is the balance minus the cost of the next
        // queued messages.
        let account = accounts.iter().filter(|a| a.peer == m.0).min_by_key(|a| a.shown);
        match account {
            Some(a) => format!("{} ({} of {} bytes)", shared.label(*m), a.balance, a.max),
            None => shared.label(*m),
        }
    };
    let blockers = by.iter().map(one).collect::<Vec<_>>().join(", ");
    log!(warn, shared, code = "RG0410";
        "send blocked for {seconds:.1} s waiting for credit from {blockers}. Either the \
         application on {slow} reads its events too slowly, or the network to it is slow. Speed \
         up the receiver, raise max_credits, or send with NO_FC (which does not bound the \
         receiver's memory){suffix}"
    );
}

/// Logs a network fault, or its end.
pub(crate) fn network(shared: &Shared, notice: core::stack::app::NetworkNotice) {
    use core::stack::app::NetworkNotice;
    let name = |member| shared.label(Address(member));
    match notice {
        NetworkNotice::PathMtuReduced { member, dropped } => log!(warn, shared, code = "RG0211";
            "the network path to {} drops datagrams of {dropped} bytes, although they fit the local \
             interface; sending smaller ones, down to 1200 bytes. Check the MTU of tunnels and \
             switches on that path, which `rgroups doctor` measures",
            name(member)
        ),
        NetworkNotice::MulticastFailed { member } => log!(warn, shared, code = "RG0212";
            "IP multicast does not reach {}, although unicast does; sending it unicast copies of \
             all multicasts. Check IGMP or MLD snooping on the switches, and the firewall",
            name(member)
        ),
        NetworkNotice::MulticastRestored { member } => {
            log!(info, shared; "IP multicast reaches {} again", name(member));
        }
        NetworkNotice::MonitorRefused { member } => log!(warn, shared, code = "RG0213";
            "connections to the FD_SOCK2 port of {} are refused although it is alive, so its crash \
             would be detected only by heartbeats. Open that port in the firewall",
            name(member)
        ),
        NetworkNotice::LinkWithoutProgress { member, removed } => {
            log!(warn, shared, code = "RG0218";
                "TCP connections to {} carry small packets but stall on large ones; asking the \
                 coordinator to remove {} so that the group is not blocked. Check the MTU of that \
                 path, or set net.ipv4.tcp_mtu_probing=1",
                name(member),
                if removed == member { name(member) } else { "this member".to_owned() }
            )
        }
        NetworkNotice::StayingOut { member } => log!(warn, shared, code = "RG0221";
            "the group has excluded this member, which cannot reach {}; staying out until that link \
             works. Check the firewall, routes and MTU between the hosts",
            name(member)
        ),
        NetworkNotice::Returning { member } => {
            log!(info, shared; "the link to {} no longer keeps this member out", name(member));
        }
        NetworkNotice::LinkFailed { member, removed } => log!(warn, shared, code = "RG0214";
            "{} responds to other members but not to this one; asking the coordinator to remove {} \
             so that the group is not blocked. Check the firewall, routes and MTU between the hosts",
            name(member),
            if removed == member { name(member) } else { "this member".to_owned() }
        ),
    }
}

/// Logs that the surviving members may disagree on the last messages of the excluded members `of`.
pub(crate) fn flush_incomplete(shared: &Shared, of: &[Address]) {
    let text =
        "the surviving members may not all have the same last messages from excluded members";
    if capabilities::repairs_tails(shared.local.0) {
        log!(warn, shared, code = "RG0415"; "{text}: {}", shared.labels(of));
    } else {
        // Without tail repair this applies to every removal, and indicates no fault.
        log!(debug, shared, code = "RG0415"; "{text}: {}", shared.labels(of));
    }
}

/// Logs that the leave stopped waiting for undelivered messages, and stores the error for the
/// caller of `close`.
pub(crate) fn undelivered(shared: &Shared, by: &[core::Uuid]) {
    let by: Vec<Address> = by.iter().copied().map(Address).collect();
    let error = shared
        .undelivered
        .get_or_init(|| CloseError::Undelivered { blocked_on: shared.labels(&by) });
    log!(warn, shared, code = "RG0309"; "{error}");
}

/// Logs that a view change was not synchronous although this member requires view synchrony.
pub(crate) fn not_synchronous(shared: &Shared, view: core::ViewId) {
    log!(warn, shared, code = "RG0419";
        "the members of view {} may have delivered different messages before installing it: a \
         member has view_synchrony disabled or did not respond in time",
        view.id
    );
}

/// Logs the member that is being excluded, the member that suspected it, and the reason.
pub(crate) fn suspected(shared: &Shared, s: &core::Suspicion) {
    let name = |m| shared.label(Address(m));
    log!(warn, shared, code = "RG0308";
        "excluding {}, which was suspected by {}: {}",
        name(s.member),
        if s.by == shared.local.0 { "this member".to_owned() } else { name(s.by) },
        s.why
    );
}

/// Logs that delivered messages from `of` were evicted before they became stable.
pub(crate) fn unstable_evicted(shared: &Shared, of: Address) {
    log!(warn, shared, code = "RG0416";
        "retransmission buffer full: evicted delivered messages that were sent by {} before all members \
         received them. If that member crashes now, this member cannot retransmit them",
        shared.label(of)
    );
}

/// Logs that a synchronous send waits for a JGroups member that may lack RSVP.
pub(crate) fn may_have_no_rsvp(shared: &Shared, other: Address) {
    let name = shared.label(other);
    log!(warn, shared, code = "RG0432";
        "a synchronous send is waiting for JGroups member {name}, which has not acknowledged any \
         message yet. If its stack has no RSVP, receipt (SyncLevel::OnReceive or OnContiguous) is \
         inferred from STABLE, which takes up to STABLE.desired_avg_gossip, and delivery \
         (SyncLevel::OnDeliver) is never acknowledged"
    );
}
