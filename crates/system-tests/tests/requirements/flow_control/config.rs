//! Tests that flow control settings are loaded from XML and take effect in a running group:
//!
//! - The legacy `FC` element and its attributes are accepted (requirement S0-7).
//! - `min_credits` is an absolute threshold, in bytes, for granting credit (S0-9).
//! - `min_threshold` overrides `min_credits` (S0-10).
//! - `min_block_time` and `max_block_time`, the time that a blocked sender waits before it requests
//!   credit, are both accepted (S0-11).

use super::*;
use rgroups::{Config, ConfigLoader, Severity};

crate::tests![
    legacy_fc_element_is_accepted_and_works => "S0-7";
    min_credits_is_an_absolute_threshold => "S0-9";
    min_threshold_overrides_min_credits => "S0-10";
    min_and_max_block_time_are_both_accepted => "S0-11";
];

/// Loads a complete stack with `flow` as its flow control elements.
fn read(flow: &str) -> Config {
    let text = format!(
        "<config><UDP/><PING/><MERGE3/><FD_ALL3/><VERIFY_SUSPECT2/><pbcast.NAKACK2/><UNICAST3/>\
         <pbcast.STABLE/><pbcast.GMS/>{flow}<FRAG2/></config>"
    );
    ConfigLoader::new().without_environment().load_xml(&text).expect("the stack loads")
}

fn messages(config: &Config, severity: Severity) -> Vec<&str> {
    let all = config.report().findings().iter();
    all.filter(|f| f.severity() == severity).map(|f| f.message()).collect()
}

fn value(config: &Config, protocol: &str, attribute: &str) -> String {
    config.plan().get(protocol, attribute).expect("known")
}

/// Returns the number of 100,000-byte multicasts after which B first grants credit, and the bytes
/// granted.
fn first_grant(config: &Config) -> (u64, u64) {
    let mut c = group(config.plan().clone(), &["A", "B"]);
    let since = history_len(&c);
    for n in 1..=10 {
        multicast(&mut c, "A", 1, 100_000);
        c.run_for(ms(50));
        if let [bytes] = granted(&c, "B", "A", since)[..] {
            return (n, bytes);
        }
    }
    panic!("B grants nothing");
}

/// JGroups 5.5.6 rejects this element, because FC and the thread attributes have been removed.
fn legacy_fc_element_is_accepted_and_works() {
    let sample = "<FC max_credits=\"1000000\"\ndown_thread=\"false\" up_thread=\"false\" \n    \
                  min_threshold=\"0.10\"/>";
    let config = read(sample);
    for protocol in ["MFC", "UFC"] {
        assert_eq!(value(&config, protocol, "max_credits"), "1000000");
        assert_eq!(value(&config, protocol, "min_threshold"), "0.1");
    }
    assert_eq!(messages(&config, Severity::Error), [""; 0]);
    for attribute in ["down_thread", "up_thread"] {
        let warned = messages(&config, Severity::Warning).iter().any(|m| m.contains(attribute));
        assert!(warned, "{attribute}: {:?}", config.report().findings());
    }
    assert_eq!(first_grant(&config), (9, 900_000));
}

fn min_credits_is_an_absolute_threshold() {
    let config = read("<MFC max_credits=\"1000000\" min_credits=\"300000\"/><UFC/>");
    assert_eq!(first_grant(&config), (7, 700_000));
}

/// JGroups uses the opposite precedence.
fn min_threshold_overrides_min_credits() {
    let both = "<MFC max_credits=\"1000000\" min_credits=\"500000\" min_threshold=\"0.10\"/><UFC/>";
    let config = read(both);
    let reported = "min_credits 500000 overridden by min_threshold 0.1";
    let findings = config.report().findings();
    assert!(findings.iter().any(|f| f.message().contains(reported)), "{findings:?}");
    assert_eq!(first_grant(&config), (9, 900_000));
}

fn min_and_max_block_time_are_both_accepted() {
    let block_time = |attributes: &str| {
        let config = read(&format!("<MFC max_credits=\"100000\" {attributes}/><UFC/>"));
        let mut c = group(config.plan().clone(), &["A", "B"]);
        c.freeze("B");
        let since = history_len(&c);
        multicast(&mut c, "A", 11, 10_000);
        c.run_for(9 * SECOND);
        let began = first_blocked_at(&c, "A", since).expect("the sender is blocked");
        (credit_requests(&c, "A", "B", since)[0].since(began), config)
    };
    assert_eq!(block_time("").0, 5 * SECOND);
    assert_eq!(block_time("min_block_time=\"3000\"").0, 3 * SECOND);
    assert_eq!(block_time("max_block_time=\"4000\"").0, 4 * SECOND);
    let (time, config) = block_time("min_block_time=\"3000\" max_block_time=\"4000\"");
    assert_eq!(time, 4 * SECOND);
    let findings = config.report().findings();
    let reported = findings.iter().any(|f| f.message().contains("min_block_time"));
    assert!(reported, "conflicting values must be reported: {findings:?}");
}
