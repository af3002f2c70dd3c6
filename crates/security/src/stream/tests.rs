//! Tests of TLS sessions that exchange bytes in memory.

use super::*;
use crate::ClusterKey;
use bytes::BytesMut;
use std::io::IoSlice;

/// A connection, with the plaintext and the error of each side. The client comes first.
struct Pair {
    sessions: [Session; 2],
    received: [BytesMut; 2],
    errors: [Option<Rejected>; 2],
}

impl Pair {
    fn connect(client: &TlsContext, server: &TlsContext) -> Self {
        let sessions =
            [client.session(Side::Client).unwrap(), server.session(Side::Server).unwrap()];
        let mut pair = Self { sessions, received: Default::default(), errors: Default::default() };
        pair.settle();
        pair
    }

    /// Moves all output to the other side, in pieces of 7 bytes.
    fn settle(&mut self) {
        for (session, error) in self.sessions.iter_mut().zip(&mut self.errors) {
            *error = error.take().or(session.check_keys().err());
        }
        while let Some(from) = self.sessions.iter().position(Session::wants_write) {
            let (mut bytes, to) = (Vec::new(), 1 - from);
            self.sessions[from].write_to(&mut bytes).unwrap();
            for piece in bytes.chunks(7) {
                if self.errors[to].is_none() {
                    self.errors[to] =
                        self.sessions[to].decrypt(piece, &mut self.received[to]).err();
                }
            }
        }
    }

    #[track_caller]
    fn assert_works(&mut self) {
        self.settle();
        assert_eq!(self.errors, [None, None]);
        for from in 0..2 {
            assert_eq!(
                self.sessions[from].encrypt(&[IoSlice::new(b"hello, "), IoSlice::new(b"world")]),
                12
            );
            self.settle();
            assert_eq!(self.received[1 - from].split(), "hello, world");
        }
    }

    fn reasons(&self) -> [Option<Rejection>; 2] {
        self.errors.clone().map(|error| error.map(|e| e.why))
    }
}

fn key(n: u8) -> ClusterKey {
    ClusterKey::from_bytes([n; 32])
}

fn keyed(primary: u8, others: &[u8]) -> TlsContext {
    let keyring = Keyring::new(key(primary));
    assert!(others.iter().all(|n| keyring.add(key(*n)).is_ok()));
    TlsContext::with_keyring(&keyring)
}

#[test]
fn each_side_must_accept_the_primary_key_of_the_other() {
    Pair::connect(&keyed(1, &[2]), &keyed(2, &[1])).assert_works();
    for (client, server) in [
        (keyed(1, &[]), keyed(2, &[])),
        (keyed(1, &[2]), keyed(2, &[])),
        (keyed(1, &[]), keyed(2, &[1])),
    ] {
        let pair = Pair::connect(&client, &server);
        assert_eq!(pair.reasons(), [Some(Rejection::WrongKey); 2]);
        assert!(!pair.sessions[1].is_established());
    }
}

#[test]
fn connection_survives_rotation_only_if_the_peer_rotates_too() {
    let [client, server, stale] = [(); 3].map(|()| keyed(0, &[]));
    let (mut pair, mut excluded) =
        (Pair::connect(&client, &server), Pair::connect(&stale, &server));
    for n in 1..4 {
        let steps: [&dyn Fn(&Keyring); 3] = [
            &|keys| assert!(keys.add(key(n)).is_ok()),
            &|keys| keys.use_key(key(n).id()).unwrap(),
            &|keys| keys.remove(key(n - 1).id()).unwrap(),
        ];
        for (step, side) in steps.iter().flat_map(|step| [(step, &client), (step, &server)]) {
            step(side.keyring().unwrap());
            pair.assert_works();
        }
        excluded.settle();
        assert_eq!(excluded.reasons()[1], Some(Rejection::WrongKey));
    }
}

#[test]
fn plain_text_is_named_on_both_sides() {
    let mut server = keyed(1, &[]).session(Side::Server).unwrap();
    let error = server.decrypt(b"bela\x29\x46\0\x07\x04", &mut BytesMut::new()).unwrap_err();
    let mut alert = Vec::new();
    server.write_to(&mut alert).unwrap();
    assert_eq!(
        (error.why, require_plain_text(&alert).unwrap_err().why),
        (Rejection::PlainText, Rejection::Encrypted)
    );
}

