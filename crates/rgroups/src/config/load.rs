//! Loads a configuration from a file, text or preset, and applies properties and overrides.

use super::assemble::{Assembler, Assembly};
use super::files::Files;
use super::property::Properties;
use super::source::{Attribute, Element, Session, SourceFormat};
use super::{Config, cross, files};
use crate::types::config_report::{ConfigReport, Severity};
use crate::types::error::ConfigError;
use rgroups_core::plan::Registry;
use std::path::Path;
use std::sync::Arc;

/// A configuration loader with property definitions and attribute overrides.
///
/// ```no_run
/// # fn main() -> Result<(), rgroups::ConfigError> {
/// let config = rgroups::ConfigLoader::new()
///     .define("jgroups.udp.mcast_port", "45600") // for ${jgroups.udp.mcast_port:…} in the file
///     .set("MFC", "max_credits", "2M")           // overrides the file
///     .load("udp.xml")?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct ConfigLoader {
    properties: Properties,
    registry: Registry,
    /// The attribute overrides, as (protocol, attribute, value).
    overrides: Vec<(String, String, String)>,
}

/// Omits the values of properties and overrides, which may be passwords.
impl std::fmt::Debug for ConfigLoader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let overrides = self.overrides.iter().map(|(protocol, attribute, _)| (protocol, attribute));
        f.debug_struct("ConfigLoader")
            .field("properties", &Vec::from_iter(self.properties.defined()))
            .field("overrides", &Vec::from_iter(overrides))
            .finish_non_exhaustive()
    }
}

impl Default for ConfigLoader {
    fn default() -> Self {
        Self::new()
    }
}

impl ConfigLoader {
    /// Creates a loader that looks up undefined properties in the environment.
    #[must_use]
    pub fn new() -> Self {
        Self {
            properties: Properties::new(true),
            registry: crate::config::registry(),
            overrides: Vec::new(),
        }
    }

    /// Disables property lookups in the environment, so that a file yields the same configuration
    /// everywhere.
    #[must_use]
    pub fn without_environment(mut self) -> Self {
        self.properties.ignore_environment();
        self
    }

    /// Lets stack files name a [custom protocol](crate::protocol). `defaults` supplies its name and
    /// the values of the attributes that a file leaves out.
    #[must_use]
    #[cfg(feature = "unstable")]
    pub fn register(mut self, defaults: impl Into<crate::protocol::ProtocolConfig>) -> Self {
        self.registry.register(defaults);
        self
    }

    /// Defines a property, like `-Dname=value` in Java. Definitions take precedence over
    /// environment variables.
    #[must_use]
    pub fn define(mut self, name: &str, value: &str) -> Self {
        self.properties.define(name, value);
        self
    }

    /// Overrides an attribute of a protocol. Units have their standard meaning, as in TOML files:
    /// `1KiB` is 1,024 bytes, not 1,000 as in JGroups XML.
    #[must_use]
    pub fn set(mut self, protocol: &str, attribute: &str, value: &str) -> Self {
        self.overrides.push((protocol.to_owned(), attribute.to_owned(), value.to_owned()));
        self
    }

    /// Loads the file at the path `name`, or the preset of that name (such as `udp`, `tcp` or
    /// `udp.xml`) if no such file exists.
    ///
    /// A file whose name ends in `.toml` is parsed as TOML, and any other file as JGroups XML.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::File`] with all problems found.
    pub fn load(&self, name: impl AsRef<Path>) -> Result<Config, ConfigError> {
        let mut is_file = false;
        let config = self.build(|files| {
            let source = files.open_named(&name.as_ref().to_string_lossy())?;
            is_file = files.session.sources[source].folder.is_some();
            files.source(source)
        })?;
        Ok(if is_file { config.insecure() } else { config })
    }

    /// Loads a configuration from XML text.
    pub fn load_xml(&self, text: &str) -> Result<Config, ConfigError> {
        self.load_text(text, SourceFormat::Xml)
    }

    /// Loads a configuration from TOML text.
    pub fn load_toml(&self, text: &str) -> Result<Config, ConfigError> {
        self.load_text(text, SourceFormat::Toml)
    }

    fn load_text(&self, text: &str, source_format: SourceFormat) -> Result<Config, ConfigError> {
        let config = self.build(|files| {
            let source = files.session.add(files::inline(text, source_format));
            files.source(source)
        })?;
        // A stack file binds as it does in JGroups.
        Ok(config.insecure())
    }

