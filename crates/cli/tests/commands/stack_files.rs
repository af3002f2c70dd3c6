//! `config diff` and `config explain`.

use crate::RGROUPS;
use std::path::Path;

#[test]
fn diff_reports_what_a_join_rejects() {
    let write = |name: &str, top: &str| {
        let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let xml = format!(
            "<config><UDP/><PING/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/><pbcast.GMS/>\
             {top}</config>"
        );
        std::fs::write(&file, xml).unwrap();
        file.display().to_string()
    };
    let below = write("sequencer-below.xml", "<SEQUENCER/><FRAG2/>");
    let above = write("sequencer-above.xml", "<FRAG2/><SEQUENCER/>");
    let diff = RGROUPS.run(&["config", "diff", &below, &above]);
    assert_eq!(diff.code, Some(6), "{diff:?}");
    assert!(diff.stdout[0].contains("the second runs SEQUENCER above fragmentation"), "{diff:?}");
}

#[test]
fn explain_accepts_package_names() {
    for (what, first) in [
        ("dns.DNS_PING", "DNS_PING.dns_query"),
        ("org.jgroups.protocols.pbcast.GMS.join_timeout", "GMS.join_timeout"),
        ("udp.mcast_port", "UDP.mcast_port"),
    ] {
        let explain = RGROUPS.run(&["config", "explain", what]);
        assert!(explain.stdout.first().is_some_and(|l| l.starts_with(first)), "{explain:?}");
    }
}