#[test]
fn notice_of_a_plain_member_is_named() {
    let mut client = keyed(1, &[]).session(Side::Client).unwrap();
    let error = client.decrypt(PLAIN_TEXT_NOTICE, &mut BytesMut::new()).unwrap_err();
    assert_eq!(error.why, Rejection::PlainText);
}

#[test]
fn http_request_is_not_taken_for_a_plain_member() {
    let mut server = keyed(1, &[]).session(Side::Server).unwrap();
    let error = server.decrypt(b"GET / HTTP/1.1\r\n\r\n", &mut BytesMut::new()).unwrap_err();
    assert_eq!(error.why, Rejection::UnknownProtocol);
}

#[test]
fn abandoned_handshake_is_not_a_rejection() {
    let context = keyed(1, &[]);
    let mut sessions = [Side::Client, Side::Server].map(|side| context.session(side).unwrap());
    sessions[0].close();
    let mut bytes = Vec::new();
    while sessions[0].wants_write() {
        sessions[0].write_to(&mut bytes).unwrap();
    }
    assert_eq!(sessions[1].decrypt(&bytes, &mut BytesMut::new()), Ok(()));
    assert!(sessions[1].is_peer_closed());
}

#[cfg(feature = "tls")]
mod with_certificates {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    use rgroups_core::protocols::transport::TcpConfig;
    use rgroups_core::types::attributes::Attributes as _;

    fn open(settings: &[(&str, &str)]) -> Result<TlsContext, String> {
        let mut config = TcpConfig::default();
        let defaults = [
            ("keystore_password", "store-secret"),
            ("truststore_password", "store-secret"),
            ("client_auth", "NEED"),
        ];
        for (name, value) in defaults.iter().chain(settings) {
            config.set(&format!("tls.{name}"), value).unwrap();
        }
        TlsContext::with_certificates(&config)
    }

    fn context(keystore: &str, truststore: &str) -> TlsContext {
        open(&[("keystore_path", keystore), ("truststore_path", truststore)]).unwrap()
    }

    fn write(name: &str, content: impl AsRef<[u8]>) -> String {
        let path = std::env::temp_dir().join(format!("rgroups-{}-{name}", std::process::id()));
        std::fs::write(&path, content).unwrap();
        path.to_str().unwrap().into()
    }

    fn details(pair: &Pair) -> [String; 2] {
        pair.errors.clone().map(|error| error.map(|e| e.detail).unwrap_or_default())
    }

    #[test]
    fn shared_self_signed_certificate_works_in_every_format() {
        let stores = ["testdata/rsa.p12", "testdata/ec.jks", "testdata/version1.pem"];
        let contexts = stores.map(|path| open(&[("keystore_path", path)]).unwrap());
        for (i, shared) in contexts.iter().enumerate() {
            Pair::connect(shared, shared).assert_works();
            let [client, server] = details(&Pair::connect(shared, &contexts[(i + 1) % 3]));
            assert!(
                client.contains("not trusted") && server.contains("does not trust"),
                "{client}; {server}"
            );
        }
    }

    #[test]
    fn tls12_is_used_only_on_request() {
        for path in ["testdata/rsa.p12", "testdata/ec.jks", "testdata/version1.pem"] {
            let with = |versions| {
                open(&[("keystore_path", path), ("client_auth", "NEED"), ("protocols", versions)])
                    .unwrap()
            };
            let (old, both) = (with("TLSv1.2"), with("TLSv1.2, TLSv1.3"));
            Pair::connect(&old, &both).assert_works();
            Pair::connect(&both, &old).assert_works();
            assert_eq!(old.self_test(), crate::stream::SelfTest::Accepted);
            for strict in [open(&[("keystore_path", path)]).unwrap(), keyed(1, &[])] {
                for pair in [Pair::connect(&old, &strict), Pair::connect(&strict, &old)] {
                    assert!(
                        details(&pair).iter().all(|d| d.contains("TLS version")),
                        "{:?}",
                        pair.errors
                    );
                }
            }
        }
    }

