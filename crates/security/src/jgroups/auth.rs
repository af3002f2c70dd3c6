//! AUTH: checks a token on the messages by which a member joins or merges.

use super::membership;
use bytes::Bytes;
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::wire::header::{AuthToken, GmsKind};
use rgroups_core::wire::{self, Header, ProtId};
use rgroups_core::{
    Batch, Cx, Facility, Flow, Interests, Message, Protocol, Rejection, Spec, Traffic,
};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The sender of a token. It has supplied both fields itself, so they prove nothing.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct AuthPeer<'a> {
    /// Its physical address, if known.
    pub address: Option<SocketAddr>,
    /// Its logical name, if known.
    pub name: Option<&'a str>,
}

/// A custom token for AUTH (JGroups `AuthToken`).
///
/// The methods run on the member's driver and must not block. A token travels in plain text unless
/// the transport uses TLS or a cluster key. The destructor must not panic.
pub trait Authenticator: Send + Sync + 'static {
    /// Returns the name of the token type. For Java members, it is the fully qualified name of a class
    /// that writes its token with one call to `Util.writeByteBuffer`.
    fn class_name(&self) -> &str;

    /// Returns this member's token.
    fn token(&self) -> Bytes;

    /// Returns whether the peer with this token is authorized. A panic counts as `false`.
    fn authenticate(&self, token: &[u8], peer: AuthPeer<'_>) -> bool;
}

/// Returns the AUTH protocol with a custom token. Insert it directly below GMS.
pub fn auth_protocol(authenticator: impl Authenticator) -> ProtocolConfig {
    let scheme: Arc<dyn Scheme> = Arc::new(Custom(authenticator));
    ProtocolConfig::custom("AUTH", move || Auth {
        scheme: Some(Arc::clone(&scheme)),
        checks_responses: true,
    })
}

/// A type of token.
pub(super) trait Scheme: Send + Sync {
    fn token(&self) -> AuthToken;

    /// Returns whether the peer is authorized, or `None` if that depends on an unknown field of `peer`.
    fn verify(&self, token: &AuthToken, peer: AuthPeer<'_>) -> Option<bool>;
}

struct Custom<A>(A);

impl<A: Authenticator> Scheme for Custom<A> {
    fn token(&self) -> AuthToken {
        AuthToken::Custom { class: self.0.class_name().into(), body: Some(self.0.token()) }
    }

    fn verify(&self, token: &AuthToken, peer: AuthPeer<'_>) -> Option<bool> {
        let AuthToken::Custom { class, body: Some(body) } = token else { return Some(false) };
        if class != self.0.class_name() {
            return Some(false);
        }
        match catch_unwind(AssertUnwindSafe(|| self.0.authenticate(body, peer))) {
            Ok(is_authorized) => Some(is_authorized),
            Err(payload) => {
                // The destructor of the payload can panic too.
                catch_unwind(AssertUnwindSafe(|| drop(payload))).unwrap_or_else(std::mem::forget);
                Some(false)
            }
        }
    }
}

pub(super) struct Auth {
    /// `None` in a layer that was built only for validation. It authorizes no peer.
    pub(super) scheme: Option<Arc<dyn Scheme>>,
    /// Whether the responses of coordinators and merge leaders need a token too.
    pub(super) checks_responses: bool,
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Auth")
    }
}

impl Auth {
    fn needs_token(&self, message: &wire::Message) -> bool {
        match membership::gms_kind(message) {
            Some(GmsKind::JoinReq | GmsKind::JoinReqWithState | GmsKind::MergeReq) => true,
            Some(GmsKind::JoinRsp) => {
                self.checks_responses && !membership::is_join_rejection(message)
            }
            Some(GmsKind::MergeRsp | GmsKind::InstallMergeView) => self.checks_responses,
            _ => false,
        }
    }

    fn add_token(&self, message: &mut wire::Message) {
        if self.needs_token(message) {
            let token = self.scheme.as_ref().map(|scheme| Box::new(scheme.token()));
            message.headers.put(ProtId::AUTH, Header::Auth(token));
        }
    }
}

impl Protocol for Auth {
    fn spec(&self) -> Spec {
        Spec {
            id: Some(ProtId::AUTH),
            interests: Interests {
                down: Traffic::Unicast,
                up_with: Some(ProtId::GMS),
                ..Interests::default()
            },
            needs_above: &[Facility::Membership],
            ..Spec::new("AUTH")
        }
    }

    fn down(&mut self, message: &mut Message, _cx: &mut Cx<'_>) -> Flow {
        self.add_token(message);
        Flow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let sender = batch.src;
        cx.retain(batch, |message, cx| {
            let header = message.headers.remove(ProtId::AUTH);
            if !self.needs_token(message) {
                return true;
            }
            let addresses = &cx.group().addresses;
            let name = addresses.name(sender).cloned();
            let peer = AuthPeer { address: addresses.physical(sender), name: name.as_deref() };
            let reason = match (header, &self.scheme) {
                (Some(Header::Auth(Some(token))), Some(scheme)) => {
                    match scheme.verify(&token, peer) {
                        Some(true) => return true,
                        Some(false) => "authentication failed",
                        // The peer repeats its request, by which time discovery has supplied its details.
                        None => return false,
                    }
                }
                _ => "the message has no AUTH token",
            };
            let name = name
                .map_or_else(|| sender.to_string(), |name| name.escape_debug().take(100).collect());
            cx.reject_peer(
                Rejection::Unauthorized,
                sender,
                format!("AUTH rejected {name}: {reason}"),
            );
            if membership::is_join_request(message) {
                cx.send_down(membership::join_rejection(sender, reason));
            }
            // A merge request gets no response, because that would have to carry this member's token.
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct PanicsOnDrop;

    impl Drop for PanicsOnDrop {
        fn drop(&mut self) {
            panic!("a faulty destructor");
        }
    }

    struct Faulty;

    impl Authenticator for Faulty {
        fn class_name(&self) -> &str {
            "Faulty"
        }

        fn token(&self) -> Bytes {
            Bytes::new()
        }

        fn authenticate(&self, _token: &[u8], _peer: AuthPeer<'_>) -> bool {
            std::panic::panic_any(PanicsOnDrop)
        }
    }

    #[test]
    fn panic_with_a_faulty_payload_rejects_the_peer() {
        let scheme = Custom(Faulty);
        let peer = AuthPeer { address: None, name: None };
        assert_eq!(scheme.verify(&scheme.token(), peer), Some(false));
    }
}
