//! Protocol orders that JGroups accepts and rgroups does not run as written.

use super::assemble::Assembly;
use super::source::Session;
use rgroups_core::Facility;
use rgroups_core::plan::{ProtocolConfig, StackPlan};

const CREDITS: [Facility; 2] = [Facility::MulticastCredits, Facility::UnicastCredits];

fn provides(protocol: &ProtocolConfig, any_of: &[Facility]) -> bool {
    protocol.build().spec().provides.iter().any(|f| any_of.contains(f))
}

/// Moves flow control that is directly below GMS, or separated from it only by STABLE, above GMS.
/// Neither protocol changes the application's messages, so both orders charge the same bytes.
pub(super) fn lift_flow_control(session: &mut Session, assembly: &mut Assembly) {
    let protocols = &mut assembly.plan.protocols;
    let Some(mut gms) = protocols.iter().position(|p| provides(p, &[Facility::Membership])) else {
        return;
    };
    for i in (0..gms).rev() {
        if provides(&protocols[i], &CREDITS) {
            let name = protocols[i].name();
            protocols[i..=gms].rotate_left(1);
            gms -= 1;
            if let Some((_, at)) = assembly.protocol_spans.iter().find(|(n, _)| *n == name) {
                let message = format!(
                    "{name} runs above GMS: it can only count the messages of members, and the \
                     wire format is the same"
                );
                session.note("RG0112", *at, message);
            }
        } else if !provides(&protocols[i], &[Facility::Stability]) {
            break;
        }
    }
}

/// Explains why the protocol `lower` must be below `upper`, if that is not obvious.
pub(super) fn reason(plan: &StackPlan, lower: &str, upper: &str) -> Option<&'static str> {
    use Facility::{Fragmentation, Membership, StateTransfer, SyncSends, TotalOrder};
    let reasons: [(&[Facility], &[Facility], &str); 7] = [
        (
            &[Membership],
            &CREDITS,
            "flow control would count the messages that GMS holds for a member that is still joining, and their credit would be lost",
        ),
        (
            &[Membership],
            &[TotalOrder],
            "a view that replaces a failed sequencer cannot be ordered by it; view synchrony orders views instead",
        ),
        (
            &CREDITS,
            &[TotalOrder],
            "the sequencer would multicast forwarded messages without credit, so its queues would be unbounded",
        ),
        (
            &[TotalOrder],
            &[SyncSends, StateTransfer],
            "acknowledgements and states must refer to the ordered messages, not to their envelopes",
        ),
        (
            &CREDITS,
            &[StateTransfer],
            "a state transfer holds multicasts or skips those that the state contains, and their credit would be lost",
        ),
        (
            &[Fragmentation],
            &[StateTransfer],
            "a state would not be fragmented, and could contain a part of a fragmented multicast",
        ),
        (&[Facility::ReliableUnicast], &[Membership], UNICAST_REASON),
    ];
    let (lower, upper) = (plan.find(lower)?, plan.find(upper)?);
    let applies = |(below, above, _): &(&[Facility], &[Facility], _)| {
        provides(lower, below) && provides(upper, above)
    };
    reasons.into_iter().find(applies).map(|(.., why)| why)
}

/// Why a stack needs reliable unicast although JGroups runs without it.
pub(super) const UNICAST_REASON: &str =
    "without it, a lost unicast is never retransmitted, not even over TCP after a reconnect";