    /// Applies the property definitions and overrides to an existing configuration, and validates
    /// the result.
    #[cfg(feature = "unstable")]
    pub fn apply(&self, config: Config) -> Result<Config, ConfigError> {
        let mut session = Session::default();
        let Config { plan, origins, .. } = config.clone();
        let assembly = Assembly { plan, origins, ..Assembly::default() };
        let mut assembler =
            Assembler::new(&mut session, &self.properties, &self.registry).onto(assembly);
        assembler.system_properties();
        self.apply_overrides(&mut assembler);
        assembler.complete();
        let (assembly, referenced) = (assembler.out, assembler.referenced);
        for name in self.properties.defined().filter(|n| !referenced.contains(*n)) {
            warn_unused(&mut session, name);
        }
        cross::check(&mut session, &assembly);
        let config = Config { plan: assembly.plan, origins: assembly.origins, ..config };
        finish(config, session)
    }

    /// Returns the elements of a file or preset, with includes expanded.
    #[cfg(feature = "unstable")]
    pub(super) fn elements(&self, name: &str) -> Result<(Session, Vec<Element>), ConfigError> {
        let mut session = Session::default();
        let mut files = Files::new(&mut session, &self.properties);
        let elements = files.open_named(name).and_then(|source| files.source(source));
        let has_errors = session.findings().iter().any(|f| f.severity() == Severity::Error);
        match elements {
            Some(elements) if !has_errors => Ok((session, elements)),
            Some(_) | None => Err(load_error(session)),
        }
    }

    /// Substitutes the properties in `text`. Returns `None` if one is undefined or unclosed.
    #[cfg(feature = "unstable")]
    pub(super) fn expand(&self, text: &str) -> Option<String> {
        self.properties.expand(text).ok().filter(|e| e.missing.is_empty()).map(|e| e.text)
    }

    fn build(
        &self,
        read: impl FnOnce(&mut Files<'_>) -> Option<Vec<Element>>,
    ) -> Result<Config, ConfigError> {
        let mut session = Session::default();
        let mut files = Files::new(&mut session, &self.properties);
        let Some(elements) = read(&mut files) else { return Err(load_error(session)) };
        let mut referenced = files.referenced;
        let has_errors = session.findings().iter().any(|f| f.severity() == Severity::Error);
        let mut assembler = Assembler::new(&mut session, &self.properties, &self.registry);
        // After a parse error, do not also report the unparsed protocols as missing.
        assembler.out.incomplete = has_errors;
        elements.iter().for_each(|e| assembler.protocol(e));
        assembler.system_properties();
        self.apply_overrides(&mut assembler);
        assembler.complete();
        assembler.derive();
        referenced.append(&mut assembler.referenced);
        let assembly = assembler.out;
        for name in self.properties.defined().filter(|n| !referenced.contains(*n)) {
            warn_unused(&mut session, name);
        }
        cross::check(&mut session, &assembly);
        let Assembly { plan, origins, .. } = assembly;
        finish(Config { plan, origins, ..Config::empty("default") }, session)
    }

    /// Applies the attribute overrides from [`ConfigLoader::set`].
    fn apply_overrides(&self, assembler: &mut Assembler<'_>) {
        for (protocol, attribute, value) in &self.overrides {
            let name = format!("{protocol}.{attribute}");
            let (name, value) = files::definition(assembler.session, &name, value);
            let (mut first, mut second) = (name.clone(), name);
            first.text.clone_from(protocol);
            first.at.end = protocol.len();
            second.text.clone_from(attribute);
            second.at.start = protocol.len() + 1;
            assembler.set(&first, &Attribute { name: second, value });
        }
    }
}

/// Warns about a property that is defined but never referenced, which is usually a typo.
fn warn_unused(session: &mut Session, name: &str) {
    let message = format!("property {name} is defined but never used");
    let finding = session.report(Severity::Warning, "RG0107", None, message);
    let first = name.split_once('.').map_or(name, |(p, _)| p).to_uppercase();
    if crate::config::registry().get(&first).is_some() {
        finding
            .help
            .push(format!("to set an attribute, write the protocol in upper case: -D {first}.…"));
    }
}

fn finish(mut config: Config, session: Session) -> Result<Config, ConfigError> {
    let report = ConfigReport::new(session.into_findings());
    if report.is_refused() {
        return Err(ConfigError::File(Box::new(report)));
    }
    config.report = Arc::new(report);
    Ok(config)
}

fn load_error(session: Session) -> ConfigError {
    ConfigError::File(Box::new(ConfigReport::new(session.into_findings())))
}
