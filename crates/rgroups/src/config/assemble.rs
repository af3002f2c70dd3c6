//! Builds a stack plan from parsed elements, and records the origin of each value.

use super::ignored_attributes::Handling;
use super::names::Resolution;
use super::property::{Properties, Unclosed};
use super::source::{Attribute, Element, Session, SourceFormat, Span, Text, quotable};
use super::{bind_rule, ignored_attributes, names, nested, property, units};
use super::{cross, files, initial_hosts, order};
use crate::types::config_report::Severity;
use rgroups_core::plan::{DIAG_PREFIX, ProtocolConfig, Registry, StackPlan};
use rgroups_core::protocols::discovery::TcpPingConfig;
use rgroups_core::types::attributes::{AttrInfo, AttrValue, Attributes, nearest};
use rgroups_core::types::bind_addr::BindAddr;
use rgroups_core::{Endpoint, VecMap};
use std::collections::BTreeSet;

/// JGroups defaults that differ from those of rgroups, as (protocol, attribute, value). A file that
/// omits one of these attributes gets the JGroups default, so that it means the same in both
/// implementations. An attribute is not listed if the rgroups default is better and other members
/// cannot observe the difference.
const JGROUPS_DEFAULTS: [(&str, &str, &str); 5] = [
    ("UDP", "mcast_port", "7600"),
    ("TCP", "sock_conn_timeout", "2s"),
    ("TCPPING", "port_range", "1"),
    ("STABLE", "desired_avg_gossip", "20s"),
    ("STABLE", "max_bytes", "2M"),
];

/// Properties that set an attribute even if the file contains no `${...}` reference to them, as
/// (property, protocol, attribute).
const SYSTEM_PROPERTIES: &[(&str, &str, &str)] = &[
    ("rgroups.wire_version", "UDP", "wire_version"),
    ("rgroups.wire_version", "TCP", "wire_version"),
    ("jgroups.bind_addr", "UDP", "bind_addr"),
    ("jgroups.bind_addr", "TCP", "bind_addr"),
    ("jgroups.bind_port", "UDP", "bind_port"),
    ("jgroups.bind_port", "TCP", "bind_port"),
    ("jgroups.external_addr", "UDP", "external_addr"),
    ("jgroups.external_addr", "TCP", "external_addr"),
    ("jgroups.external_port", "UDP", "external_port"),
    ("jgroups.external_port", "TCP", "external_port"),
    ("jgroups.udp.mcast_addr", "UDP", "mcast_addr"),
    ("jgroups.udp.mcast_port", "UDP", "mcast_port"),
    ("jgroups.udp.ip_ttl", "UDP", "ip_ttl"),
    ("jgroups.tcpping.initial_hosts", "TCPPING", "initial_hosts"),
    ("jgroups.bind_addr", "MPING", "bind_addr"),
    ("jgroups.mping.mcast_addr", "MPING", "mcast_addr"),
    ("jgroups.mping.mcast_port", "MPING", "mcast_port"),
    ("jgroups.mping.ip_ttl", "MPING", "ip_ttl"),
];

/// A stack plan with the source locations of its protocols and attributes.
#[derive(Debug, Default)]
pub(super) struct Assembly {
    pub(super) plan: StackPlan,
    /// The origin of each value, by protocol and attribute.
    pub(super) origins: VecMap<(String, String), String>,
    /// The location of each protocol, in file order.
    pub(super) protocol_spans: Vec<(&'static str, Span)>,
    /// The location of each explicitly set value.
    pub(super) value_spans: VecMap<(&'static str, String), Span>,
    /// Whether a protocol that the file requires is missing from the plan because of an earlier
    /// error.
    pub(super) incomplete: bool,
    /// The location of `TCP.use_acks`, if it is true.
    pub(super) use_acks: Option<Span>,
}

/// The builder of an [`Assembly`].
pub(super) struct Assembler<'a> {
    pub(super) session: &'a mut Session,
    pub(super) properties: &'a Properties,
    registry: &'a Registry,
    /// The assembly built so far.
    pub(super) out: Assembly,
    /// The properties referenced so far.
    pub(super) referenced: BTreeSet<String>,
}

/// An attribute value after property substitution.
struct Value {
    text: String,
    /// The origins of the substituted properties.
    from: Vec<String>,
}

impl<'a> Assembler<'a> {
    pub(super) fn new(
        session: &'a mut Session,
        properties: &'a Properties,
        registry: &'a Registry,
    ) -> Self {
        Self {
            session,
            properties,
            registry,
            out: Assembly::default(),
            referenced: BTreeSet::new(),
        }
    }

