//! View synchrony through the public API.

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
