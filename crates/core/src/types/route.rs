//! Finds the [route](crate::wire::route::Route) of a message.

use crate::types::capabilities::is_rgroups;
use crate::types::message::fork_of;
use crate::wire::route::{Route, RouteFrame, RouteKind};
use crate::wire::{Extension, ProtId};
use crate::{Uuid, wire};
use alloc::borrow::Cow;

/// Returns the frame that is the payload of a message from `src`, if it has one.
#[must_use]
#[inline]
pub fn frame_of(src: Uuid, m: &wire::Message) -> Option<RouteFrame<'_>> {
    let frame = RouteFrame::read(m.body.as_bytes()?)?;
    let is_opaque = !is_rgroups(src)
        || m.headers.get(ProtId::REQUEST_CORRELATOR).is_some()
        || m.headers.extensions().any(|extension| *extension == Extension::Unframed);
    if is_opaque { None } else { Some(frame) }
}

/// Returns the [key](Route::key) of the named route in the frame or the FORK header of a message.
#[must_use]
#[inline]
pub fn named_route(src: Uuid, m: &wire::Message) -> Option<Cow<'_, [u8]>> {
    if let Some(frame) = frame_of(src, m)
        && RouteKind::of(frame.route) != Some(RouteKind::Raw)
    {
        return Some(Cow::Borrowed(frame.route));
    }
    let (stack, channel) = fork_of(m)?;
    Some(Cow::Owned(Route::fork(stack, channel).into()))
}

/// Returns the kind of the [`named_route`] of a message.
pub(crate) fn route_kind(src: Uuid, m: &wire::Message) -> Option<RouteKind> {
    RouteKind::of(&named_route(src, m)?)
}