    /// Continues from an existing assembly.
    #[cfg(feature = "unstable")]
    pub(super) fn onto(mut self, out: Assembly) -> Self {
        self.out = out;
        self
    }

    /// Adds one protocol element to the plan.
    pub(super) fn protocol(&mut self, e: &Element) {
        let (written, at) = (&e.name.text, e.name.at);
        match names::resolve(self.registry, written) {
            Resolution::Implemented(config) => self.add(config, e),
            Resolution::Alias { config, why } => {
                let message = format!("{written} is replaced by {}: {why}", config.name());
                self.session.note("RG0112", at, message);
                self.add(config, e);
            }
            Resolution::FlowControl => {
                let message = "FC is replaced by MFC (multicast flow control) and UFC (unicast \
                               flow control); the attributes configured for FC apply to both";
                self.session.note("RG0112", at, message);
                for name in ["MFC", "UFC"] {
                    if let Some(config) = crate::config::registry().get(name) {
                        self.add(config, e);
                    }
                }
            }
            Resolution::Passive { why } => {
                let message = format!("configured protocol {written} is ignored: it {why}");
                self.session.note("RG0112", at, message);
            }
            Resolution::Unsupported { why } => {
                self.out.incomplete = true;
                let message = format!("{} is not available: {why}", names::strip_package(written));
                self.session.error("RG0105", at, message);
            }
            Resolution::Unimplemented { instead } => {
                self.out.incomplete = true;
                let message =
                    format!("{} is not implemented in rgroups", names::strip_package(written));
                let finding = self.session.error("RG0105", at, message);
                if let Some(other) = instead {
                    finding.help.push(format!(
                        "use {other} instead, on all members of the cluster: it has the same \
                         purpose but a different wire format"
                    ));
                }
                finding.help.push("list the protocols with `rgroups config protocols`".into());
                nested::check(self.session, e);
            }
            Resolution::Unknown { nearest } => {
                self.out.incomplete = true;
                let finding =
                    self.session.error("RG0100", at, format!("unknown protocol <{written}>"));
                finding.jgrp = Some("JGRP000002");
                if let Some(n) = nearest {
                    finding.label = format!("did you mean {n}?");
                }
                finding.help.push("list the protocols with `rgroups config protocols`".into());
            }
        }
    }

    fn add(&mut self, config: ProtocolConfig, e: &Element) {
        let name = config.name();
        let mut config = with_jgroups_defaults(config);
        // The hosts file replaces `initial_hosts` wherever it is written.
        let (file, others): (Vec<_>, Vec<_>) =
            e.attributes.iter().partition(|a| a.name.text == initial_hosts::FILE_ATTRIBUTE);
        for attribute in others.into_iter().chain(file) {
            self.attribute(&mut config, e.name.text.as_str(), attribute);
        }
        if name == "FORK" {
            nested::check(self.session, e);
        } else if let Some(child) = e.children.first() {
            let message = format!(
                "configuration element <{}> is ignored: protocol <{}> takes no nested elements",
                child.name.text, e.name.text
            );
            self.session.warn("RG0115", child.name.at, message);
        }
        self.out.protocol_spans.push((name, e.name.at));
        self.out.plan.protocols.push(config);
    }

    /// Overrides one attribute of a protocol that is already in the plan.
    pub(super) fn set(&mut self, protocol: &Text, attribute: &Attribute) {
        let name = names::strip_package(&protocol.text);
        let index =
            self.out.plan.protocols.iter().position(|p| p.name().eq_ignore_ascii_case(name));
        let Some(i) = index else {
            if name.eq_ignore_ascii_case("ADMISSION") {
                return self.set_admission(attribute);
            }
            let names = self.out.plan.protocols.iter().map(ProtocolConfig::name);
            let near = nearest(name, names);
            let message = format!("the stack has no protocol {name:?}");
            let finding = self.session.error("RG0100", protocol.at, message);
            if let Some(n) = near {
                finding.label = format!("did you mean {n:?}?");
            }
            return;
        };
        let mut config = self.out.plan.protocols[i].clone();
        let written = config.name();
        self.attribute(&mut config, written, attribute);
        self.out.plan.protocols[i] = config;
    }

    /// Overrides an attribute of the admission layer, which is not listed among the protocols.
    fn set_admission(&mut self, attribute: &Attribute) {
        let Some(value) = self.value("ADMISSION", attribute) else { return };
        if let Err(e) = self.out.plan.set("ADMISSION", &attribute.name.text, &value.text) {
            self.session.error("RG0101", attribute.name.at, e.to_string());
        }
    }

