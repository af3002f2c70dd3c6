//! TLS that trusts only the authorities of `sslrootcert`.
//!
//! sqlx always adds the authorities of the system, and accepts neither a TLS configuration nor an
//! open stream. This module therefore opens the TLS connection, and relays it to the driver through
//! an abstract Unix socket that serves only this process.

use rgroups_core::stack::provider::ProviderError;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions as _, PgConnection};
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::sync::Arc;
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_rustls::{TlsConnector, rustls};

/// The message `SSLRequest`: its length, and the code 80877103.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// Reads the PEM files of the authorities, and of the client's certificate and key.
pub(super) fn config(
    authorities: &Path,
    checks_name: bool,
    certificate: Option<String>,
    key: Option<String>,
) -> Result<ClientConfig, ProviderError> {
    // The errors of the parser are not shown, because they may quote a line of a key.
    let unreadable = |parameter| format!("{parameter} does not name a readable PEM file");
    let read = |file: &Path| CertificateDer::pem_file_iter(file)?.collect::<Result<Vec<_>, _>>();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read(authorities).map_err(|_| unreadable("sslrootcert"))?);
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { roots, checks_name, algorithms }));
    match (certificate, key) {
        (None, None) => Ok(builder.with_no_client_auth()),
        (Some(certificate), Some(key)) => {
            let chain = read(certificate.as_ref()).map_err(|_| unreadable("sslcert"))?;
            let key = PrivateKeyDer::from_pem_file(key).map_err(|_| unreadable("sslkey"))?;
            Ok(builder.with_client_auth_cert(chain, key)?)
        }
        _ => Err("sslcert and sslkey must be set together".into()),
    }
}

/// Connects. The relay is a task of the current runtime, and ends when either side closes.
pub(super) async fn connect(
    options: PgConnectOptions,
    tls: ClientConfig,
) -> Result<PgConnection, ProviderError> {
    let (host, port) = (options.get_host().trim_matches(['[', ']']), options.get_port());
    let mut socket = TcpStream::connect((host, port)).await?;
    socket.set_nodelay(true)?;
    socket.write_all(&SSL_REQUEST).await?;
    if socket.read_u8().await? != b'S' {
        return Err("the server does not support TLS".into());
    }
    let name = ServerName::try_from(host.to_owned())?;
    let server = TlsConnector::from(Arc::new(tls)).connect(name, socket).await?;

    let directory = format!("\0rgroups-{:016x}", RandomState::new().hash_one(port));
    let listener = UnixListener::bind(format!("{directory}/.s.PGSQL.{port}"))?;
    // The set aborts the relay if this function fails or is cancelled.
    let mut relay = JoinSet::new();
    relay.spawn(async move {
        let (mut from_driver, mut to_driver) = accept_driver(listener).await?.into_split();
        let (mut from_server, mut to_server) = io::split(server);
        let mut directions = JoinSet::new();
        directions.spawn(async move { io::copy(&mut from_driver, &mut to_server).await });
        directions.spawn(async move { io::copy(&mut from_server, &mut to_driver).await });
        directions.join_next().await;
        io::Result::Ok(())
    });
    let connection = options.socket(directory).ssl_mode(PgSslMode::Disable).connect().await?;
    relay.detach_all();
    Ok(connection)
}

/// Accepts the first connection of this process.
async fn accept_driver(listener: UnixListener) -> io::Result<UnixStream> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred()?.pid() == Some(std::process::id().cast_signed()) {
            return Ok(stream);
        }
    }
}

#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = rustls::server::ParsedCertificate::try_from(certificate)?;
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        if self.checks_name {
            rustls::client::verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
