//! `config`: checks, explains, shows, converts and compares stack files.

mod diff;

use crate::args::{ConfigAction, ConfigArgs, StackArgs, StackFormat};
use crate::failure::{Failure, finding};
use crate::{join, output};
use rgroups::{Config, ConfigError, ConfigReport, Setting, Severity, Tier};
use serde_json::json;

/// The name under which the stack without `--config` is reported.
const DEFAULT: &str = "default";

/// The name under which the stack of `--discovery` is reported.
const DISCOVERY: &str = "--discovery";

/// Runs the command.
pub(crate) fn run(a: &ConfigArgs, stack: &StackArgs, json: bool) -> Result<u8, Failure> {
    let default = if stack.discovery.is_some() { DISCOVERY } else { DEFAULT };
    let named = stack.config.as_deref().unwrap_or(default);
    match &a.action {
        ConfigAction::Check { file } => check(file.as_deref().unwrap_or(named), stack, json),
        ConfigAction::Explain { what } => explain(what.as_deref(), &load(named, stack)?, json),
        ConfigAction::Show { to } => {
            write(&load(named, stack)?.stack(), *to, json);
            Ok(0)
        }
        ConfigAction::Convert { file, to } => {
            let file = join::loader(stack)?.read(file).map_err(|e| Failure::config_error(&e))?;
            write(&file, *to, json);
            Ok(0)
        }
        ConfigAction::Diff { a, b } => {
            diff::run((a, &load(a, stack)?), (b, &load(b, stack)?), json)
        }
        ConfigAction::Protocols => {
            protocols(json);
            Ok(0)
        }
        ConfigAction::Presets => {
            presets(json);
            Ok(0)
        }
    }
}

fn load(file: &str, stack: &StackArgs) -> Result<Config, Failure> {
    try_load(file, stack)?.map_err(|e| Failure::config_error(&e))
}

/// Loads a file, a preset, the default stack or that of `--discovery`. The outer error is a usage error.
fn try_load(file: &str, stack: &StackArgs) -> Result<Result<Config, ConfigError>, Failure> {
    match &stack.discovery {
        Some(url) if file == DISCOVERY || stack.config.is_some() => {
            join::discovery_config(url, stack)
        }
        Some(_) | None if file == DEFAULT => Ok(join::loader(stack)?.apply(Config::default())),
        Some(_) | None => Ok(join::loader(stack)?.load(file)),
    }
}

fn write(file: &rgroups::StackFile, to: StackFormat, json: bool) {
    let (form, text) = match to {
        StackFormat::Xml => ("xml", file.to_xml()),
        StackFormat::Toml => ("toml", file.to_toml()),
    };
    if json {
        output::line(&json!({"schema": 1, "form": form, "text": text}).to_string());
    } else {
        output::line(text.trim_end());
    }
}

fn check(file: &str, stack: &StackArgs, json: bool) -> Result<u8, Failure> {
    let (report, config) = match try_load(file, stack)? {
        Ok(config) => (config.report().clone(), Some(config)),
        Err(ConfigError::File(report)) => (*report, None),
        Err(other) => return Err(Failure::config_error(&other)),
    };
    let protocols = config.as_ref().map(Config::protocols).unwrap_or_default();
    let tier = config.as_ref().map(Config::tier);
    let reasons = config.as_ref().map(|c| c.plan().tier_reasons()).unwrap_or_default();
    let n = |s| report.count(s);
    let (errors, warnings, notes) = (n(Severity::Error), n(Severity::Warning), n(Severity::Note));
    if json {
        let findings: Vec<_> = report.findings().iter().map(finding).collect();
        let object = json!({
            "schema": 1, "file": file, "errors": errors, "warnings": warnings, "notes": notes,
            "protocols": protocols, "findings": findings,
            "tier": tier.map(Tier::name), "tier_reasons": reasons,
        });
        output::line(&object.to_string());
    } else {
        let text = report.to_string();
        if !text.is_empty() {
            output::line(text.trim_end());
        }
        output::line(&summary(file, &report, protocols.len()));
        if let Some(tier) = tier {
            print_tier(tier, &reasons);
        }
    }
    Ok(if report.is_refused() { 3 } else { 0 })
}

fn print_tier(tier: Tier, reasons: &[String]) {
    let meaning = match tier {
        Tier::Native => "the protocols of the udp and tcp presets; all guarantees apply",
        Tier::Compatible => "only JGroups' behaviour and truthful acknowledgements are guaranteed",
    };
    output::line(&format!("tier: {tier} ({meaning})"));
    for reason in reasons {
        output::line(&format!("  {reason}"));
    }
}