    /// Applies one attribute to `config`. `written` is the protocol name as the file spells it.
    fn attribute(&mut self, config: &mut ProtocolConfig, written: &str, attribute: &Attribute) {
        let protocol = config.name();
        let is_transport = config.transport().is_some();
        let name = ignored_attributes::renamed(&attribute.name.text);
        let Some(value) = self.value(written, attribute) else { return };
        if (protocol, name) == ("TCPPING", initial_hosts::FILE_ATTRIBUTE) {
            return self.hosts_file(config, &attribute.value, &value.text);
        }
        if (protocol, name) == ("TCP", "use_acks") {
            self.out.use_acks =
                value.text.eq_ignore_ascii_case("true").then_some(attribute.value.at);
        }
        if config.is_id(name) {
            if let Err(e) = config.set_id(&value.text) {
                return self.bad_value(protocol, &attribute.value, name, &value, &expected(&e, ""));
            }
            return self.record_origin(protocol, name, attribute);
        }
        let settings = &mut **config;
        // The `diag.*` attributes are written on the transport but stored separately.
        let diag = name.strip_prefix(DIAG_PREFIX).filter(|_| is_transport);
        let diag = diag.and_then(|n| self.out.plan.diag.list().iter().find(|a| a.name == n));
        let Some(info) = diag.or_else(|| settings.list().iter().find(|a| a.name == name)) else {
            let diag = self.out.plan.diag.list().iter().filter(|_| is_transport);
            let diag: Vec<String> = diag.map(|a| format!("{DIAG_PREFIX}{}", a.name)).collect();
            let own = settings.list().iter().map(|a| a.name);
            let known: Vec<&str> = own.chain(diag.iter().map(String::as_str)).collect();
            return self.report_unimplemented(protocol, written, attribute, &value, &known);
        };
        let Some(text) = self.normalized(protocol, info, &attribute.value, &value) else { return };
        let set = match diag {
            Some(info) => self.out.plan.diag.set(info.name, &text),
            None => settings.set(name, &text),
        };
        if let Err(e) = set {
            let expected = expected(&e, info.kind);
            self.bad_value(protocol, &attribute.value, name, &value, &expected);
            return;
        }
        self.record_origin(protocol, name, attribute);
    }

    fn record_origin(&mut self, protocol: &'static str, name: &str, attribute: &Attribute) {
        let key = (protocol.to_owned(), name.to_owned());
        self.out.origins.insert(key, self.session.origin(attribute.name.at));
        self.out.value_spans.insert((protocol, name.to_owned()), attribute.value.at);
    }

    /// Sets `TCPPING.initial_hosts` from the file `name`, which is looked up like an include.
    fn hosts_file(&mut self, config: &mut ProtocolConfig, written: &Text, name: &str) {
        let folder = self.session.sources[written.at.source].folder.as_deref();
        let hosts = files::find(name, folder).and_then(|file| initial_hosts::parse(&file.text));
        match (hosts, config.get_mut::<TcpPingConfig>()) {
            (Ok(hosts), Some(config)) => {
                config.initial_hosts = hosts;
                self.out
                    .origins
                    .insert(("TCPPING".into(), "initial_hosts".into()), name.to_owned());
                self.out.value_spans.insert(("TCPPING", "initial_hosts".into()), written.at);
            }
            (Ok(_), None) => {}
            (Err(why), _) => {
                let message = format!("cannot read TCPPING.initial_hosts_file {name:?}: {why}");
                self.session.error("RG0108", written.at, message);
            }
        }
    }

    /// Completes the plan once all attributes are set.
    pub(super) fn complete(&mut self) {
        order::lift_flow_control(self.session, &mut self.out);
        if let Err(problem) = initial_hosts::apply_default_port(&mut self.out.plan) {
            cross::report(self.session, &self.out, &problem);
        }
    }

    /// Substitutes the properties in a value. Returns `None` on an error, or if the substitution
    /// yields an empty string; the attribute then keeps its default, as in JGroups.
    fn value(&mut self, written: &str, attribute: &Attribute) -> Option<Value> {
        let raw = &attribute.value;
        self.referenced.extend(property::names(&raw.text));
        let expanded = match self.properties.expand(&raw.text) {
            Ok(e) => e,
            Err(Unclosed) => {
                let message = format!(
                    "invalid value of attribute {}: a \"${{\" placeholder has no closing brace",
                    attribute.name.text
                );
                self.session.error("RG0107", raw.at, message).label = "missing }".into();
                return None;
            }
        };
        let name = ignored_attributes::renamed(&attribute.name.text);
        let severity = super::security::severity_of_fallback(name);
        for names in &expanded.missing {
            let message = format!(
                "property ${{{names}}} is undefined and has no fallback value, so attribute \
                 {written}.{} keeps its default value",
                attribute.name.text
            );
            let finding = self.session.report(severity, "RG0107", Some(raw.at), message);
            finding.help.push(format!(
                "define it with -D {}=…, or write ${{{names}:default}}",
                names.split(',').next().unwrap_or(names)
            ));
        }
        if expanded.text.is_empty() && raw.text.contains("${") {
            let is_optional = raw.text.ends_with(":}");
            if severity == Severity::Error && expanded.missing.is_empty() && !is_optional {
                let message = format!("the property in attribute {written}.{name} is empty");
                self.session.error("RG0107", raw.at, message);
            }
            return None;
        }
        Some(Value { text: expanded.text, from: expanded.from })
    }

