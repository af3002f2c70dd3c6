//! Checks that a simulated member's memory use is bounded and that it leaks no handles.
//!
//! - Message buffers never exceed their size limits.
//! - Once all traffic has ended and every member has received every message, the buffers are empty,
//!   and send and receive windows exist only for current members.
//! - Every handle is closed.
//!
//! The leak check counts the handles that an I/O driver would hold for a process: its connections
//! and its single timer (there are no tasks). Two checks on each incarnation rule out leaks over
//! many connects and disconnects. The incarnation must have no handles when it ends. Once faults
//! and sends have ended, it must have no more handles than its peers require, however many peers
//! have joined and left.

use super::faults::member_violation;
use super::{Conditions, Exemption, Invariant, Violation, exclusions, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase};
use rgroups_core::VecMap;
use rgroups_core::stack::query::{WindowGauge, WindowKind};

/// Checks that:
/// - Buffers are within their size limits in every sample.
/// - After the idle period at the end of the run, which has no faults and no application traffic,
///   buffers are empty and only current members have windows.
/// - No handle is leaked, either after that idle period or when a process ends.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = Vec::new();
    let end = h.phase(Phase::End);
    let mut last: VecMap<Incarnation, &[WindowGauge]> = VecMap::new();
    let mut assembling: VecMap<Incarnation, u64> = VecMap::new();
    let mut buffered: VecMap<Incarnation, u64> = VecMap::new();
    let excluded = exclusions::retained_while_excluded(h);
    // The bytes in each member's latest sample that it retains for senders that have excluded it.
    let mut exempt: VecMap<Incarnation, u64> = VecMap::new();
    for (i, f) in h.entries.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::Windows(list) => {
                exempt.insert(incarnation, excluded.get(&i).copied().unwrap_or(0));
                found.extend(below_ceiling(h, c, incarnation, list, exempt[&incarnation]));
                if end.is_some_and(|e| i < e) {
                    last.insert(incarnation, list);
                }
                buffered.insert(incarnation, list.iter().map(|g| g.bytes).sum());
            }
            EventKind::ReassemblyBytes(bytes) => {
                *buffered.entry(incarnation).or_default() += bytes;
                if end.is_some_and(|e| i < e) {
                    assembling.insert(incarnation, *bytes);
                }
            }
            // `UnreadBytes` is the last history entry of a sample, so the member's total is now
            // complete.
            EventKind::UnreadBytes(list) => {
                let unread: u64 = list.iter().map(|(_, bytes)| bytes).sum();
                let sum = buffered.remove(&incarnation).unwrap_or_default() + unread;
                found.extend(all_buffers(
                    h,
                    c,
                    incarnation,
                    sum,
                    exempt.remove(&incarnation).unwrap_or(0),
                ));
            }
            _ => {}
        }
    }
    found.extend(handles(h, c));
    if let Some(end) = end {
        for incarnation in super::convergence::alive_at(h, end) {
            if let Some(bytes) = assembling.get(&incarnation).filter(|bytes| **bytes > 0) {
                let text = format!("keeps {bytes} bytes of orphaned fragments");
                found.push(member_violation(h, Invariant::DrainedBuffers, incarnation, &text));
            }
            let Some(list) = last.get(&incarnation) else { continue };
            tally::checked(Invariant::DrainedBuffers, list.len());
            tally::checked(Invariant::MemberWindows, list.len());
            found.extend(windows_are_empty(h, incarnation, list));
            found.extend(only_members(h, incarnation, list, end));
        }
    }
    found
}

/// [`Invariant::BoundedBuffers`]: retained multicasts are bounded by a multiple of
/// `STABLE.max_bytes` plus a multiple of `max_credits`.
fn below_ceiling(
    h: &History,
    c: &Conditions,
    incarnation: Incarnation,
    list: &[WindowGauge],
    exempt: u64,
) -> Option<Violation> {
    let ceiling = multicast_ceiling(c);
    let held: u64 = list.iter().filter(|g| g.kind == WindowKind::Multicast).map(|g| g.bytes).sum();
    let exemption = excess_exemption(held, ceiling, exempt);
    tally::violates(Invariant::BoundedBuffers, held <= ceiling, exemption).then(|| {
        let text =
            format!("{} holds {held} bytes of multicasts, limit {ceiling}", h.name(incarnation));
        Violation::new(Invariant::BoundedBuffers, text)
    })
}

