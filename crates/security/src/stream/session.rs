//! The TLS state of one connection. It performs no I/O of its own.

use super::proofs::{self, KeyProofs};
use super::{Configs, Side, cluster_key};
use crate::{Keyring, Rejected};
use bytes::BytesMut;
use rgroups_core::Rejection;
use rgroups_core::wire::tcp::COOKIE;
use rustls::pki_types::{IpAddr, ServerName};
use rustls::{
    AlertDescription, CertificateError, ClientConnection, Connection, Error, ServerConnection,
};
use std::io::{self, BufRead as _, IoSlice, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The detail of the rejection of a certificate that the truststore does not cover.
pub(super) const UNTRUSTED: &str =
    "the peer's certificate is not trusted: neither it nor its issuer is in the truststore";

/// The maximum plaintext that one call to [`Session::encrypt`] takes, in bytes.
const MAX_BATCH: usize = 256 << 10;

/// How the peer is authenticated.
enum Authentication {
    Certificates,
    /// By a cluster key, in a handshake that is not complete.
    Handshake(Keyring, Side),
    ClusterKey(Box<KeyProofs>),
}

/// One TLS connection.
pub struct Session {
    tls: Connection,
    authentication: Authentication,
    /// Whether any bytes have arrived.
    has_received: bool,
    /// Whether the peer has sent `close_notify`.
    peer_closed: bool,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("established", &self.is_established())
            .finish_non_exhaustive()
    }
}

impl Session {
    pub(super) fn new(
        configs: &Configs,
        side: Side,
        keyring: Option<&Keyring>,
    ) -> Result<Self, Rejected> {
        // Host names are not verified, so any name will do.
        let name = ServerName::IpAddress(IpAddr::V4(Ipv4Addr::UNSPECIFIED.into()));
        let tls = match side {
            Side::Client => {
                ClientConnection::new(Arc::clone(&configs.client), name).map(Connection::from)
            }
            Side::Server => {
                ServerConnection::new(Arc::clone(&configs.server)).map(Connection::from)
            }
        };
        let mut tls = tls.map_err(|e| Rejected::new(Rejection::Handshake, e.to_string()))?;
        // `encrypt` applies the limit, so that it never has to split a record header.
        tls.set_buffer_limit(None);
        let authentication = match keyring {
            Some(keyring) => Authentication::Handshake(keyring.clone(), side),
            None => Authentication::Certificates,
        };
        Ok(Self { tls, authentication, has_received: false, peer_closed: false })
    }

    /// Returns whether the handshake is complete, so that [`Session::encrypt`] takes data.
    pub fn is_established(&self) -> bool {
        !self.tls.is_handshaking() && !matches!(self.authentication, Authentication::Handshake(..))
    }

    /// Returns whether the peer has ended its data with `close_notify`.
    pub fn is_peer_closed(&self) -> bool {
        self.peer_closed
    }

