//! Routes, and the frames that carry their messages (docs/internals/flow-control.md).
//!
//! A *route frame* is the payload of an ordinary bytes message between rgroups members. Its route
//! is not a header, so that frames form [message runs](crate::run) and are charged in full by flow
//! control. A raw payload that happens to start with [`MAGIC`] is marked with
//! [`Extension::Unframed`](crate::Extension::Unframed).
//!
//! | bytes | field |
//! |-------|-------|
//! | 4 | [`MAGIC`] |
//! | 1 | flags: 1 the sender's own readers skip the message, 2 it has headers |
//! | 1 | [`RouteKind`] |
//! | 1 + n | the length of the name, and the name in UTF-8 |
//! | 4 + n | with flag 2: the length of the application's headers, and their encoding |
//! | … | the body |

use crate::Uuid;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::borrow::Borrow;
use core::fmt;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The first bytes of a route frame. No UTF-8 text starts with them. The last one is the version.
pub const MAGIC: [u8; 4] = [0xf5, b'R', b'G', 1];

/// The maximum length of a name in a route frame, in bytes.
pub const MAX_NAME: usize = 255;

const NO_ECHO: u8 = 1;
const HAS_HEADERS: u8 = 2;

/// The kind of a [`Route`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteKind {
    /// Raw messages, which are framed only if they have headers.
    Raw = 0,
    /// A topic.
    Topic = 1,
    /// An RPC method. Only one-way calls are framed.
    Method = 2,
    /// A fork channel, whose messages have JGroups' FORK header instead.
    Fork = 3,
    /// The body is a [`RouteControl`].
    Control = 4,
    /// All topics whose names start with this name, which is empty or ends with `/`. No message has such
    /// a route.
    Prefix = 5,
}

impl RouteKind {
    /// Returns the kind of the route with this [key](Route::key), if it is known.
    #[must_use]
    #[inline]
    pub fn of(key: &[u8]) -> Option<Self> {
        let all = [Self::Raw, Self::Topic, Self::Method, Self::Fork, Self::Control, Self::Prefix];
        all.get(usize::from(*key.first()?)).copied()
    }
}

/// A *route*: a stream of messages with readers, acknowledgements and a share of the credit of its
/// own. Topics, RPC methods and fork channels are *named* routes, and raw messages are the unnamed
/// one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Vec<u8>", into = "Vec<u8>")]
pub struct Route(Bytes);

/// The route of raw messages.
pub static RAW: Route = Route(Bytes::from_static(&[RouteKind::Raw as u8, 0]));

impl Route {
    /// Creates a route. It fits a frame only if `name` has at most [`MAX_NAME`] bytes.
    #[must_use]
    pub fn new(kind: RouteKind, name: &str) -> Self {
        [&[kind as u8, name.len() as u8], name.as_bytes()].concat().into()
    }

    /// Creates the route of a fork channel.
    #[must_use]
    pub fn fork(stack: &str, channel: &str) -> Self {
        let start = [RouteKind::Fork as u8, stack.len() as u8];
        [&start, stack.as_bytes(), b"/", channel.as_bytes()].concat().into()
    }

    /// Returns the bytes that identify the route: its kind and name, as in a frame.
    #[must_use]
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether the route is of this kind.
    #[must_use]
    #[inline]
    pub fn is(&self, kind: RouteKind) -> bool {
        self.0.first() == Some(&(kind as u8))
    }

    /// Returns whether the readers of this route get the messages of `route`.
    #[must_use]
    pub fn covers(&self, route: &Route) -> bool {
        self == route || prefixes(route.key()).any(|prefix| prefix.key()[..] == *self.key())
    }

    /// Returns the name, which may come from the network.
    #[must_use]
    pub fn name(&self) -> String {
        String::from_utf8_lossy(self.0.get(2..).unwrap_or_default()).into_owned()
    }
}

/// A [prefix](RouteKind::Prefix) of a topic's name.
#[derive(Clone, Copy, Debug)]
pub struct Prefix<'a>(&'a [u8]);

impl Prefix<'_> {
    /// Returns the [key](Route::key) of its route.
    #[must_use]
    pub fn key(self) -> SmallVec<u8, 64> {
        let mut key = SmallVec::from([RouteKind::Prefix as u8, self.0.len() as u8]);
        key.extend_from_slice_copy(self.0);
        key
    }
}

