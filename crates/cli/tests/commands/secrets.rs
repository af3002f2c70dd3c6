//! Misplaced secrets, planted links and expiring certificates.

use crate::RGROUPS;
use rgroups_test_support::http::await_response;
use rgroups_test_support::{Net, TIMEOUT, eventually};
use std::fs;
use std::time::{Duration, SystemTime};

fn directory(name: &str) -> String {
    let path = format!("{}/{}-secrets-{name}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let _ = fs::remove_dir_all(&path);
    fs::create_dir_all(&path).expect("created");
    path
}

#[test]
fn misplaced_key_is_not_shown() {
    let key = "q1Vx0m7Lr+Zb3TfKc9HwYe2NuJ5sPa8DgXo4RiB6lME=";
    let content = format!("# rgroups cluster keys.\n{key}");
    for value in [key, &content, key.trim_end_matches('='), &format!("\"{key}\"")] {
        for (args, env) in [
            (&["node", "shop", "--voters=1"][..], &[("RGROUPS_KEY_FILE", value)][..]),
            (&["node", "--help"], &[("RGROUPS_KEY_FILE", value)]),
            (&["key", "use", "cluster.key", value], &[]),
            (&["key", "add", value], &[]),
            (&["view", "shop", "--config", value], &[]),
        ] {
            let ended = RGROUPS.start_with_env(args, env).wait(TIMEOUT);
            assert!(!format!("{ended:?}").contains(&key[10..30]), "{ended:?}");
        }
    }
}

#[test]
fn configuration_errors_show_no_password() {
    let file = directory("errors") + "/stack.xml";
    for (element, expected) in [
        ("JDBC_PING2 join_wait='soon' connection_url='postgres://u:S3CRET@db/a'", "='soon'"),
        ("JDBC_PING2 connection_url='mysql://db/a?pwd=a&amp;S3CRET&amp;sslS3CRET'", "TLS"),
        ("JDBC_PING2 join_wait='postgres://u:S3CRET@db/a'", "RG0102"),
        ("AZURE_PING storage_access_key='S3CRET' other='S3CRET'", "AZURE_PING"),
        ("KUBE_PING clientKeyPassword='S3CRET'", "RG0114"),
        ("JDBC_PING2 connection_password='a<S3CRET'", "&lt;"),
        ("TCPPING port_range='x' <!-- S3CRET -->", "RG0102"),
        ("TCPPING unknown='a S3CRET'", "RG0101"),
    ] {
        fs::write(&file, format!("<config><TCP/><{element}/></config>")).unwrap();
        let text = format!("{:?}", RGROUPS.run(&["view", "shop", "-c", &file]));
        assert!(text.contains(expected) && !text.contains("S3CRET"), "{text}");
    }
    let pem = "-----BEGIN PRIVATE KEY-----\nS3CRET\n-----END PRIVATE KEY-----";
    for setting in [&format!("-DTCP.tls.keystore_path={pem}"), "-DTCP.tls.keystore_password:S3CRET"]
    {
        for command in ["show", "explain"] {
            let text = format!("{:?}", RGROUPS.run(&["config", command, "-c", "tcp", setting]));
            assert!(text.contains("keystore_pa") && !text.contains("S3CRET"), "{text}");
        }
    }
    assert!(!RGROUPS.run(&["view", "shop", "postgres://u:S3CRET@db/a"]).stderr.contains("S3CRET"));
}

#[test]
fn missing_property_does_not_turn_a_restriction_off() {
    for attribute in ["diag.passcode", "tls.allowed_names"] {
        for property in ["undefined", "empty"] {
            let setting = format!("-DTCP.{attribute}=${{{property}}}");
            let ended = RGROUPS.run(&["view", "shop", "-c", "tcp", "-Dempty=", &setting]);
            assert!(ended.code == Some(3) && ended.stderr.contains("error[RG0107]"), "{ended:?}");
        }
    }
}

#[test]
#[cfg(unix)]
fn files_are_not_written_through_links() {
    use std::os::unix::fs::symlink;
    let victim = directory("outside") + "/victim";
    let link = directory("key") + "/cluster.key";
    symlink(&victim, &link).unwrap();
    assert_eq!(RGROUPS.run(&["keygen", &link]).code, Some(3));
    fs::File::create_new(&victim).unwrap();
    for name in ["store.redb", "store.journal"] {
        for kind in ["symbolic link", "hard link"] {
            let data = directory("data");
            match kind {
                "hard link" => fs::hard_link(&victim, format!("{data}/{name}")).unwrap(),
                _ => symlink(&victim, format!("{data}/{name}")).unwrap(),
            }
            let node = Net::udp(RGROUPS).start("node", "A", &["--voters=1", "--data-dir", &data]);
            let ended = node.wait(TIMEOUT);
            assert!(ended.code != Some(0) && ended.stderr.contains(kind), "{ended:?}");
            assert_eq!(fs::read(&victim).unwrap(), b"");
        }
    }
}

#[test]
fn expiry_is_announced_until_the_certificate_is_renewed() {
    let file = directory("expiry") + "/member.pem";
    let issue = |seconds_left| {
        let (mut params, now) = (rcgen::CertificateParams::default(), SystemTime::now());
        params.not_before = (now - Duration::from_secs(9_000)).into();
        params.not_after = (now + Duration::from_secs(seconds_left)).into();
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(&file, key.serialize_pem() + &params.self_signed(&key).unwrap().pem()).unwrap();
        params.not_after.unix_timestamp()
    };
    let expiry = issue(9_000);
    let keystore = format!("-DTCP.tls.keystore_path={file}");
    let tls = ["-DTCP.tls.enabled=true", "-DTCP.tls.client_auth=NEED", &keystore];
    let mut node =
        Net::tcp(RGROUPS).start("node", "A", &[&tls[..], &["--voters=1", "--http=0"]].concat());
    let url = crate::operations::page_url(&mut node) + "metrics";
    let await_metric = |name: &str, value: i64| {
        await_response(&url, 200, &format!("certificate_{name}{{group=\"demo\"}} {value}\n"));
    };
    await_metric("expiry_timestamp_seconds", expiry);
    assert!(!node.stderr().contains("RG0537"));
    issue(1_000);
    await_metric("renewal_overdue", 1);
    assert!(eventually(TIMEOUT, || node.stderr().contains("RG0537")));
    issue(9_000);
    await_metric("renewal_overdue", 0);
}
