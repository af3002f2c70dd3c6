//! View synchrony through the public API.
//!
//! `config(kind)` returns an isolated configuration for one transport, `join` and `cluster` start
//! members with it, and a `Member` is a channel (`ch`) with its events. With view synchrony,
//! members that install the same two consecutive views deliver the same multicasts between them.
//! `NotSynchronous` reports a view change without that guarantee, here because B has not enabled
//! it.

use crate::common;

use common::{Kind, TIMEOUT, config, join, next};
use rgroups::Event;

#[test]
fn mixed_view_is_reported_as_not_synchronous() {
    let plain = config(Kind::Tcp);
    let wanted = plain.clone().set("GMS", "view_synchrony", "true").expect("valid");
    let mut a = join(&wanted, "A");
    let b = join(&plain, "B");
    let includes_b = |e: &Option<Event>| matches!(e, Some(Event::View(v)) if v.members().contains(&b.ch.address()));
    let mut reported = Vec::new();
    let view = loop {
        match next(&mut a.events, TIMEOUT) {
            Some(Event::NotSynchronous { view }) => reported.push(view),
            e @ Some(Event::View(_)) if includes_b(&e) => break e,
            Some(_) => {}
            None => break None,
        }
    };
    let Some(Event::View(view)) = view else { panic!("A installs a view with B") };
    assert_eq!(reported, [view.id()], "reported once, before the view");
}