/// Returns the prefixes that cover the route with this key, longest first. Only a topic has any.
pub fn prefixes(key: &[u8]) -> impl Iterator<Item = Prefix<'_>> {
    let name = key.get(2..).filter(|_| RouteKind::of(key) == Some(RouteKind::Topic));
    name.into_iter().flat_map(|name| {
        let ends = (0..=name.len()).rev().filter(|end| *end == 0 || name[end - 1] == b'/');
        ends.map(|end| Prefix(&name[..end]))
    })
}

impl From<Vec<u8>> for Route {
    fn from(key: Vec<u8>) -> Self {
        Self(key.into())
    }
}

impl From<Route> for Vec<u8> {
    fn from(route: Route) -> Self {
        route.0.into()
    }
}

impl Borrow<[u8]> for Route {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match RouteKind::of(&self.0) {
            Some(RouteKind::Raw) => return f.write_str("raw messages"),
            Some(RouteKind::Topic) => "topic",
            Some(RouteKind::Prefix) => "the topics with the prefix",
            Some(RouteKind::Method) => "method",
            Some(RouteKind::Fork) => "fork channel",
            Some(RouteKind::Control) | None => "route",
        };
        write!(f, "{kind} {:?}", self.name())
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The parts of a route frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteFrame<'a> {
    /// The [key](Route::key) of the route.
    pub route: &'a [u8],
    /// Whether the sender's own readers receive the message.
    pub echo: bool,
    /// The application's encoded headers; empty if there are none.
    pub headers: &'a [u8],
    /// The rest of the payload.
    pub body: &'a [u8],
}

impl<'a> RouteFrame<'a> {
    /// Returns whether `payload` starts like a frame.
    #[must_use]
    #[inline]
    pub fn has_magic(payload: &[u8]) -> bool {
        payload.first_chunk() == Some(&MAGIC)
    }

    /// Decodes a frame. Returns `None` if `payload` is not one.
    #[must_use]
    #[inline]
    pub fn read(payload: &'a [u8]) -> Option<Self> {
        let (&flags, rest) = payload.strip_prefix(&MAGIC)?.split_first()?;
        let (route, mut body) = rest.split_at_checked(2 + usize::from(*rest.get(1)?))?;
        let mut headers: &[u8] = &[];
        if flags & HAS_HEADERS != 0 {
            let (length, rest) = body.split_first_chunk()?;
            (headers, body) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        }
        Some(Self { route, echo: flags & NO_ECHO == 0, headers, body })
    }

    /// Returns the name of the route, which should be UTF-8.
    #[must_use]
    pub fn name(&self) -> &'a [u8] {
        self.route.get(2..).unwrap_or_default()
    }

    /// Appends the frame to `out`. Bytes that are appended afterwards extend its body.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        let mut flags = if self.echo { 0 } else { NO_ECHO };
        if !self.headers.is_empty() {
            flags |= HAS_HEADERS;
        }
        out.extend_from_slice(&MAGIC);
        out.push(flags);
        out.extend_from_slice(self.route);
        if !self.headers.is_empty() {
            out.extend_from_slice(&(self.headers.len() as u32).to_be_bytes());
            out.extend_from_slice(self.headers);
        }
        out.extend_from_slice(self.body);
    }

    /// Encodes the frame.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        const FIXED_LEN: usize = 9;
        let variable_len = self.route.len() + self.headers.len() + self.body.len();
        let mut out = Vec::with_capacity(FIXED_LEN + variable_len);
        self.write(&mut out);
        out.into()
    }
}

/// The body of a frame of an RPC method: a count (2 bytes), the UUIDs of that many members that must
/// not execute the call (16 bytes each), and the arguments.
#[derive(Clone, Copy, Debug)]
pub struct OneWayCall<'a> {
    excluded: &'a [u8],
    /// The encoded arguments.
    pub args: &'a [u8],
}

impl<'a> OneWayCall<'a> {
    /// Decodes the body of a frame.
    #[must_use]
    pub fn read(body: &'a [u8]) -> Option<Self> {
        let (count, rest) = body.split_first_chunk()?;
        let (excluded, args) =
            rest.split_at_checked(16 * usize::from(u16::from_be_bytes(*count)))?;
        Some(Self { excluded, args })
    }

