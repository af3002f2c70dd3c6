//! The topics of a cluster, combined from the reports of their subscribers.

use super::snapshot::Member;
use rgroups::ObservedView;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The number of topics in a snapshot.
const MAX_TOPICS: usize = 32;

#[derive(Debug, Default, Serialize)]
pub(super) struct Topic {
    pub(super) name: String,
    /// The indices of the members that have reported a subscription.
    pub(super) subscribers: Vec<usize>,
    /// The index of the member with the most unread bytes; `None` if no member has any.
    pub(super) slowest: Option<usize>,
    /// The bytes that the slowest subscriber has not consumed.
    pub(super) unread_bytes: u64,
}

/// Returns the topics, starting with the one whose slowest subscriber is furthest behind.
pub(super) fn build(views: &[ObservedView], members: &[Member]) -> Vec<Topic> {
    let mut by_name = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let Some(report) = views[member.group].report_of(member.id) else { continue };
        for (name, &unread_bytes) in &report.topics {
            let topic = by_name
                .entry(name)
                .or_insert_with(|| Topic { name: name.clone(), ..Topic::default() });
            topic.subscribers.push(index);
            if unread_bytes > topic.unread_bytes {
                topic.slowest = Some(index);
                topic.unread_bytes = unread_bytes;
            }
        }
    }
    let mut topics: Vec<Topic> = by_name.into_values().collect();
    topics.sort_by_key(|topic| Reverse(topic.unread_bytes));
    topics.truncate(MAX_TOPICS);
    topics
}
