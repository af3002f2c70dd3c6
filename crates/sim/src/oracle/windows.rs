//! Checks memory bounds in stacks with bounded windows (NAKACK4, UNICAST4).
//!
//! The window capacity bounds both the unacknowledged messages and the messages that the
//! application has not read.
//!
//! The bounds allow for control traffic and `NO_FC` messages, which bypass flow control.

use super::faults::Faults;
use super::{Conditions, Exemption, Invariant, Violation, WindowCapacity, exclusions, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use crate::marks::SimMark;
use rgroups_core::stack::query::{WindowGauge, WindowKind};
use rgroups_core::{Time, Trace, Uuid};

/// The allowance per window for membership messages, which never wait for capacity.
const CONTROL_MESSAGES: u64 = 64;
/// The allowance per window for membership messages, in bytes.
const CONTROL_BYTES: u64 = 20_000;

/// Checks the size of each window and the unread bytes of each sender in every sample.
#[must_use]
pub fn check(h: &History, c: &Conditions, w: &WindowCapacity) -> Vec<Violation> {
    let mut found = Vec::new();
    let state_window = h.entries.iter().find_map(|f| match f.event {
        EventKind::StateUnread { window, .. } => Some(window),
        _ => None,
    });
    for (i, f) in h.entries.iter().enumerate() {
        if let (Some(incarnation), EventKind::Windows(list)) = (f.incarnation, &f.event) {
            found.extend(
                list.iter()
                    .filter_map(|g| window_overflow(h, c, w, state_window, (i, incarnation), g)),
            );
        }
    }
    for (_, incarnation, from, bytes, exempt) in exclusions::unread(h) {
        found.extend(unread_overflow(h, c, w, incarnation, from, bytes, exempt));
    }
    found
}

/// [`Invariant::BoundedBuffers`]: a send window holds at most its capacity plus the messages that
/// are sent even if it is full (control messages and messages flagged `NO_FC`). A multicast receive
/// window holds the messages that arrived out of order, and only its size in bytes is checked.
///
/// `sampled` is the history index of the sample `g`. `state_window` is the byte limit of a
/// streaming state transfer, if the run has one.
fn window_overflow(
    h: &History,
    c: &Conditions,
    w: &WindowCapacity,
    state_window: Option<u64>,
    (sampled, incarnation): (usize, Incarnation),
    g: &WindowGauge,
) -> Option<Violation> {
    let sends = match g.kind {
        WindowKind::Multicast => g.peer == h.id(incarnation),
        WindowKind::UnicastSend => true,
        WindowKind::UnicastReceive => false,
    };
    if g.messages <= w.messages && g.bytes <= w.bytes {
        tally::checked(Invariant::BoundedBuffers, 1);
        return None;
    }
    // State transfer data and messages flagged NO_FC do not wait for capacity, so their sizes are
    // added to the byte limit. A streaming transfer adds its own window. A transfer in a single
    // message adds the size of the state.
    let state = state_window.unwrap_or(c.state_padding);
    let state = if g.kind == WindowKind::UnicastSend { state } else { 0 };
    let no_fc = h.no_fc_bytes(if sends { h.id(incarnation) } else { g.peer });
    let bytes = w.bytes.max(c.largest_message) + CONTROL_BYTES + state + no_fc;
    // Unicast receive windows are not checked, because the protocol gives them a separate, much
    // higher limit.
    let bounded = g.kind != WindowKind::UnicastReceive;
    let has_slots_for = |messages: u64| {
        let excess = messages.saturating_sub(w.messages + CONTROL_MESSAGES);
        excess == 0
            || SimMark::NoFcExceedsWindowCapacity
                .reach_if(excess <= no_fc_fragments(h, c, incarnation, g).min(w.messages))
    };
    let fits = |messages: u64, held: u64| {
        (!sends || has_slots_for(messages)) && (!bounded || held <= bytes)
    };
    let fits_without_control = || {
        let ControlTraffic { messages, bytes, spans_view_change } =
            control_traffic(h, sampled, incarnation, g);
        // The byte limit already includes an allowance for state transfer. Further bytes of control
        // messages are exempt only if acknowledgements may have been delayed, which lets them
        // accumulate in the window.
        let may_lag = acknowledgements_may_lag(h, c, sampled) || spans_view_change;
        let bytes = if may_lag { bytes } else { 0 };
        fits(g.messages.saturating_sub(messages), g.bytes.saturating_sub(bytes))
    };
    let holds = fits(g.messages, g.bytes);
    SimMark::StateExceedsWindowBytes.reach_if(holds && sends && g.bytes + state > bytes);
    let exempt = (!holds && sends && fits_without_control()).then_some(Exemption::ControlTraffic);
    tally::violates(Invariant::BoundedBuffers, holds, exempt).then(|| {
        let (name, peer, kind) = (h.name(incarnation), h.name_of(g.peer), g.kind);
        let text = format!(
            "{name} holds {} messages and {} bytes ({kind:?} window of {peer}), \
             limits {} and {bytes}",
            g.messages, g.bytes, w.messages
        );
        Violation::new(Invariant::BoundedBuffers, text)
    })
}

/// Returns the maximum number of seqnos in a send window that the application's `NO_FC` messages
/// can have used. They may fill the window to twice its capacity.
fn no_fc_fragments(h: &History, c: &Conditions, incarnation: Incarnation, g: &WindowGauge) -> u64 {
    let sent = h.messages.iter().filter(|m| m.sender == incarnation && m.no_fc && m.reliable);
    let in_this_window = sent.filter(|m| match &m.to {
        None => g.kind == WindowKind::Multicast,
        Some(to) => g.kind == WindowKind::UnicastSend && to.contains(&g.peer),
    });
    in_this_window.map(|m| (m.size as u64).div_ceil(c.frag_size).max(1)).sum()
}

/// The control messages in a send window.
#[derive(Default)]
struct ControlTraffic {
    messages: u64,
    bytes: u64,
    /// Whether a view was installed since the oldest message of a multicast window. A view change
    /// suspends acknowledgements, and repeats the first fragments of partly sent messages.
    spans_view_change: bool,
}

/// Returns the control messages in a send window that was sampled at history index `sampled`.
fn control_traffic(
    h: &History,
    sampled: usize,
    incarnation: Incarnation,
    g: &WindowGauge,
) -> ControlTraffic {
    let dest = (g.kind == WindowKind::UnicastSend).then_some(g.peer);
    let mut traffic = ControlTraffic::default();
    for f in h.entries[..sampled].iter().rev().filter(|f| f.incarnation == Some(incarnation)) {
        let (to, seqno) = match f.event {
            EventKind::Trace(Trace::Control { to, bytes }) if to == dest => {
                traffic.messages += 1;
                traffic.bytes += bytes;
                continue;
            }
            EventKind::View(_) if dest.is_none() => {
                traffic.spans_view_change = true;
                continue;
            }
            EventKind::Trace(Trace::Multicast { seqno }) => (None, seqno),
            EventKind::Trace(Trace::Unicast { to, seqno }) => (Some(to), seqno),
            _ => continue,
        };
        if to == dest && seqno <= g.low + 1 {
            break;
        }
    }
    traffic
}

/// Returns whether packet loss, a fault or a slow reader may have delayed acknowledgements before
/// history index `sampled`.
fn acknowledgements_may_lag(h: &History, c: &Conditions, sampled: usize) -> bool {
    let slow_reader =
        h.entries[..sampled].iter().any(|f| matches!(f.event, EventKind::ConsumptionRate(Some(_))));
    c.loss > 0.0 || slow_reader || !Faults::of(h).none_in(Time::ZERO, h.entries[sampled].at)
}

/// [`Invariant::BoundedMemory`]: the bytes from one sender that the application has not read are
/// bounded by a multicast window and a unicast window, each plus one large message.
///
/// The bound is doubled because an application cannot read while it waits for one of its own
/// operations, such as a blocked send. During that wait, its stack acknowledges up to one window of
/// unread messages in advance, which lets the sender fill the window a second time.
fn unread_overflow(
    h: &History,
    c: &Conditions,
    w: &WindowCapacity,
    incarnation: Incarnation,
    from: Uuid,
    bytes: u64,
    exempt: Option<Exemption>,
) -> Option<Violation> {
    let limit = 2 * (2 * w.bytes + 2 * c.largest_message) + h.no_fc_bytes(from);
    tally::violates(Invariant::BoundedMemory, bytes <= limit, exempt).then(|| {
        let (name, from) = (h.name(incarnation), h.name_of(from));
        let text = format!("{name}: {bytes} unread bytes from {from}, limit {limit}");
        Violation::new(Invariant::BoundedMemory, text)
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    const W: WindowCapacity = WindowCapacity { messages: 10, bytes: 1_000 };

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h, &conditions(), &W))
    }

    fn window(kind: WindowKind, peer: Incarnation, messages: u64, bytes: u64) -> EventKind {
        let peer = id(peer);
        let (low, delivered, received, known) = (0, 0, 9, 9);
        EventKind::Windows(vec![WindowGauge {
            peer,
            kind,
            low,
            delivered,
            received,
            known,
            bytes,
            messages,
        }])
    }

    #[test]
    fn overfull_send_window_violates_bounded_buffers() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, window(WindowKind::Multicast, A, 74, 21_000));
        push(&mut h, A, window(WindowKind::UnicastSend, B, 74, 21_000));
        assert!(found(&h).is_empty());
        push(&mut h, A, window(WindowKind::Multicast, A, 75, 0));
        push(&mut h, A, window(WindowKind::UnicastSend, B, 1, 21_001));
        assert_eq!(check(&h, &conditions(), &W).len(), 2);
        assert_eq!(found(&h), [Invariant::BoundedBuffers]);
    }

    #[test]
    fn no_fc_messages_may_double_a_send_window() {
        let after_no_fc = |fragments: u64, to, messages| {
            let mut h = three_members_in_one_view();
            send(&mut h, A, to);
            h.messages[0].no_fc = true;
            h.messages[0].size = (fragments * conditions().frag_size) as usize;
            push(&mut h, A, window(WindowKind::Multicast, A, messages, 0));
            found(&h)
        };
        assert!(after_no_fc(3, None, 77).is_empty());
        assert_eq!(after_no_fc(3, None, 78), [Invariant::BoundedBuffers]);
        assert!(after_no_fc(50, None, 84).is_empty());
        assert_eq!(after_no_fc(50, None, 85), [Invariant::BoundedBuffers]);
        assert_eq!(after_no_fc(50, Some(B), 75), [Invariant::BoundedBuffers]);
    }

    #[test]
    fn only_control_traffic_may_exceed_a_window() {
        let after_a_fault = |fault: bool, messages, bytes| {
            let mut h = three_members_in_one_view();
            let to = id(B);
            // The sample has `low` = 0, so seqno 0 is acknowledged and only the second control
            // message is still in the window.
            for seqno in [0, 1] {
                push(&mut h, A, EventKind::Trace(Trace::Unicast { to, seqno }));
                push(&mut h, A, EventKind::Trace(Trace::Control { to: Some(to), bytes: 500 }));
            }
            if fault {
                push(&mut h, B, EventKind::Paused(true));
            }
            push(&mut h, A, window(WindowKind::UnicastSend, B, messages, bytes));
            found(&h)
        };
        assert!(after_a_fault(false, 75, 21_000).is_empty());
        assert!(after_a_fault(true, 75, 21_500).is_empty());
        assert_eq!(after_a_fault(false, 75, 21_001), [Invariant::BoundedBuffers]);
        assert_eq!(after_a_fault(true, 75, 21_501), [Invariant::BoundedBuffers]);
        assert_eq!(after_a_fault(true, 76, 21_000), [Invariant::BoundedBuffers]);
    }

    #[test]
    fn unread_bytes_beyond_the_windows_violate_bounded_memory() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::UnreadBytes(vec![(id(B), 6_000)]));
        assert!(found(&h).is_empty());
        push(&mut h, A, EventKind::UnreadBytes(vec![(id(B), 6_001)]));
        assert_eq!(found(&h), [Invariant::BoundedMemory]);
    }

    #[test]
    fn excluded_receiver_may_exceed_the_unread_bound() {
        let mut h = three_members_in_one_view();
        install(&mut h, B, 4, B, &[B, C]);
        push(&mut h, A, EventKind::UnreadBytes(vec![(id(B), 9_000)]));
        assert!(found(&h).is_empty());
    }
}