    /// Appends the body of a frame to `out`.
    pub fn write(excluded: &[Uuid], args: &[u8], out: &mut Vec<u8>) {
        let count = u16::try_from(excluded.len()).unwrap_or(u16::MAX);
        out.extend(count.to_be_bytes());
        out.extend(excluded.iter().take(count.into()).flat_map(|member| uuid_bytes(*member)));
        out.extend_from_slice(args);
    }

    /// Returns whether `member` must not execute the call.
    #[must_use]
    pub fn excludes(&self, member: Uuid) -> bool {
        self.excluded.chunks(16).any(|excluded| excluded == uuid_bytes(member))
    }
}

fn uuid_bytes(member: Uuid) -> [u8; 16] {
    (u128::from(member.msb) << 64 | u128::from(member.lsb)).to_be_bytes()
}

/// Returns how many of the first `payloads` belong together: they are frames with the route and the
/// flags of the first, or none is a frame.
#[must_use]
#[inline]
pub fn same_route_len(payloads: &[Bytes]) -> usize {
    let Some(first) = payloads.first() else { return 0 };
    let rest = payloads[1..].iter();
    1 + match RouteFrame::read(first) {
        Some(frame) => {
            let prefix = &first[..MAGIC.len() + 1 + frame.route.len()];
            rest.take_while(|payload| starts_with(payload, prefix)).count()
        }
        None => rest.take_while(|payload| !RouteFrame::has_magic(payload)).count(),
    }
}

/// Like `slice::starts_with`, but compares a prefix of typical length as two overlapping words,
/// which is faster than a call of `memcmp`.
#[inline]
fn starts_with(payload: &[u8], prefix: &[u8]) -> bool {
    fn ends<const N: usize>(bytes: &[u8]) -> (Option<&[u8; N]>, Option<&[u8; N]>) {
        (bytes.first_chunk(), bytes.last_chunk())
    }

    let Some(start) = payload.get(..prefix.len()) else { return false };
    match prefix.len() {
        8..=16 => ends::<8>(start) == ends::<8>(prefix),
        17..=32 => ends::<16>(start) == ends::<16>(prefix),
        _ => start == prefix,
    }
}

/// A message of the flow control of routes, in the [postcard] format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteControl {
    /// Follows the messages up to this offset, and asks for reports until they are consumed.
    Probe(RouteOffset),
    /// Answers a probe: the receiver has consumed the messages up to this offset.
    Consumed(RouteOffset),
    /// Replaces the sender's previous status.
    Status(WaitStatus),
}

/// A position in the messages that one sender has sent on a route to one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteOffset {
    /// The route.
    pub route: Route,
    /// Whether the messages are multicasts.
    pub multicast: bool,
    /// The number of the sender's window. Offsets start at 0 in each.
    pub window: u64,
    /// The cost of the messages before the position, in bytes.
    pub offset: u64,
}

/// One member's part of the wait-for graph.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitStatus {
    /// The readers that cannot read on.
    pub readers: Vec<BlockedReader>,
    /// The senders of whose unconsumed messages these readers hold a substantial part.
    pub starved: Vec<Uuid>,
    /// The routes on which senders must pause, because their readers use the reply reserve.
    pub paused: Vec<Route>,
}

/// A reader whose task waits for flow control.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedReader {
    /// The route that it reads.
    pub route: Route,
    /// The senders of its unconsumed messages.
    pub senders: Vec<Uuid>,
    /// The members that block its send.
    pub waits_for: Vec<Uuid>,
    /// The route whose window or pause blocks the send; `None` if it lacks credit.
    pub waits_on: Option<Route>,
}

impl RouteControl {
    /// Decodes the body of a control frame.
    #[must_use]
    pub fn read(body: &[u8]) -> Option<Self> {
        crate::envelope::from_postcard(body)
    }

    /// Encodes a control frame.
    #[must_use]
    pub fn to_frame(&self) -> Bytes {
        let body = postcard::to_vec(self).expect("postcard supports all fields");
        let route = &[RouteKind::Control as u8, 0];
        RouteFrame { route, echo: true, headers: &[], body: &body }.to_bytes()
    }
}