fn summary(file: &str, report: &ConfigReport, protocols: usize) -> String {
    let some = |s: Severity| match report.count(s) {
        0 => None,
        1 => Some(format!("1 {}", s.name())),
        n => Some(format!("{n} {}s", s.name())),
    };
    let all = [Severity::Error, Severity::Warning, Severity::Note];
    let counts: Vec<String> = all.into_iter().filter_map(some).collect();
    let verdict = match (report.is_refused(), counts.is_empty()) {
        (true, _) => format!("cannot be used: {}", counts.join(", ")),
        (false, true) => format!("{protocols} protocols, no problems found"),
        (false, false) => format!("{protocols} protocols, can be used; {}", counts.join(", ")),
    };
    format!("{file}: {verdict}")
}

/// Explains the stack, one protocol or one attribute. A protocol that is not in the stack is shown
/// with its defaults.
fn explain(what: Option<&str>, config: &Config, json: bool) -> Result<u8, Failure> {
    let (protocol, attribute) =
        match what.map(without_package).map(|w| w.split_once('.').unwrap_or((w, ""))) {
            None => (None, ""),
            Some((p, a)) => (Some(p), a),
        };
    let mut all = config.explain();
    if let Some(p) = protocol {
        if !config.protocols().iter().any(|n| n.eq_ignore_ascii_case(p)) {
            let default = rgroups::registry().get(p).ok_or_else(|| {
                let of = all.iter().find(|s| s.attribute.eq_ignore_ascii_case(p));
                let hint = match of {
                    Some(s) => format!("{}.{} is an attribute", s.protocol, s.attribute),
                    None => "list all protocols with: rgroups config protocols".to_owned(),
                };
                Failure::config(format!("unknown protocol {p:?}")).hint(hint)
            })?;
            let plan = rgroups_core::plan::StackPlan::new([default]);
            all = Config::from_plan(plan).explain();
            all.iter_mut().for_each(|s| s.origin = "default".to_owned());
        }
        all.retain(|s| s.protocol.eq_ignore_ascii_case(p));
    }
    if !attribute.is_empty() {
        let wanted = if attribute == "bundler.max_size" { "max_size" } else { attribute };
        let names: Vec<String> = all.iter().map(|s| s.attribute.clone()).collect();
        all.retain(|s| s.attribute == wanted);
        if all.is_empty() {
            let near =
                rgroups_core::types::attributes::nearest(wanted, names.iter().map(String::as_str));
            let hint = near.map_or_else(
                || format!("available attributes: {}", names.join(", ")),
                |n| format!("did you mean {n:?}?"),
            );
            let protocol = protocol.unwrap_or_default();
            return Err(Failure::config(format!("{protocol} has no attribute {attribute:?}"))
                .coded("RG0101")
                .hint(hint));
        }
    }
    if json {
        let all: Vec<_> = all.iter().map(setting).collect();
        output::line(&json!({"schema": 1, "settings": all}).to_string());
    } else {
        let long = protocol.is_some();
        all.iter().for_each(|s| output::line(&format_setting(s, long)));
    }
    Ok(0)
}

/// Removes the Java package from a name such as `pbcast.GMS.join_timeout`.
fn without_package(what: &str) -> &str {
    let registry = rgroups::registry();
    let mut rest = what;
    loop {
        let (first, tail) = rest.split_once('.').unwrap_or((rest, ""));
        if registry.get(first).is_some() {
            return rest;
        }
        if tail.is_empty() || !first.bytes().all(|b| b.is_ascii_lowercase()) {
            return what;
        }
        rest = tail;
    }
}

fn setting(s: &Setting) -> serde_json::Value {
    json!({
        "protocol": s.protocol, "attribute": s.attribute, "value": s.value, "origin": s.origin,
        "doc": s.doc,
    })
}

fn format_setting(s: &Setting, long: bool) -> String {
    let name = format!("{}.{}", s.protocol, s.attribute);
    let value = if s.value.is_empty() { "-" } else { &s.value };
    let line = format!("{name:<36} {value:<14} {}", s.origin);
    if long { format!("{line}\n    {}", s.doc) } else { line }
}

fn protocols(json: bool) {
    let all: Vec<(&str, &str)> =
        rgroups::registry().iter().map(|p| (p.name(), p.purpose().trim())).collect();
    if json {
        let all: Vec<_> = all.iter().map(|(n, p)| json!({"name": n, "purpose": p})).collect();
        output::line(&json!({"schema": 1, "protocols": all}).to_string());
    } else {
        all.iter().for_each(|(n, p)| output::line(&format!("{n:<21} {p}")));
    }
}

fn presets(json: bool) {
    let all = rgroups::presets();
    if json {
        let all: Vec<_> = all.iter().map(|(n, p)| json!({"name": n, "purpose": p})).collect();
        output::line(&json!({"schema": 1, "presets": all}).to_string());
    } else {
        all.iter().for_each(|(n, p)| output::line(&format!("{n:<16} {p}")));
    }
}
