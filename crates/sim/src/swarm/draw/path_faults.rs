//! Adds faults that leave a path partly working to a randomized simulation run: outages of IP multicast
//! on UDP, and small MTUs and slow handshakes on TCP.

use super::{Action, FAULTS_FROM, FAULTS_UNTIL, ScheduleBuilder};
use crate::cluster::MAX_HANDSHAKE_TIME;
use crate::swarm::{Profile, Transport};
use rgroups_core::Duration;

/// The largest TCP segment that a path with a small MTU carries, in bytes.
const SEGMENT_LIMIT: usize = 1_400;

impl ScheduleBuilder {
    pub(super) fn path_faults(&mut self, profile: Profile, transport: Transport) {
        // These profiles check bounds that hold only without such faults.
        if matches!(profile, Profile::Lan | Profile::Foreign | Profile::LongPartition) {
            return;
        }
        let from = self.random_duration(FAULTS_FROM, FAULTS_UNTIL - Duration::from_secs(5));
        let until = self.random_duration(from, FAULTS_UNTIL);
        match transport {
            Transport::Udp => {
                self.at(from, Action::MulticastDown(true));
                self.at(until, Action::MulticastDown(false));
            }
            Transport::Tcp if self.rng.chance(0.5) => {
                let name = self.random_node();
                self.at(from, Action::SmallMtu(name, SEGMENT_LIMIT));
            }
            Transport::Tcp => {
                // Most connections are opened while the group forms.
                let from = if self.rng.chance(0.5) { Duration::ZERO } else { from };
                let time = self.random_duration(Duration::from_millis(100), MAX_HANDSHAKE_TIME);
                self.at(from, Action::HandshakeTime(time));
                self.at(until, Action::HandshakeTime(Duration::ZERO));
            }
            Transport::InProcess => {}
        }
    }
}
