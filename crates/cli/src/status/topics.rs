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
    /// The indices of the members that are known to subscribe.
    pub(super) subscribers: Vec<usize>,
    /// Whether a further member may subscribe, because it has too many topics to report them all.
    pub(super) subscribers_truncated: bool,
    /// The index of the member with the oldest backlog; `None` if no member has one.
    pub(super) slowest: Option<usize>,
    /// The bytes that the slowest subscriber has not consumed.
    pub(super) unread_bytes: u64,
    /// The age of its oldest unread message, in whole seconds.
    pub(super) oldest_unread_s: u64,
}

impl Topic {
    fn severity(&self) -> (u64, u64) {
        (self.oldest_unread_s, self.unread_bytes)
    }
}

/// Returns the topics, starting with the one whose slowest subscriber is furthest behind, and whether
/// there are more.
pub(super) fn build(views: &[ObservedView], members: &[Member]) -> (Vec<Topic>, bool) {
    let mut reports = Vec::new();
    for (index, member) in members.iter().enumerate() {
        reports.extend(views[member.group].report_of(member.id).map(|report| (index, report)));
    }
    let mut by_name = BTreeMap::new();
    for (index, report) in &reports {
        for (name, backlog) in &report.topics {
            let topic = by_name
                .entry(name)
                .or_insert_with(|| Topic { name: name.clone(), ..Topic::default() });
            if backlog.severity() > topic.severity() {
                topic.slowest = Some(*index);
                topic.unread_bytes = backlog.unread_bytes;
                topic.oldest_unread_s = backlog.oldest_unread.as_secs();
            }
        }
    }
    let is_truncated = by_name.len() > MAX_TOPICS
        || reports.iter().any(|(_, report)| report.topic_count > report.topics.len() as u64);
    let mut topics: Vec<Topic> = by_name.into_values().collect();
    topics.sort_by_key(|topic| Reverse(topic.severity()));
    topics.truncate(MAX_TOPICS);
    for topic in &mut topics {
        for (index, report) in &reports {
            match report.subscribes_to(&topic.name) {
                Some(true) => topic.subscribers.push(*index),
                Some(false) => {}
                None => topic.subscribers_truncated = true,
            }
        }
    }
    (topics, is_truncated)
}
