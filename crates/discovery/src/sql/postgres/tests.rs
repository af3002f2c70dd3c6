//! A server requests the password in plain text. Only a trusted one may receive it.

use crate::blocking::Blocking;
use crate::sql::DatabaseUrl;
use crate::sql::connection::Connection;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, process, thread};
use tokio_rustls::rustls::{self, ServerConfig, ServerConnection, StreamOwned};

type Authority = CertifiedIssuer<'static, KeyPair>;

/// The directory of the certificates. It is set in the child process that runs the cases.
const DIRECTORY: &str = "TEST_CERTIFICATE_DIRECTORY";

/// Returns the message with the password.
fn serve(listener: &TcpListener, config: ServerConfig) -> io::Result<String> {
    let (mut socket, _) = listener.accept()?;
    socket.read_exact(&mut [0; 8])?;
    socket.write_all(b"S")?;
    let mut stream = StreamOwned::new(ServerConnection::new(Arc::new(config)).unwrap(), socket);
    let mut buffer = [0; 1024];
    let _startup = stream.read(&mut buffer)?;
    stream.write_all(b"R\0\0\0\x08\0\0\0\x03")?;
    let length = stream.read(&mut buffer)?;
    // AuthenticationOk and ReadyForQuery.
    stream.write_all(b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I")?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// Logs in to a server whose certificate `issuer` has signed for `name`.
fn log_in(query: &str, issuer: &Authority, name: &str) -> Result<(), String> {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new([name.to_owned()]).unwrap();
    let chain = vec![params.signed_by(&key, issuer).unwrap().into()];
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let key = key.serialize_der().try_into().unwrap();
    let config = builder.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let server = thread::spawn(move || serve(&listener, config));

    let url = DatabaseUrl::new(&format!("postgres://shop:S3CRET@{address}/shop?{query}"));
    let driver = url.for_driver(&mut Vec::new()).unwrap();
    let result = Blocking::default()
        .run(Duration::from_secs(20), async { Connection::open(&driver, false).await.map(drop) });
    // Ends the server if the client has not connected.
    drop(TcpStream::connect(address));
    let has_password = server.join().unwrap().is_ok_and(|message| message.contains("S3CRET"));
    assert_eq!(has_password, result.is_ok(), "{query}: {result:?}");
    result.map_err(|error| error.to_string())
}

#[test]
fn password_goes_only_to_a_trusted_server() {
    let Some(directory) = env::var_os(DIRECTORY).map(PathBuf::from) else {
        // The authorities of the system can be replaced only through the environment.
        let directory = env::temp_dir().join(format!("rgroups-postgres-{}", process::id()));
        fs::create_dir_all(&directory).unwrap();
        let mut child = process::Command::new(env::current_exe().unwrap());
        child.arg("password_goes_only_to_a_trusted_server").current_dir(&directory).env_clear();
        child.env(DIRECTORY, &directory).env("HOME", &directory).env("SSL_CERT_FILE", "public.pem");
        let output = child.output().unwrap();
        fs::remove_dir_all(&directory).unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("ok. 1 passed"), "{text}");
    };
    let [own, public] = ["own", "public"].map(|name| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let authority = Authority::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        fs::write(directory.join(format!("{name}.pem")), authority.pem()).unwrap();
        authority
    });
    for mode in ["require", "verify-ca", "verify-full"] {
        let query = format!("sslmode={mode}&sslrootcert=own.pem");
        assert_eq!(log_in(&query, &own, "127.0.0.1"), Ok(()));
        assert_eq!(log_in(&query, &own, "other.test").is_ok(), mode != "verify-full");
        assert!(log_in(&query, &public, "127.0.0.1").unwrap_err().contains("UnknownIssuer"));
    }
    assert_eq!(log_in("sslrootcert=system", &public, "127.0.0.1"), Ok(()));
    assert_eq!(log_in("sslmode=require", &public, "other.test"), Ok(()));
    for query in [
        "sslrootcert=own.pem",
        "sslrootcert=system",
        "sslmode=verify-ca&sslrootcert=system",
        "sslmode=verify-ca",
    ] {
        assert!(log_in(query, &public, "other.test").is_err(), "{query}");
    }
}