    #[test]
    fn tls12_rejects_an_invalid_handshake_signature() {
        let old = open(&[("keystore_path", "testdata/rsa.p12"), ("protocols", "TLSv1.2")]).unwrap();
        let [mut client, mut other, mut server] =
            [Side::Client, Side::Client, Side::Server].map(|side| old.session(side).unwrap());
        let forward = |from: &mut Session, to: &mut Session| {
            let mut flight = Vec::new();
            while from.wants_write() {
                from.write_to(&mut flight).unwrap();
            }
            to.decrypt(&flight, &mut bytes::BytesMut::new())
        };
        // The server signs the random value of another client.
        forward(&mut other, &mut server).unwrap();
        let detail = forward(&mut server, &mut client).unwrap_err().detail;
        assert!(detail.contains("BadSignature"), "{detail}");
    }

    #[test]
    fn client_auth_decides_whether_an_untrusted_client_is_accepted() {
        let client = context("testdata/ec.jks", "testdata/rsa.p12");
        let server =
            |mode| open(&[("keystore_path", "testdata/rsa.p12"), ("client_auth", mode)]).unwrap();
        Pair::connect(&client, &server("NONE")).assert_works();
        for mode in ["WANT", "NEED"] {
            assert_eq!(
                Pair::connect(&client, &server(mode)).reasons(),
                [Some(Rejection::Handshake); 2]
            );
        }
        let keyed = Pair::connect(&keyed(1, &[]), &server("NONE"));
        assert!(
            details(&keyed).iter().all(|d| d.contains("both a cluster key or both certificates")),
            "{:?}",
            keyed.errors
        );
    }

    #[test]
    fn authority_is_trusted_until_a_certificate_expires() {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let truststore = write("authority.pem", authority.pem());
        let issue = |name: &str, seconds: u64| {
            let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
            params.not_after = (std::time::SystemTime::now() + Duration::from_secs(seconds)).into();
            write(name, key.serialize_pem() + &params.signed_by(&key, &authority).unwrap().pem())
        };
        let (lasting, path) =
            (context(&issue("lasting.pem", 9_999), &truststore), issue("short.pem", 3));
        let short = context(&path, &truststore);
        Pair::connect(&lasting, &context(&issue("other.pem", 9_999), &truststore)).assert_works();
        let eventually = |done: &dyn Fn([String; 2]) -> bool| {
            let poll = |_| {
                std::thread::sleep(Duration::from_millis(100));
                done(details(&Pair::connect(&short, &lasting)))
            };
            assert!((0..300).any(poll));
        };
        eventually(&|details| details.iter().all(|d| d.contains("has expired")));
        assert!(
            open(&[("keystore_path", &path)]).unwrap_err().contains("the certificate expired at 2")
        );
        issue("short.pem", 9_999);
        eventually(&|details| details == ["", ""]);
    }

    #[test]
    fn peer_of_a_shared_authority_needs_an_allowed_name() {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let truststore = write("shared-authority.pem", authority.pem());
        let issue = |file: &str, name: Option<rcgen::SanType>| {
            let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
            params.distinguished_name.push(rcgen::DnType::CommonName, "shop.test");
            params.subject_alt_names.extend(name);
            write(file, key.serialize_pem() + &params.signed_by(&key, &authority).unwrap().pem())
        };
        let dns = |name: &str| Some(rcgen::SanType::DnsName(name.try_into().unwrap()));
        let uri = |name: &str| Some(rcgen::SanType::URI(name.try_into().unwrap()));
        let keystore = issue("shop.pem", dns("shop.test"));
        let allowing = |names: &str| {
            open(&[
                ("keystore_path", &keystore),
                ("truststore_path", &truststore),
                ("allowed_names", names),
            ])
        };
        assert!(allowing("").is_err() && allowing("spiffe://test/*").is_err());
        let member = allowing("shop.test, *.pods.test, spiffe://test/shop").unwrap();
        for name in [dns("SHOP.test"), dns("a.pods.test"), uri("spiffe://test/shop")] {
            let peer = context(&issue("peer.pem", name), &truststore);
            Pair::connect(&peer, &member).assert_works();
            Pair::connect(&member, &peer).assert_works();
        }
        let names = [
            "blog.test",
            "*.test",
            "pods.test",
            ".pods.test",
            "a.b.pods.test",
            "spiffe://test/shop",
        ];
        for name in names.map(dns).into_iter().chain([uri("spiffe://test/shop/a"), None]) {
            let peer = context(&issue("peer.pem", name.clone()), &truststore);
            let [_, as_server] = details(&Pair::connect(&peer, &member));
            let [as_client, _] = details(&Pair::connect(&member, &peer));
            assert!(as_server.contains("allowed_names") && as_client == as_server, "{name:?}");
        }
    }