    /// Processes received bytes, and appends their plaintext to `out`.
    ///
    /// # Errors
    ///
    /// Fails if the peer is not authentic or has rejected this side. Call [`Session::write_to`] once
    /// more, to tell the peer why, and close the connection.
    pub fn decrypt(&mut self, mut input: &[u8], out: &mut BytesMut) -> Result<(), Rejected> {
        let is_first = !std::mem::replace(&mut self.has_received, true);
        let not_tls = if is_first { explain_first_bytes(input) } else { None };
        while !input.is_empty() && !self.peer_closed {
            let read = self.tls.read_tls(&mut input);
            read.map_err(|e| Rejected::new(Rejection::Handshake, e.to_string()))?;
            let state = match self.tls.process_new_packets() {
                Ok(state) => state,
                // The peer has abandoned the handshake, which says nothing about its settings.
                Err(Error::AlertReceived(
                    AlertDescription::CloseNotify | AlertDescription::UserCanceled,
                )) => {
                    self.peer_closed = true;
                    break;
                }
                Err(e) => return Err(not_tls.unwrap_or_else(|| self.describe(&e))),
            };
            self.peer_closed = state.peer_has_closed();
            self.complete_handshake()?;
            let mut reader = self.tls.reader();
            while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
                match &mut self.authentication {
                    Authentication::ClusterKey(proofs) => proofs.decode(plaintext, out)?,
                    Authentication::Certificates => out.extend_from_slice(plaintext),
                    Authentication::Handshake(..) => {}
                }
                let length = plaintext.len();
                reader.consume(length);
            }
        }
        Ok(())
    }

    /// Returns whether this side is a client that has received no response to its handshake.
    ///
    /// If the connection ends in this state, the cause is unknown. A member that stops, a proxy
    /// without a member behind it and a JGroups member without TLS all close it in this way.
    pub fn is_unanswered(&self) -> bool {
        matches!(self.tls, Connection::Client(_)) && !self.has_received
    }

    /// Encrypts a prefix of `data` and returns its length. Returns 0 before the handshake is complete,
    /// and until earlier output has been written.
    pub fn encrypt(&mut self, data: &[IoSlice<'_>]) -> usize {
        if !self.is_established() || self.tls.wants_write() {
            return 0;
        }
        let (mut slices, mut length) = (Vec::with_capacity(data.len() + 1), 0);
        slices.push(IoSlice::new(&[]));
        for slice in data {
            let part = &slice[..slice.len().min(MAX_BATCH - length)];
            slices.push(IoSlice::new(part));
            length += part.len();
        }
        let header = proofs::header(proofs::DATA, length);
        if matches!(self.authentication, Authentication::ClusterKey(_)) {
            slices[0] = IoSlice::new(&header);
        }
        if length > 0 {
            self.send(&slices);
        }
        length
    }

    /// Returns whether [`Session::write_to`] has output.
    pub fn wants_write(&self) -> bool {
        self.tls.wants_write()
    }

    /// Passes pending output to `socket` in one write, and returns its length.
    ///
    /// # Errors
    ///
    /// Returns the error of `socket`.
    pub fn write_to(&mut self, socket: &mut dyn io::Write) -> io::Result<usize> {
        self.tls.write_tls(socket)
    }

    /// Queues `close_notify`, which ends the outgoing data.
    pub fn close(&mut self) {
        self.tls.send_close_notify();
    }

    /// Returns whether [`Session::check_keys`] has work.
    pub fn keys_changed(&self) -> bool {
        matches!(&self.authentication, Authentication::ClusterKey(proofs) if proofs.keys.is_stale())
    }

    /// Applies any change of the keyring, which may queue output.
    ///
    /// # Errors
    ///
    /// Fails if the peer has only keys that were removed. Close the connection.
    pub fn check_keys(&mut self) -> Result<(), Rejected> {
        if let Authentication::ClusterKey(proofs) = &mut self.authentication
            && proofs.refresh()?
        {
            let record = proofs.record();
            self.send(&[IoSlice::new(&record)]);
        }
        Ok(())
    }

    fn send(&mut self, plaintext: &[IoSlice<'_>]) {
        // Without a buffer limit, rustls takes all data and cannot fail.
        let _ = self.tls.writer().write_vectored(plaintext);
    }

    /// Starts the exchange of key proofs once the handshake is complete.
    fn complete_handshake(&mut self) -> Result<(), Rejected> {
        let (Authentication::Handshake(keyring, side), false) =
            (&self.authentication, self.tls.is_handshaking())
        else {
            return Ok(());
        };
        let (keys, side) = (keyring.snapshot(), *side);
        // rustls negotiates only the configured protocol, but accepts a peer that omits ALPN.
        let Some(label) = self.tls.alpn_protocol() else {
            return Err(self.describe(&Error::NoApplicationProtocol));
        };
        let public_key = self.tls.peer_certificates().and_then(<[_]>::first);
        let key = public_key
            .and_then(|public_key| cluster_key::find(&keys.keys, label, public_key))
            .cloned();
        let key = key.ok_or_else(|| {
            self.describe(&CertificateError::ApplicationVerificationFailure.into())
        })?;
        let binding =
            self.tls.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(&[]));
        let proofs = KeyProofs::new(keys, side, binding.map_err(|e| self.describe(&e))?, key);
        self.send(&[IoSlice::new(&proofs.record())]);
        self.authentication = Authentication::ClusterKey(Box::new(proofs));
        Ok(())
    }

    fn describe(&self, error: &Error) -> Rejected {
        use AlertDescription as Alert;
        let has_cluster_key = !matches!(self.authentication, Authentication::Certificates);
        let (why, detail) = match error {
            Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) if has_cluster_key => {
                (Rejection::WrongKey, "the peer uses a cluster key that this member does not have".into())
            }
            Error::AlertReceived(Alert::AccessDenied) if has_cluster_key => {
                (Rejection::WrongKey, "the peer does not accept the cluster key of this member".into())
            }
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                (Rejection::Handshake, UNTRUSTED.into())
            }
            Error::InvalidCertificate(CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }) => {
                (Rejection::Handshake, "the extended key usage of the peer's certificate must allow both serverAuth and clientAuth".into())
            }
            Error::AlertReceived(Alert::UnsupportedCertificate) => {
                (Rejection::Handshake, "the peer cannot use this member's certificate; its extended key usage must allow both serverAuth and clientAuth".into())
            }
            Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
                (Rejection::Handshake, "the peer's certificate has expired".into())
            }
            Error::InvalidCertificate(CertificateError::Other(cause)) => (Rejection::Handshake, cause.to_string()),
            Error::NoApplicationProtocol | Error::AlertReceived(Alert::NoApplicationProtocol) => {
                (Rejection::Handshake, "the two sides are different services, such as a transport and FD_SOCK2; check the port".into())
            }
            Error::NoCertificatesPresented => (Rejection::Handshake, "the peer presented no certificate".into()),
            Error::AlertReceived(Alert::CertificateExpired) => {
                (Rejection::Handshake, "the peer reports that this member's certificate has expired or is not valid yet".into())
            }
            Error::AlertReceived(Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown) => {
                (Rejection::Handshake, format!("the peer does not trust this member's certificate ({error})"))
            }
            Error::AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion) | Error::PeerIncompatible(_) => {
                (Rejection::Handshake, format!("both sides need a common TLS version (TCP.tls.protocols), and either both a cluster key or both certificates ({error})"))
            }
            Error::DecryptError | Error::InvalidMessage(_) if self.is_established() => (Rejection::Forged, error.to_string()),
            _ => (Rejection::Handshake, error.to_string().escape_debug().to_string()),
        };
        Rejected { why, detail }
    }
}

/// Returns the reason to reject a connection that starts with `bytes`, unless they may be TLS.
fn explain_first_bytes(bytes: &[u8]) -> Option<Rejected> {
    if matches!(bytes, [] | [0x15 | 0x16, ..]) {
        return None;
    }
    if bytes.iter().zip(COOKIE).all(|(byte, expected)| byte == expected) {
        return Some(Rejected::new(Rejection::PlainText, "the peer does not use TLS"));
    }
    let detail = "the peer uses neither TLS nor the protocol of members";
    Some(Rejected::new(Rejection::UnknownProtocol, detail))
}
