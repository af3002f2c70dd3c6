//! The table of extension kinds, by which a stack routes them to its layers.

use super::Extension;
use crate::ProtId;

/// The static description of an [`Extension`] variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The name of the variant.
    pub name: &'static str,
    /// The protocol that handles it. This id also stands for the protocol's variants, as NAKACK2
    /// does for NAKACK4.
    pub owner: ProtId,
    /// Its relation to the message that carries it.
    pub role: Role,
}

/// The relation of an [`Extension`] to the message that carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The message exists only for the extension, and never reaches an rgroups application. It must
    /// not be sent to a JGroups member, which would deliver it.
    Control,
    /// The extension adds to a message that is complete without it. JGroups ignores it.
    Annotation,
}

const fn control(name: &'static str, owner: ProtId) -> Kind {
    Kind { name, owner, role: Role::Control }
}

const fn annotation(name: &'static str, owner: ProtId) -> Kind {
    Kind { name, owner, role: Role::Annotation }
}

impl Extension {
    /// Returns the description of this variant.
    #[must_use]
    #[inline]
    pub fn kind(&self) -> Kind {
        match self {
            Self::LeaderRequest { .. } => control("LeaderRequest", ProtId::MERGE3),
            Self::LeaderResponse { .. } => control("LeaderResponse", ProtId::MERGE3),
            Self::ReportRequest { .. } => control("ReportRequest", ProtId::MERGE3),
            Self::ReportResponse { .. } => control("ReportResponse", ProtId::MERGE3),
            Self::SuspectsWereReachable => annotation("SuspectsWereReachable", ProtId::FD_SOCK2),
            Self::ProbeSuspect(..) => control("ProbeSuspect", ProtId::VERIFY_SUSPECT2),
            Self::SuspectAlive(..) => control("SuspectAlive", ProtId::VERIFY_SUSPECT2),
            Self::RemoveMember(..) => control("RemoveMember", ProtId::VERIFY_SUSPECT2),
            Self::ConfirmDelivery { .. } => control("ConfirmDelivery", ProtId::NAKACK2),
            Self::DeliveryConfirmed { .. } => control("DeliveryConfirmed", ProtId::NAKACK2),
            Self::MulticastsPurged { .. } => control("MulticastsPurged", ProtId::NAKACK2),
            Self::RepairReport(..) => control("RepairReport", ProtId::NAKACK2),
            Self::RepairCommit(..) => control("RepairCommit", ProtId::NAKACK2),
            Self::MergeBoundary { .. } => control("MergeBoundary", ProtId::NAKACK2),
            Self::UnicastProbe { .. } => control("UnicastProbe", ProtId::UNICAST3),
            Self::LeaveQueued => control("LeaveQueued", ProtId::GMS),
            Self::LeaveAcknowledged => control("LeaveAcknowledged", ProtId::GMS),
            Self::Eviction(..) => control("Eviction", ProtId::GMS),
            Self::FirstForward { .. } => annotation("FirstForward", ProtId::SEQUENCER),
            Self::JoinChallenge { .. } => annotation("JoinChallenge", ProtId::GMS),
            Self::EndOfTerm { .. } => annotation("EndOfTerm", ProtId::SEQUENCER),
            Self::UniformProgress { .. } => control("UniformProgress", ProtId::SEQUENCER),
            Self::StateWindow { .. } => control("StateWindow", ProtId::STATE),
            Self::StateStop { .. } => control("StateStop", ProtId::STATE),
            Self::StateAttempt(..) => annotation("StateAttempt", ProtId::STATE),
            Self::StateReassembling(..) => annotation("StateReassembling", ProtId::STATE),
            Self::StateContents(..) => annotation("StateContents", ProtId::STATE),
            Self::StateOrdered(..) => annotation("StateOrdered", ProtId::STATE),
            Self::AckRequest(..) => annotation("AckRequest", ProtId::RSVP),
            Self::Ack { .. } => control("Ack", ProtId::RSVP),
            Self::AckProbe(..) => control("AckProbe", ProtId::RSVP),
            Self::CoversUnordered { .. } => annotation("CoversUnordered", ProtId::RSVP),
            Self::CoversOrdered { .. } => annotation("CoversOrdered", ProtId::RSVP),
            Self::Flush { .. } => control("Flush", ProtId::RSVP),
            Self::Follows(..) => annotation("Follows", ProtId::RSVP),
            Self::Unframed => annotation("Unframed", ProtId::FORK),
            Self::LeftVoluntarily(..) => annotation("LeftVoluntarily", ProtId::GMS),
            Self::Datagram => control("Datagram", ProtId::UNICAST3),
            Self::AcknowledgedView { .. } => annotation("AcknowledgedView", ProtId::GMS),
            Self::Origin(_) => annotation("Origin", ProtId::GMS),
            Self::Subgroup(_) => annotation("Subgroup", ProtId::GMS),
            Self::SentBeforeViews(_) => annotation("SentBeforeViews", ProtId::GMS),
            Self::RollCall(_) => control("RollCall", ProtId::FD_ALL3),
            Self::PaddedProbe => control("PaddedProbe", ProtId::VERIFY_SUSPECT2),
            Self::PaddedProbeAck => control("PaddedProbeAck", ProtId::VERIFY_SUSPECT2),
            Self::CollectReceipts { .. } => control("CollectReceipts", ProtId::NAKACK2),
            Self::Receipts(_) => control("Receipts", ProtId::NAKACK2),
            Self::Quarantined(_) => control("Quarantined", ProtId::VERIFY_SUSPECT2),
            Self::Acks(_) => control("Acks", ProtId::RSVP),
            Self::Session(_) => control("Session", ProtId::FORK),
            Self::MessagesAbandoned(_) => annotation("MessagesAbandoned", ProtId::GMS),
            Self::StillMember { .. } => control("StillMember", ProtId::VERIFY_SUSPECT2),
            Self::UnicastsAbandoned { .. } => control("UnicastsAbandoned", ProtId::UNICAST3),
            Self::Unreadable(..) => control("Unreadable", ProtId::ENVELOPE),
        }
    }
}
