//! Topic traffic that saturates a member's link.

use super::Run;
use bytes::Bytes;
use rgroups::Channel;
use rgroups::codec::Raw;
use rgroups::topic::Topic;
use std::time::Duration;
use tokio::time::timeout;

/// The rate of a publisher's link, in bits per second. A low rate keeps the flood cheap to simulate.
const PUBLISHER_RATE: u64 = 20_000_000;

fn topic(channel: &Channel) -> Topic<Bytes, Raw> {
    channel.topic("bulk").with_codec::<Raw>()
}

pub(super) async fn read(channel: Channel) {
    let mut subscription = topic(&channel).subscribe().await;
    while subscription.next().await.is_some() {}
}

impl Run {
    /// Makes `publisher` publish as fast as flow control allows, for `duration`. Returns at once, so
    /// that the next fault may hit the flood. The host keeps its link rate.
    pub(super) fn flood_topic(&self, publisher: usize, duration: Duration) {
        let Some(channel) = self.app.shared().channels.get(&publisher).cloned() else { return };
        if self.app.network.uses_tcp() {
            self.app.shared().history.count("TCP flood");
        }
        let host = &self.hosts[publisher];
        host.set_link_rate(Some(PUBLISHER_RATE));
        let payload = Bytes::from(vec![0; 5_000 + self.app.below(100_000) as usize]);
        // A member that is alone in its view is not limited by any link.
        let count = 10_000_000 / payload.len();
        host.spawn(timeout(duration, async move {
            let topic = topic(&channel);
            for _ in 0..count {
                // The member may be closing.
                let _ = topic.publish(&payload).await;
            }
        }));
    }
}