    #[test]
    fn truststore_is_reloaded_while_the_keystore_is_unusable() {
        let copy = |name, from| write(name, std::fs::read(from).unwrap());
        let (keystore, truststore) =
            (copy("own.p12", "testdata/rsa.p12"), copy("trusted.jks", "testdata/ec.jks"));
        let (server, client) =
            (context(&keystore, &truststore), context("testdata/ec.jks", "testdata/rsa.p12"));
        Pair::connect(&client, &server).assert_works();
        write("own.p12", "damaged");
        copy("trusted.jks", "testdata/rsa.p12");
        assert!((0..300).any(|_| {
            std::thread::sleep(Duration::from_millis(100));
            details(&Pair::connect(&client, &server))[1].contains("not trusted")
        }));
    }

    #[test]
    fn unusable_files_are_explained() {
        let [one, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed([]).unwrap());
        let mismatched =
            write("mismatched.pem", one.signing_key.serialize_pem() + &other.cert.pem());
        let jceks = write("old.keystore", b"\xce\xce\xce\xce\0\0\0\x02");
        for (setting, path, expected) in [
            (("keystore_password", "wrong-secret"), "testdata/rsa.p12", "the password is wrong"),
            (("keystore_password", "wrong-secret"), "testdata/ec.jks", "wrong password"),
            (
                ("keystore_alias", "absent"),
                "testdata/rsa.p12",
                "alias \"absent\"; it has [\"member\"]",
            ),
            (
                ("cipher_suites", "TLS_RSA_WITH_NULL_MD5"),
                "testdata/rsa.p12",
                "no supported cipher suite",
            ),
            (("client_auth", "NEED"), "testdata/aes.p12", "has no private key"),
            (("client_auth", "NEED"), "testdata/README.md", "not a valid PEM, PKCS#12 or JKS file"),
            (("client_auth", "NEED"), "testdata/absent", "failed to read"),
            (("client_auth", "NEED"), &mismatched, "does not match its certificate"),
            (("client_auth", "NEED"), &jceks, "keytool -importkeystore"),
        ] {
            let error = open(&[("keystore_path", path), setting]).unwrap_err();
            assert!(error.contains(expected) && !error.contains("-secret"), "{error}");
        }
        open(&[("keystore_path", "testdata/rsa.p12"), ("cipher_suites", "TLS_AES_128_GCM_SHA256")])
            .unwrap();
    }
}

#[test]
fn plain_member_names_a_cluster_key_as_a_cause_of_tls() {
    let detail = require_plain_text(&[0x16, 0x03, 0x01]).unwrap_err().detail;
    assert!(detail.starts_with("the peer uses a cluster key or"), "{detail}");
}

#[test]
fn cluster_key_connects_only_equal_services() {
    let monitor = Service::Layer(rgroups_wire::ProtId::FD_SOCK2);
    let services = [Service::Transport, monitor, Service::State, Service::Diagnostics];
    let context = keyed(1, &[]);
    for client in services {
        for server in services {
            let mut pair =
                Pair::connect(&context.for_service(client), &context.for_service(server));
            if client == server {
                pair.assert_works();
            } else {
                assert!(pair.errors.into_iter().all(|e| e.unwrap().detail.contains("services")));
            }
        }
    }
}

/// The vector was computed from docs/reference/wire-format.md with Python's `cryptography`.
#[test]
fn public_key_matches_an_independent_implementation() {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let keys = [ClusterKey::from_bytes(std::array::from_fn(|i| i as u8))];
    let encoded = "MCowBQYDK2VwAyEAebzHNyjzciU7mxj7DFcchboD3m2F0/f54yhMi+P2ty4=";
    let public_key = BASE64_STANDARD.decode(encoded).unwrap().into();
    assert!(cluster_key::find(&keys, &Service::Transport.label(), &public_key).is_some());
    assert!(cluster_key::find(&keys, &Service::State.label(), &public_key).is_none());
}

#[test]
fn key_proof_matches_an_independent_implementation() {
    let keys = crate::Keyring::from(key(1)).snapshot();
    let record = super::proofs::KeyProofs::new(keys, Side::Server, [2; 32], key(1)).record();
    let hex: String = record.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, "0100002056c07f9dfa9a7b2cba37f38d32c356e5519dbf08f3b62cfe028dd4e0b51806a2");
}