/// Returns the exemption that applies if `held` exceeds `ceiling` by at most `exempt` bytes.
fn excess_exemption(held: u64, ceiling: u64, exempt: u64) -> Option<Exemption> {
    (held > ceiling && held <= ceiling + exempt).then_some(Exemption::ExcludedReceiver)
}

/// Returns the maximum size of the multicasts that a member may retain, in bytes.
fn multicast_ceiling(c: &Conditions) -> u64 {
    const ROUNDS: u64 = 4;
    ROUNDS * c.stable_max_bytes * (c.members + 1)
        + (c.max_credits + c.largest_message) * c.members * 2
}

/// [`Invariant::BoundedMemory`]: the total of all buffers is bounded.
///
/// The ceiling is that of retained multicasts plus three times the maximum credit for each peer and
/// each pool (multicast and unicast): once for sent data, once for received data, and once for
/// unread data beyond the credit. A receiver can hold such data just after a join, or when it
/// grants credit in advance because its application is blocked in an operation and cannot read.
fn all_buffers(
    h: &History,
    c: &Conditions,
    incarnation: Incarnation,
    sum: u64,
    exempt: u64,
) -> Option<Violation> {
    const POOLS: u64 = 2;
    const SENT_RECEIVED_AND_GRANTED_IN_ADVANCE: u64 = 3;
    // Members may keep sending to a departed member for a while, so every incarnation of the run
    // counts as a peer.
    let peers = (h.incarnations.len() as u64).max(c.members);
    let each = POOLS * SENT_RECEIVED_AND_GRANTED_IN_ADVANCE * (c.max_credits + c.largest_message);
    let ceiling = multicast_ceiling(c) + peers * each;
    let exemption = excess_exemption(sum, ceiling, exempt);
    tally::violates(Invariant::BoundedMemory, sum <= ceiling, exemption).then(|| {
        let text = format!("{} buffers {sum} bytes, limit {ceiling}", h.name(incarnation));
        Violation::new(Invariant::BoundedMemory, text)
    })
}

/// [`Invariant::NoLeaks`]: no connection or timer is leaked.
fn handles(h: &History, c: &Conditions) -> Vec<Violation> {
    // One transport connection and one monitor connection in each direction. There are briefly two
    // transport connections if both sides connect at once.
    const PER_PEER: usize = 4;
    let (quiet, end) = (h.phase(Phase::Quiet), h.phase(Phase::End));
    let mut found = Vec::new();
    let mut at_rest: VecMap<Incarnation, usize> = VecMap::new();
    let mut last: VecMap<Incarnation, (usize, bool)> = VecMap::new();
    for (i, f) in h.entries.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match f.event {
            EventKind::Handles { connections, timer } => {
                let previous = last.insert(incarnation, (connections, timer));
                // Use the minimum of two consecutive samples. A leak appears in both, but the
                // connection attempts of a discovery round appear in only one.
                if quiet.zip(end).is_some_and(|(quiet, end)| (quiet..end).contains(&i)) {
                    at_rest.insert(
                        incarnation,
                        previous.map_or(connections, |p| connections.min(p.0)),
                    );
                } else if quiet.is_none() && end.is_some_and(|end| i < end) {
                    at_rest.insert(incarnation, connections);
                }
            }
            EventKind::Left { .. } => {
                tally::checked(Invariant::NoLeaks, 1);
                if let Some((connections, timer)) =
                    last.get(&incarnation).filter(|handles_held| **handles_held != (0, false))
                {
                    let text = format!("{connections} open connections (timer set: {timer})");
                    let text = format!("left with {text}");
                    found.push(member_violation(h, Invariant::NoLeaks, incarnation, &text));
                }
            }
            _ => {}
        }
    }
    // The bound includes attempts to reach configured hosts on which no process runs, however long
    // they have been down. It does not grow with the number of members that have joined and left.
    let max_connections = PER_PEER * (c.members as usize).saturating_sub(1) + c.stale_seeds;
    for incarnation in end.into_iter().flat_map(|end| super::convergence::alive_at(h, end)) {
        let Some(connections) = at_rest.get(&incarnation).filter(|n| **n > max_connections) else {
            continue;
        };
        let text = format!("has {connections} connections, too many for {} nodes", c.members);
        found.push(member_violation(h, Invariant::NoLeaks, incarnation, &text));
    }
    found
}