    /// Converts a value to the text that the protocol's attribute parser expects.
    fn normalized(
        &mut self,
        protocol: &'static str,
        info: &AttrInfo,
        written: &Text,
        value: &Value,
    ) -> Option<String> {
        let text = value.text.trim();
        if info.kind == <BindAddr as AttrValue>::KIND {
            return match bind_rule::check(text) {
                Ok(()) => Some(text.to_owned()),
                Err(why) => {
                    self.bad_value(protocol, written, info.name, value, &why);
                    None
                }
            };
        }
        if info.kind == <Vec<Endpoint> as AttrValue>::KIND {
            return match initial_hosts::parse(text) {
                Ok(hosts) => Some(hosts.show()),
                Err(why) => {
                    let expected = format!("hosts such as 10.0.0.1[7800]; {why}");
                    self.bad_value(protocol, written, info.name, value, &expected);
                    None
                }
            };
        }
        if let Some(ip) = units::resolved(info.kind, text) {
            return Some(ip);
        }
        match self.session.sources[written.at.source].source_format {
            SourceFormat::Toml | SourceFormat::Define => Some(text.to_owned()),
            SourceFormat::Xml => {
                let Some(normalized) = units::as_jgroups(info.kind, text) else {
                    self.bad_value(protocol, written, info.name, value, info.kind);
                    return None;
                };
                if let Some(quirk) = normalized.quirk {
                    let severity = super::security::severity_of_fallback(info.name);
                    let finding =
                        self.session.report(severity, "RG0110", Some(written.at), quirk.message);
                    finding.help.push(quirk.help);
                }
                Some(normalized.text)
            }
        }
    }

    fn bad_value(
        &mut self,
        protocol: &str,
        at: &Text,
        attribute: &str,
        value: &Value,
        expected: &str,
    ) {
        let message = format!(
            "invalid value {protocol}.{attribute}={:?}: expected {expected}",
            quotable(attribute, &value.text)
        );
        let finding = self.session.error("RG0102", at.at, message);
        if !value.from.is_empty() {
            finding.help.push(format!("the value came from {}", value.from.join(" and ")));
        }
    }

    /// Reports an attribute that the protocol does not implement.
    fn report_unimplemented(
        &mut self,
        protocol: &str,
        written: &str,
        attribute: &Attribute,
        value: &Value,
        known: &[&str],
    ) {
        let (name, at) = (attribute.name.text.as_str(), attribute.name.at);
        let qualified_name = format!("{written}.{name}");
        let Some(i) = ignored_attributes::find(protocol, name) else {
            let mut names: Vec<&str> = ignored_attributes::names(protocol).collect();
            names.extend(known);
            let near = nearest(name, names.into_iter());
            let message = format!("unknown attribute {name:?} in <{written}>");
            let finding = self.session.error("RG0101", at, message);
            finding.jgrp = Some("JGRP000001");
            if let Some(n) = near {
                finding.label = format!("did you mean {n:?}?");
            }
            finding
                .help
                .push(format!("list the attributes with `rgroups config explain {protocol}`"));
            return;
        };
        let differs_from = |neutral: &str| !value.text.trim().eq_ignore_ascii_case(neutral);
        match i.handling {
            Handling::NotApplicable => {
                let message = format!("{qualified_name} is ignored: {}", i.why);
                self.session.note("RG0111", at, message);
            }
            Handling::Obsolete => {
                let message = format!("{qualified_name} is obsolete and ignored: {}", i.why);
                self.session.warn("RG0113", at, message);
            }
            Handling::Unimplemented(neutral) if differs_from(neutral) => {
                let message = format!(
                    "{qualified_name}={:?} is not implemented and is ignored: {}",
                    quotable(name, &value.text),
                    i.why
                );
                self.session.warn("RG0114", at, message);
            }
            Handling::Rejected(neutral) if differs_from(neutral) => {
                let message = format!(
                    "{qualified_name}={:?} is not supported: {}",
                    quotable(name, &value.text),
                    i.why
                );
                let finding = self.session.error("RG0114", at, message);
                finding.help.push("remove the attribute, unless other members depend on it".into());
            }
            Handling::Unimplemented(_) | Handling::Rejected(_) => {
                let message = format!(
                    "attribute {qualified_name} is ignored, but its value matches what rgroups \
                     does anyway: {}",
                    i.why
                );
                self.session.note("RG0111", at, message);
            }
        }
    }

