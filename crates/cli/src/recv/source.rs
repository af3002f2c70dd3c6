//! The stream that `recv` reads: raw messages, a topic, or the topics under a prefix.

use crate::args::RecvArgs;
use crate::failure::Failure;
use crate::join;
use crate::json::Json;
use rgroups::topic::{Item, Subscription};
use rgroups::{Channel, Event, Events, Views};

/// A stream of messages and views.
pub(super) enum Source {
    Raw(Events),
    /// Has no [`Events`], so that blocked output does not delay the senders of raw messages.
    Topic {
        subscription: Subscription<Json>,
        views: Views,
    },
}

/// An element of a [`Source`].
pub(super) enum Incoming {
    Event(Event),
    Topic(Item<Json>),
}

/// Warns if `topic` looks like a pattern of Redis, NATS or MQTT. It is still a valid name.
fn warn_of_wildcard(topic: &str) {
    if topic.contains('*') || topic.ends_with(['>', '#']) {
        crate::output::warning(&format!(
            "topics have no wildcards, so this receives only the topic named {topic:?}; \
             use --prefix for all topics under a prefix"
        ));
    }
}

impl Source {
    /// Joins the cluster. The source has all messages from the first view on.
    pub(super) async fn join(args: &RecvArgs) -> Result<(Channel, Self), Failure> {
        let Some(name) = args.topic.as_ref().or(args.prefix.as_ref()) else {
            let (ch, events) = join::join(&args.cluster, &args.join).await?;
            return Ok((ch, Self::Raw(events)));
        };
        if let Some(topic) = &args.topic {
            warn_of_wildcard(topic);
        }
        let mut builder = join::builder(&args.join)?.administrative();
        let subscription = match args.prefix {
            Some(_) => builder.subscribe_prefix(name),
            None => builder.subscribe(name),
        };
        let ch =
            join::within_timeout(&args.cluster, &args.join, builder.join(&args.cluster)).await?;
        let views = ch.views();
        Ok((ch, Self::Topic { subscription, views }))
    }

    /// Acknowledges the previous batch, and returns up to `limit` elements, or none if the channel
    /// has closed. Cancel safe.
    pub(super) async fn next_batch(&mut self, limit: usize) -> Vec<Incoming> {
        match self {
            Self::Raw(events) => {
                let mut batch = Vec::new();
                events.next_batch(&mut batch, limit).await;
                batch.into_iter().map(Incoming::Event).collect()
            }
            Self::Topic { subscription, views } => {
                subscription.ack();
                let mut batch = Vec::new();
                tokio::select! {
                    biased;
                    Some(view) = views.next() => return vec![Incoming::Event(Event::View(view))],
                    _ = subscription.next_batch(&mut batch, limit) => {}
                }
                batch.into_iter().map(Incoming::Topic).collect()
            }
        }
    }

    /// Reports the messages of the last batch to their senders as failed.
    pub(super) fn fail(&mut self) {
        match self {
            Self::Raw(events) => events.fail(),
            Self::Topic { subscription, .. } => subscription.fail(),
        }
    }
}