/// [`Invariant::DrainedBuffers`]: all windows are empty.
fn windows_are_empty(
    h: &History,
    incarnation: Incarnation,
    list: &[WindowGauge],
) -> Option<Violation> {
    let non_empty = list.iter().find(|g| g.messages > 0)?;
    let text = format!(
        "{} still holds {} messages ({:?} window of {})",
        h.name(incarnation),
        non_empty.messages,
        non_empty.kind,
        h.name_of(non_empty.peer)
    );
    Some(Violation::new(Invariant::DrainedBuffers, text))
}

/// [`Invariant::MemberWindows`]: only members have multicast windows. Unicast windows of former
/// members may remain until they expire.
fn only_members(
    h: &History,
    incarnation: Incarnation,
    list: &[WindowGauge],
    end: usize,
) -> Option<Violation> {
    let (_, view) = h.views_of(incarnation).into_iter().rev().find(|(i, _)| *i < end)?;
    let non_member =
        list.iter().find(|g| g.kind == WindowKind::Multicast && !view.contains(g.peer))?;
    let text = format!(
        "{} keeps a window for non-member {}",
        h.name(incarnation),
        h.name_of(non_member.peer)
    );
    Some(Violation::new(Invariant::MemberWindows, text))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn gauge(peer: Incarnation, bytes: u64, messages: u64) -> WindowGauge {
        WindowGauge {
            peer: id(peer),
            kind: WindowKind::Multicast,
            low: 0,
            delivered: 5,
            received: 5,
            known: 5,
            bytes,
            messages,
        }
    }

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h, &conditions()))
    }

    #[test]
    fn buffer_above_its_ceiling_violates_bounded_buffers() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::Windows(vec![gauge(B, 25_000, 9)]));
        assert!(found(&h).is_empty());
        push(&mut h, A, EventKind::Windows(vec![gauge(B, 25_001, 9)]));
        assert_eq!(found(&h), [Invariant::BoundedBuffers]);
    }

    #[test]
    fn non_empty_buffer_at_the_end_violates_drained_buffers() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::Windows(vec![gauge(B, 10, 1)]));
        phase(&mut h, Phase::End);
        assert_eq!(found(&h), [Invariant::DrainedBuffers]);
    }

    #[test]
    fn orphaned_fragments_violate_drained_buffers() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::ReassemblyBytes(100));
        phase(&mut h, Phase::End);
        assert_eq!(found(&h), [Invariant::DrainedBuffers]);
    }

    #[test]
    fn window_for_non_member_violates_member_windows() {
        let mut h = three_members_in_one_view();
        install(&mut h, A, 4, A, &[A, C]);
        push(&mut h, A, EventKind::Windows(vec![gauge(B, 0, 0)]));
        phase(&mut h, Phase::End);
        assert_eq!(found(&h), [Invariant::MemberWindows]);
    }

    #[test]
    fn total_above_its_ceiling_violates_bounded_memory() {
        // The ceiling of `BoundedBuffers`, and 3 peers with 2 pools of 3 times 1,500 bytes.
        let ceiling = 25_000 + 3 * 2 * 3 * 1_500;
        for (unread, expected) in
            [(ceiling - 20_100, [].as_slice()), (ceiling - 20_099, &[Invariant::BoundedMemory])]
        {
            let mut h = three_members_in_one_view();
            push(&mut h, A, EventKind::Windows(vec![gauge(B, 20_000, 9)]));
            push(&mut h, A, EventKind::ReassemblyBytes(100));
            push(&mut h, A, EventKind::UnreadBytes(vec![(id(B), unread)]));
            assert_eq!(found(&h), expected);
        }
    }

    #[test]
    fn leaked_connection_or_timer_violates_no_leaks() {
        for (connections, timer, expected) in [
            (0, false, [].as_slice()),
            (1, false, &[Invariant::NoLeaks]),
            (0, true, &[Invariant::NoLeaks]),
        ] {
            let mut h = three_members_in_one_view();
            push(&mut h, A, EventKind::Handles { connections: 3, timer: true });
            push(&mut h, A, EventKind::Handles { connections, timer });
            push(&mut h, A, EventKind::Left { confirmed: true });
            assert_eq!(found(&h), expected);
        }
    }

    #[test]
    fn accumulated_connections_violate_no_leaks() {
        for (connections, expected) in [(8, [].as_slice()), (9, &[Invariant::NoLeaks])] {
            let mut h = three_members_in_one_view();
            push(&mut h, A, EventKind::Handles { connections, timer: true });
            phase(&mut h, Phase::End);
            assert_eq!(found(&h), expected);
        }
    }
}
