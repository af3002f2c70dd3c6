//! Tests of configurations that are built in code.

use super::*;

#[test]
fn misspelled_name_is_rejected_with_suggestion() {
    let e = Config::udp().set("UDP", "bind_prot", "1").expect_err("no such attribute");
    assert_eq!(e.to_string(), "UDP has no attribute \"bind_prot\" (did you mean \"bind_port\"?)");
    let e = Config::udp().set("UDPP", "bind_port", "1").expect_err("no such protocol");
    assert!(e.to_string().contains("did you mean \"UDP\""), "{e}");
}

#[test]
fn unparsable_value_is_rejected() {
    let e = Config::udp().set("UDP", "bind_port", "high").expect_err("no number");
    assert!(matches!(e, ConfigError::BadValue { .. }), "{e}");
}

#[test]
fn explain_reports_value_and_origin() {
    let c = Config::udp().set("UDP", "bind_port", "7800").expect("valid");
    let all = c.explain();
    let port = all.iter().find(|s| s.attribute == "bind_port").expect("listed");
    assert_eq!((port.value.as_str(), port.origin.as_str()), ("7800", "set"));
    let ttl = all.iter().find(|s| s.attribute == "ip_ttl").expect("listed");
    assert_eq!((ttl.value.as_str(), ttl.origin.as_str()), ("8", "preset"));
}

#[test]
fn report_of_a_file_does_not_hide_later_warnings() {
    let unreported = |config: &Config| {
        config.plan.validate().iter().filter(|warning| !config.is_in_report(warning)).count()
    };
    let file = r#"<config><UDP/><PING/><pbcast.NAKACK2/><UNICAST3/><pbcast.STABLE/><pbcast.GMS/>
        <UFC/><MFC max_credits="50000"/><FRAG2/></config>"#;
    let loaded = Config::from_xml(file).unwrap();
    assert!(loaded.report().count(Severity::Warning) > 0);
    assert_eq!(unreported(&loaded), 0);
    assert!(unreported(&loaded.set("UFC", "max_credits", "50000").unwrap()) > 0);
}
