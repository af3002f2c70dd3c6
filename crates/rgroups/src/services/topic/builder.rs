//! What a member declares about topics before it joins.

use std::sync::{Arc, OnceLock, Weak};

use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::{Command, RouteEvent};

use super::Subscription;
use super::subscription::check_name;
use crate::channel::{Extension, Owner};
use crate::driver::command_queue::Request;
use crate::driver::delivery::{Inbox, Routes};
use crate::types::carriers::Carrier;
use crate::{Channel, ChannelBuilder, ConfigError, ConnectError};

impl ChannelBuilder {
    /// Subscribes to the topic called `name` before the join, so that the subscription receives every
    /// message whose publish starts after the join has returned.
    ///
    /// The join waits until the other members know the subscription, as
    /// [`Topic::subscribe`](super::Topic::subscribe) does. The subscription belongs to the first join of this
    /// builder or a clone of it; a second join fails while it exists. If the join fails or never happens, the
    /// stream ends.
    pub fn subscribe<T>(&mut self, name: &str) -> Subscription<T> {
        self.subscribe_to(RouteKind::Topic, name)
    }

    /// Like [`ChannelBuilder::subscribe`], for all topics whose names start with `prefix`. See
    /// [`Channel::subscribe_prefix`]. The join fails unless `prefix` is empty or ends with `/`.
    pub fn subscribe_prefix<T>(&mut self, prefix: &str) -> Subscription<T> {
        self.subscribe_to(RouteKind::Prefix, prefix)
    }

    fn subscribe_to<T>(&mut self, kind: RouteKind, name: &str) -> Subscription<T> {
        let inbox = Inbox::new(Route::new(kind, name));
        let subscription = Subscription::new(Arc::clone(&inbox), OnceLock::new());
        let early = EarlySubscription { inbox, channel: Arc::downgrade(&subscription.channel) };
        self.add_extension(early);
        subscription
    }

    /// Has this member receive all direct topics whose names start with `prefix`, with or without a
    /// subscription. Default: no prefix.
    ///
    /// [`Topic::subscribe`](super::Topic::subscribe) then returns at once for these topics, even while another
    /// member is silent. This suits a gateway that subscribes for each client connection. The member discards
    /// the messages that it has no subscription for.
    ///
    /// The join fails unless `prefix` is empty or ends with `/`.
    pub fn interest(mut self, prefix: &str) -> Self {
        self.add_extension(StandingInterest(Route::new(RouteKind::Prefix, prefix)));
        self
    }

    /// Makes this member publish `topics` to all members, as reliable multicasts. Default: topics are
    /// [direct](crate::topic#direct-and-broadcast-topics), unless the stack has total order or view synchrony.
    ///
    /// `topics` is the name of a topic, a prefix that ends with `/`, or empty for all topics. The most
    /// specific declaration applies. Subscribers declare nothing.
    pub fn broadcast(mut self, topics: &str) -> Self {
        self.carriers.declared.insert(topics.to_owned(), Carrier::Broadcast);
        self
    }

    /// Makes this member publish `topics` only to their subscribers, although the stack or a less specific
    /// declaration makes them [broadcast](ChannelBuilder::broadcast). They then have neither total order nor
    /// view synchrony.
    pub fn direct(mut self, topics: &str) -> Self {
        self.carriers.declared.insert(topics.to_owned(), Carrier::Direct);
        self
    }
}

fn refusal(route: &Route, reason: &str) -> ConnectError {
    ConfigError::Stack(vec![format!("cannot subscribe to {route}: {reason}")]).into()
}

/// A subscription that waits for its member to start.
#[derive(Debug)]
struct EarlySubscription {
    inbox: Arc<Inbox>,
    channel: Weak<OnceLock<Channel>>,
}

impl Extension for EarlySubscription {
    fn start(&self, owner: &Arc<Owner>, _seed: u64) -> Result<(), ConnectError> {
        let route = &self.inbox.route;
        check_name(route).map_err(|reason| refusal(route, &reason))?;
        if self.channel.strong_count() == 0 || Routes::add(&owner.shared, &self.inbox) {
            return Ok(());
        }
        let reason =
            "the subscription belongs to an earlier join; subscribe after cloning the builder";
        Err(refusal(route, reason))
    }

    fn joined(&self, channel: &Channel) {
        if let Some(slot) = self.channel.upgrade() {
            slot.get_or_init(|| channel.clone());
        }
    }
}

impl Drop for EarlySubscription {
    fn drop(&mut self) {
        if !self.inbox.is_bound() {
            self.inbox.end();
        }
    }
}

/// A prefix that the member wants without a reader.
#[derive(Debug)]
struct StandingInterest(Route);

impl Extension for StandingInterest {
    fn start(&self, owner: &Arc<Owner>, _seed: u64) -> Result<(), ConnectError> {
        check_name(&self.0).map_err(|reason| refusal(&self.0, &reason))?;
        let subscribe = Command::Route(RouteEvent::Subscribe(self.0.clone()));
        owner.shared.commands.push(Request::Command(subscribe));
        Ok(())
    }
}