    /// Applies [`SYSTEM_PROPERTIES`].
    pub(super) fn system_properties(&mut self) {
        for &(property, protocol, attribute) in
            SYSTEM_PROPERTIES.iter().chain(&super::discovery::PROPERTIES)
        {
            let has = self.out.plan.get(protocol, attribute).is_ok();
            let origin = self.out.origins.get(&(protocol.to_owned(), attribute.to_owned()));
            let is_explicit = self.out.value_spans.contains_key(&(protocol, attribute.to_owned()))
                || origin.is_some_and(|origin| origin == super::discovery::ORIGIN);
            // As in JGroups, the file takes precedence. The exception is the bind address: the
            // files shipped with JGroups set one, and users routinely override it with
            // `-Djgroups.bind_addr`.
            if !has || (is_explicit && attribute != "bind_addr") {
                continue;
            }
            self.referenced.insert(property.to_owned());
            let Some((value, from)) = self.properties.get(property) else { continue };
            let source = self.session.add(super::source::Source {
                name: from,
                text: value.clone(),
                source_format: SourceFormat::Xml,
                folder: None,
            });
            let at = Span { source, start: 0, end: value.len() };
            let text = |t: &str| Text { text: t.to_owned(), at };
            let attribute = Attribute { name: text(attribute), value: text(&value) };
            self.set(&text(protocol), &attribute);
        }
    }

    /// Derives rgroups-specific attributes from other attributes, as the presets do, unless they
    /// were set explicitly.
    pub(super) fn derive(&mut self) {
        let plan = &self.out.plan;
        let get = |p: &str, a: &str| plan.get(p, a).ok();
        let number = |p: &str, a: &str| get(p, a).and_then(|t| t.parse::<u64>().ok());
        let mut derived: Vec<(&'static str, &str, String)> = Vec::new();
        if let Some(join) = get("GMS", "join_timeout") {
            for ping in ["PING", "TCPPING", "SHARED_LOOPBACK_PING", "MPING"] {
                derived.push((ping, "join_wait", join.clone()));
            }
        }
        if let Some(t) = plan.transport() {
            derived.push(("MERGE3", "multicast", t.multicasts().to_string()));
        }
        let (stable, credits) = (number("STABLE", "max_bytes"), number("MFC", "max_credits"));
        if let (Some(stable), Some(credits)) = (stable, credits) {
            let retained = stable.saturating_mul(2).saturating_add(credits);
            derived.push(("NAKACK2", "retain_limit", retained.to_string()));
        }
        if let Some(credits) = credits {
            derived.push(("GMS", "max_held_bytes", credits.to_string()));
        }
        for (protocol, attribute, value) in derived {
            let is_explicit = self.out.value_spans.contains_key(&(protocol, attribute.to_owned()));
            if !is_explicit && self.out.plan.get(protocol, attribute).is_ok() {
                // Cannot fail: each value comes from an attribute of the same kind.
                let _ = self.out.plan.set(protocol, attribute, &value);
                let key = (protocol.to_owned(), attribute.to_owned());
                self.out.origins.insert(key, "derived".to_owned());
            }
        }
    }
}

/// Applies [`JGROUPS_DEFAULTS`] to a protocol.
pub(super) fn with_jgroups_defaults(mut config: ProtocolConfig) -> ProtocolConfig {
    let name = config.name();
    for (protocol, attribute, value) in JGROUPS_DEFAULTS {
        if protocol == name {
            // Cannot fail: a test checks the table against the protocols.
            let _ = config.set(attribute, value);
        }
    }
    config
}

fn expected(e: &rgroups_core::types::attributes::AttrError, kind: &str) -> String {
    match e {
        rgroups_core::types::attributes::AttrError::BadValue { expected, .. } => {
            (*expected).to_owned()
        }
        rgroups_core::types::attributes::AttrError::Unknown { .. } => kind.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jgroups_defaults_name_valid_attributes() {
        for (protocol, attribute, value) in JGROUPS_DEFAULTS {
            let mut config = crate::config::registry().get(protocol).expect("exists");
            config.set(attribute, value).expect(attribute);
        }
    }
}
