//! Bounds the connections to non-members that the transport opens at the same time.
//!
//! A discovery source may list any number of addresses that never respond, and each attempt holds a
//! file descriptor until it times out. Frames that need a further attempt wait in a queue.
//! Connections to members of the view are not limited, and never wait.

use super::frames::StreamFrame;
use super::links::Links;
use super::out::Out;
use crate::{DropReason, Duration, Time};
use alloc::collections::VecDeque;
use core::net::SocketAddr;

/// The maximum number of connection attempts to non-members.
pub(super) const MAX_ATTEMPTS: usize = 64;
/// The time after which an attempt is abandoned if frames are waiting.
pub(super) const MIN_ATTEMPT_TIME: Duration = Duration::from_millis(500);
/// The maximum number of waiting frames. A further one replaces the oldest.
pub(super) const MAX_WAITING: usize = 256;

/// Returns whether an address is that of a member of the view.
pub(super) type IsMember<'a> = &'a mut dyn FnMut(SocketAddr) -> bool;

/// The connection attempts to non-members, and the frames that wait for one.
#[derive(Debug, Default)]
pub(super) struct Dialer {
    /// The peers with the start of their attempts, oldest first. Some attempts may have ended.
    attempts: VecDeque<(SocketAddr, Time)>,
    waiting: VecDeque<(SocketAddr, StreamFrame)>,
}

impl Dialer {
    /// Sends a frame to a peer that has no connection.
    #[cold]
    pub(super) fn send(
        &mut self,
        now: Time,
        (to, frame): (SocketAddr, StreamFrame),
        links: &mut Links,
        is_member: IsMember<'_>,
        out: &mut Out,
    ) {
        if is_member(to) {
            return links.send(now, to, frame, out);
        }
        if self.waiting.len() == MAX_WAITING {
            let dropped = self.waiting.pop_front().map(|(to, _)| to);
            out.unsent(now, dropped, DropReason::OverLimit);
        }
        self.waiting.push_back((to, frame));
        self.advance(now, links, is_member, out);
    }

    /// Sends as many waiting frames as the limit allows.
    pub(super) fn advance(
        &mut self,
        now: Time,
        links: &mut Links,
        is_member: IsMember<'_>,
        out: &mut Out,
    ) {
        if self.waiting.is_empty() {
            return;
        }
        self.attempts.retain(|(to, _)| {
            links.is_open_or_pending(*to) && !links.is_up(*to) && !is_member(*to)
        });
        while let Some((to, frame)) = self.waiting.pop_front() {
            let Some(frame) = links.send_without_connecting(now, to, frame, out) else { continue };
            if self.attempts.len() == MAX_ATTEMPTS {
                let (oldest, since) = self.attempts[0];
                if now < since + MIN_ATTEMPT_TIME {
                    return self.waiting.push_front((to, frame));
                }
                self.attempts.pop_front();
                links.close(now, oldest, out);
            }
            self.attempts.push_back((to, now));
            links.send(now, to, frame, out);
        }
    }

    /// Returns the time at which [`Dialer::advance`] must be called next.
    pub(super) fn deadline(&self) -> Option<Time> {
        let (_, since) = self.attempts.front().filter(|_| !self.waiting.is_empty())?;
        Some(*since + MIN_ATTEMPT_TIME)
    }
}
